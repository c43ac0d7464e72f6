package admin

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func newBacklog(q *status.ShareGroup) (b api.Backlog) {
	measured, ready := q.Stats.GetBacklog(), q.Count(statuspb.Ready)
	if measured == nil {
		return b
	}
	b.Bytes, b.ReadyBytes = measured.Bytes, int64(float64(measured.Bytes)*float64(ready)/float64(unsettled(q)))
	b.UnackedBytes = b.Bytes - b.ReadyBytes - b.Bytes*q.Count(statuspb.Delayed)/max(unsettled(q), 1)
	if !q.Topic.Volatile() {
		b.PersistentBytes = b.Bytes
	}
	if measured.Oldest > 0 {
		b.Head, b.OldestAge = new(measured.Oldest/1000), max(kernel.Millis()-measured.Oldest, 0)
	}
	return b
}

func listQueues(c *caller, req *api.TenantPath) (*rest.Rows[api.Queue], error) {
	return rest.Listing[status.ShareGroup, api.Queue]{
		All:   c.s.status.Queues(c.selectedVHosts(req.VHost)...),
		Name:  func(q *status.ShareGroup) string { return q.Name },
		Show:  c.describeQueue,
		Brief: briefQueue,
		Load: func(rows []status.ShareGroup, column string) {
			if column != "name" && column != "vhost" {
				c.measure(rows, &statuspb.Detail{Backlog: !isBriefColumn(column)})
			}
		},
	}.Rows(), nil
}

func listQueuesDetailed(c *caller, _ *api.NoParameters) (*rest.Rows[api.Queue], error) {
	return listQueues(c, &api.TenantPath{})
}

// measure sets the Stats of groups and returns them. detail may be nil.
func (c *caller) measure(groups []status.ShareGroup, detail *statuspb.Detail) []status.ShareGroup {
	c.s.status.MeasureShareGroups(c.ctx, groups, detail)
	return groups
}

// queue returns the definition of a queue.
func (c *caller) queue(vhost, name string) (status.ShareGroup, error) {
	q, ok := c.s.status.Queue(vhost, name)
	if !ok {
		return q, rest.ErrNotFound
	}
	return q, nil
}

func getQueue(c *caller, req *api.ObjectPath) (*api.QueueDetails, error) {
	q, err := c.queue(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	measured := c.measure([]status.ShareGroup{q}, &statuspb.Detail{Backlog: true, Consumers: math.MaxInt32})
	out := api.QueueDetails{
		Queue:            c.describeQueue(&measured[0]),
		RetentionInForce: c.s.describeRetention(q.Topic),
		Settings:         c.s.effectiveSettings(&q),
		Consumers:        []api.Consumer{},
		Deliveries:       []struct{}{},
		Incoming:         []struct{}{},
	}
	for _, m := range c.s.status.ConsumersOf(c.ctx, measured)[0] {
		if !m.Pull {
			out.Consumers = append(out.Consumers, c.s.consumerInfo(&m))
		}
	}

	if d := q.Queue(); d != nil && d.Exclusive {
		for _, owner := range c.s.status.ConnectionsByID(c.ctx, []uint64{uint64(d.Owner)}, false) {
			out.Owner = new(newConnectionRef(owner))
		}
	}
	return &out, nil
}

func putQueue(c *caller, req *api.PutQueueRequest) (api.PutResult, error) {
	spec, err := req.Body.Spec(req.Name)
	if err != nil {
		return api.PutResult{}, err
	}

	_, present := c.s.status.Queue(req.VHost, spec.Name)
	err = c.withConn(req.VHost, func(conn *broker.Conn) error {
		_, err := conn.DeclareQueue(c.ctx, spec)
		return err
	})
	if err != nil {
		return api.PutResult{}, err
	}

	c.warnOfMissingDeadLetterExchange(req.VHost, spec.Name)
	return api.PutResult{Created: !present}, nil
}

func (c *caller) warnOfMissingDeadLetterExchange(vhost, queue string) {
	q, ok := c.s.status.Queue(vhost, queue)
	if !ok {
		return
	}

	exchange, hasDeadLetters := c.s.status.DeadLetterExchange(&q)
	if _, exists := c.s.status.Exchange(vhost, exchange); hasDeadLetters && !exists {
		c.warn(fmt.Sprintf("the dead-letter exchange '%s' does not exist, so the dead letters of '%s' reach no queue", exchange, queue))
	}
}

func deleteQueue(c *caller, req *api.DeleteQueueRequest) (api.NoContent, error) {
	if _, err := c.queue(req.VHost, req.Name); err != nil {
		return api.NoContent{}, err
	}
	err := c.withConn(req.VHost, func(conn *broker.Conn) error {
		_, err := conn.DeleteQueue(c.ctx, req.Name, req.IfUnused, req.IfEmpty)
		return err
	})
	return api.NoContent{}, err
}

func previewQueueDeletion(c *caller, req *api.ObjectPath) (*api.QueueDeletion, error) {
	q, err := c.queue(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	q = c.measure([]status.ShareGroup{q}, nil)[0]
	t := c.measureTopics([]status.Topic{{Topic: q.Topic}})[0]
	if q.Stats == nil || t.Stats == nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "queue", q.Name, "the leader of queue '%s' is not available", q.Name)
	}

	deletes := c.s.topology.PreviewDeletion(c.ctx, q.Address)
	d := api.QueueDeletion{
		Topic:        t.Name,
		DeletesTopic: deletes.Topic,
		LogMessages:  t.Length(),
		Messages:     unsettled(&q),
		Consumers:    int(q.Stats.ConsumerCount),
	}
	d.MayHaveScheduled = c.mayHaveScheduled(&q)

	tenant, ok := c.s.broker.View.Tenant(t.Tenant)
	if !ok || !deletes.Bindings || t.Kind != kernel.Plain {
		return &d, nil
	}

	bindings := tenant.Table().BindingsOf(t.Name)
	d.Bindings = len(bindings)
	if !deletes.Topic {
		for _, b := range bindings {
			d.UnboundFrom = append(d.UnboundFrom, b.Exchange)
		}
		d.UnboundFrom = slices.Compact(d.UnboundFrom)
	}
	return &d, nil
}

func purgeQueue(c *caller, req *api.ObjectPath) (api.NoContent, error) {
	if _, err := c.queue(req.VHost, req.Name); err != nil {
		return api.NoContent{}, err
	}
	err := c.withConn(req.VHost, func(conn *broker.Conn) error {
		// The router's check came before the purge chose its records, and more may have arrived since.
		purged, err := conn.PurgeQueueIf(req.Name, func() error {
			return c.CheckDiscard(func() (*api.DiscardPreview, error) { return previewPurge(c, req) })
		})
		if err == nil {
			c.Header().Set(api.DiscardedHeader, strconv.FormatInt(purged, 10))
		}
		return err
	})
	return api.NoContent{}, err
}

// idleSinceLayout is RabbitMQ's format for idle_since.
const idleSinceLayout = "2006-01-02T15:04:05.000-07:00"

func (c *caller) describeQueue(q *status.ShareGroup) api.Queue {
	info := c.s.defineQueue(q)
	info.DeliverySettings = c.s.describeDelivery(q)
	info.SharedNames = describeQueueNames(q.Topic, q.Address, q.Name)
	info.Replicas = c.placement(q.Topic.Location, q.Stats != nil)
	if q.Topic.Spread != nil {
		info.Placement = kernel.PlacementSpread
	}
	if t, ok := c.s.broker.View.Tenant(q.Address.Tenant); ok {
		p := t.QueuePolicies(q.Topic, q.Spec)
		info.Policy = policyName(p.Policy)
		info.OperatorPol = policyName(p.Operator)
		info.EffectivePol = fieldtable.ObjectOf(t.ActingKeys(q.Topic, q.Spec, p))
		info.LimitIgnored = t.IgnoresLengthLimit(q.Topic, q.Spec)
	}

	// A queue whose leader did not answer is listed without figures, and not with zeros.
	g := q.Stats
	if g == nil {
		return info
	}

	if g.Blocked {
		info.State = "blocked"
	}
	info.Full = g.Full
	info.QueueStats = &api.QueueStats{
		Transaction:   newOpenTransaction(g.Transaction),
		Consumers:     int(g.ConsumerCount),
		DeadLettering: g.DeadLetters,
		Depth:         newDepth(g.Measure),
		MessageStats:  newMessageStats(g.Measure),
		Backlog:       newBacklog(q),
		Utilisation:   utilisation(g),
		Capacity:      utilisation(g),
		Space:         newSpaceInfo(g.Space),
	}

	if g.ActiveTag != nil {
		info.SingleActive = new(string(g.ActiveTag))
	}
	if since := g.Measure.GetIdleSince(); since != 0 {
		info.IdleSince = time.UnixMilli(since).UTC().Format(idleSinceLayout)
	}
	// As in RabbitMQ, only a quorum queue has this field, which is a number or the text "unlimited".
	if d := q.Queue(); d != nil && d.Type == kernel.Quorum {
		info.DeliveryLimit = g.DeliveryLimit
		if g.DeliveryLimit < 0 {
			info.DeliveryLimit = "unlimited"
		}
	}
	return info
}

// isBriefColumn reports whether briefQueue has a column. Queues are usually sorted by these columns.
func isBriefColumn(column string) bool {
	return strings.HasPrefix(column, "message_stats.") ||
		slices.Contains([]string{
			"name", "vhost", "consumers", "messages", "messages_ready", "messages_unacknowledged", "messages_delayed",
		}, column)
}

// briefQueue returns the columns of a queue that are cheap to compute, for sorting. Unlike describeQueue, it omits the
// policies and the backlog, which is read from the log. It returns nil if column is not among its columns.
func briefQueue(q *status.ShareGroup, column string) any {
	if !isBriefColumn(column) {
		return nil
	}
	return &struct {
		Name      string `json:"name"`
		VHost     string `json:"vhost"`
		Consumers int32  `json:"consumers"`
		api.Depth
		Stats api.MessageStats `json:"message_stats"`
	}{q.Name, q.Address.Tenant, q.Stats.GetConsumerCount(), newDepth(q.Stats.GetMeasure()), newMessageStats(q.Stats.GetMeasure())}
}

// defineQueue returns the fields of a queue's declaration.
func (s *Server) defineQueue(q *status.ShareGroup) api.Queue {
	info := api.Queue{
		Name:      q.Name,
		VHost:     q.Address.Tenant,
		Type:      "classic",
		Durable:   !q.Topic.Volatile(),
		Arguments: map[string]any{},
	}
	if d := q.Queue(); d != nil {
		info.Type = d.Type.String()
		info.Durable = d.Durable
		info.AutoDelete = d.AutoDelete
		info.Exclusive = d.Exclusive
		info.Arguments = fieldtable.ObjectOf(d.Arguments)
		if d.Type != kernel.Classic {
			info.Arguments["x-queue-type"] = info.Type
		}
	}
	return info
}

func policyName(p *kernel.Policy) *string {
	if p == nil {
		return nil
	}
	return &p.Name
}
