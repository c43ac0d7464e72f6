package objects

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
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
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

func listQueues(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Queue], error) {
	return rest.Listing[status.ShareGroup, api.Queue]{
		All:   c.Status.Queues(c.SelectedVHosts(req.VHost)...),
		Name:  func(q *status.ShareGroup) string { return q.Name },
		Show:  func(q *status.ShareGroup) api.Queue { return describeQueue(c, q) },
		Brief: briefQueue,
		Load: func(rows []status.ShareGroup, column string) {
			if column != "name" && column != "vhost" {
				MeasureQueues(c, rows, &statuspb.Detail{Backlog: !isBriefColumn(column)})
			}
		},
	}.Rows(), nil
}

func listQueuesDetailed(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.Queue], error) {
	return listQueues(c, &api.TenantPath{})
}

// MeasureQueues sets the Stats of groups and returns them. detail may be nil.
func MeasureQueues(c *request.Caller, groups []status.ShareGroup, detail *statuspb.Detail) []status.ShareGroup {
	c.Status.MeasureShareGroups(c.Ctx, groups, detail)
	return groups
}

// queue returns the definition of a queue.
func queue(c *request.Caller, vhost, name string) (status.ShareGroup, error) {
	q, ok := c.Status.Queue(vhost, name)
	if !ok {
		return q, rest.ErrNotFound
	}
	return q, nil
}

func getQueue(c *request.Caller, req *api.ObjectPath) (*api.QueueDetails, error) {
	q, err := queue(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	measured := MeasureQueues(c, []status.ShareGroup{q}, &statuspb.Detail{Backlog: true, Consumers: math.MaxInt32})
	out := api.QueueDetails{
		Queue:            describeQueue(c, &measured[0]),
		RetentionInForce: describeRetention(c.Backend, q.Topic),
		Settings:         effectiveSettings(c.Backend, &q),
		Consumers:        []api.Consumer{},
		Deliveries:       []struct{}{},
		Incoming:         []struct{}{},
	}
	for _, m := range c.Status.ConsumersOf(c.Ctx, measured)[0] {
		if !m.Pull {
			out.Consumers = append(out.Consumers, consumerInfo(c.Backend, &m))
		}
	}

	if d := q.Queue(); d != nil && d.Exclusive {
		for _, owner := range c.Status.ConnectionsByID(c.Ctx, []uint64{uint64(d.Owner)}, false) {
			out.Owner = new(newConnectionRef(owner))
		}
	}
	return &out, nil
}

func putQueue(c *request.Caller, req *api.PutQueueRequest) (api.PutResult, error) {
	spec, err := definitions.ParseQueue(&req.Body, req.Name)
	if err != nil {
		return api.PutResult{}, err
	}

	_, present := c.Status.Queue(req.VHost, spec.Name)
	err = c.WithConn(req.VHost, func(conn *broker.Conn) error {
		_, err := conn.DeclareQueue(c.Ctx, spec)
		return err
	})
	if err != nil {
		return api.PutResult{}, err
	}

	warnOfMissingDeadLetterExchange(c, req.VHost, spec.Name)
	return api.PutResult{Created: !present}, nil
}

func warnOfMissingDeadLetterExchange(c *request.Caller, vhost, queue string) {
	q, ok := c.Status.Queue(vhost, queue)
	if !ok {
		return
	}

	exchange, hasDeadLetters := c.Status.DeadLetterExchange(&q)
	if _, exists := c.Status.Exchange(vhost, exchange); hasDeadLetters && !exists {
		c.Warn(fmt.Sprintf("the dead-letter exchange '%s' does not exist, so the dead letters of '%s' reach no queue", exchange, queue))
	}
}

func deleteQueue(c *request.Caller, req *api.DeleteQueueRequest) (api.NoContent, error) {
	if _, err := queue(c, req.VHost, req.Name); err != nil {
		return api.NoContent{}, err
	}
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		return deleteWithinLimit(c, conn, req)
	})
	return api.NoContent{}, err
}

// deleteWithinLimit deletes a queue, unless that would discard more messages than the client has agreed to lose.
func deleteWithinLimit(c *request.Caller, conn *broker.Conn, req *api.DeleteQueueRequest) error {
	discarded, err := conn.DeleteQueueAtMost(req.Name, req.IfUnused, req.IfEmpty, c.MaxDiscard())
	if err == error(topology.ErrDiscardLimit) {
		preview, _ := previewDeleteQueue(c, req) // the refusal stands without it
		return c.WouldDiscard(preview)
	}
	if err == nil && c.MaxDiscard() != api.AnyNumber {
		c.Header().Set(api.DiscardedHeader, strconv.FormatInt(discarded.Total(), 10))
	}
	return err
}

func previewQueueDeletion(c *request.Caller, req *api.ObjectPath) (*api.QueueDeletion, error) {
	q, err := queue(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	q = MeasureQueues(c, []status.ShareGroup{q}, nil)[0]
	t := measureTopics(c, []status.Topic{{Topic: q.Topic}})[0]
	if q.Stats == nil || t.Stats == nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "queue", q.Name, "the leader of queue '%s' is not available", q.Name)
	}

	after := c.Broker.Copy()
	if err := after.Topology.TryDeletion(c.Ctx, q.Address); err != nil {
		return nil, err
	}

	_, keepsTopic := after.View.State().TopicByID(t.ID)
	messages, isComplete := countMessages(c, &q)
	d := api.QueueDeletion{
		Topic:        t.Name,
		DeletesTopic: !keepsTopic,
		LogMessages:  t.Length(),
		Messages:     unsettled(&q),
		Scheduled:    messages.Scheduled,
		Consumers:    int(q.Stats.ConsumerCount),
	}
	d.MayHaveScheduled = messages.Scheduled > 0 || !isComplete

	tenant, ok := c.Broker.View.Tenant(t.Tenant)
	next, _ := after.View.Tenant(t.Tenant) // it has had the queue
	if !ok || t.Kind != kernel.Plain || len(next.Table().BindingsOf(t.Name)) > 0 {
		return &d, nil
	}

	bindings := tenant.Table().BindingsOf(t.Name)
	d.Bindings = len(bindings)
	if keepsTopic {
		for _, b := range bindings {
			d.UnboundFrom = append(d.UnboundFrom, b.Exchange)
		}
		d.UnboundFrom = slices.Compact(d.UnboundFrom)
	}
	return &d, nil
}

func purgeQueue(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	if _, err := queue(c, req.VHost, req.Name); err != nil {
		return api.NoContent{}, err
	}
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		purged, err := conn.PurgeQueueAtMost(req.Name, c.MaxDiscard())
		if err == error(topology.ErrDiscardLimit) {
			preview, _ := previewPurge(c, req) // the refusal stands without it
			return c.WouldDiscard(preview)
		}
		if err == nil {
			c.Header().Set(api.DiscardedHeader, strconv.FormatInt(purged, 10))
		}
		return err
	})
	return api.NoContent{}, err
}

// idleSinceLayout is RabbitMQ's format for idle_since.
const idleSinceLayout = "2006-01-02T15:04:05.000-07:00"

func describeQueue(c *request.Caller, q *status.ShareGroup) api.Queue {
	info := defineQueue(c.Backend, q)
	info.DeliverySettings = describeDelivery(c.Backend, q)
	info.SharedNames = describeQueueNames(q.Topic, q.Address, q.Name)
	info.Replicas = c.Placement(q.Topic.Location, q.Stats != nil)
	if q.Topic.Spread != nil {
		info.Placement = kernel.PlacementSpread
	}
	if t, ok := c.Broker.View.Tenant(q.Address.Tenant); ok {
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
		Depth:         NewDepth(g.Measure),
		MessageStats:  NewMessageStats(g.Measure),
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
	}{q.Name, q.Address.Tenant, q.Stats.GetConsumerCount(), NewDepth(q.Stats.GetMeasure()), NewMessageStats(q.Stats.GetMeasure())}
}

// defineQueue returns the fields of a queue's declaration.
func defineQueue(s *request.Backend, q *status.ShareGroup) api.Queue {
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
