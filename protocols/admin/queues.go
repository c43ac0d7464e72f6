package admin

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// queueInfo is an element of GET /api/queues. Share groups that are not declared queues
// are listed under their share address.
type queueInfo struct {
	Name         string         `json:"name"`
	VHost        string         `json:"vhost"`
	Type         string         `json:"type"`
	Durable      bool           `json:"durable"`
	AutoDelete   bool           `json:"auto_delete"`
	Exclusive    bool           `json:"exclusive"`
	Arguments    map[string]any `json:"arguments"`
	Policy       *string        `json:"policy"`
	OperatorPol  *string        `json:"operator_policy"`
	EffectivePol map[string]any `json:"effective_policy_definition"`
	Full         bool           `json:"full,omitempty"` // its length limit refuses publishes
	deliveryInfo
	// Placement is "spread" or absent. The placementInfo of a spread topic's queue is that of partition 0.
	Placement string `json:"placement,omitempty"`
	namesInfo
	placementInfo
	*queueStats // nil while the state is down
}

// queueStats holds the fields that a queue's leader provides.
type queueStats struct {
	Transaction *openTransaction `json:"open_transaction,omitempty"`

	Consumers    int     `json:"consumers"`
	SingleActive *string `json:"single_active_consumer_tag"`
	ExclusiveTag *string `json:"exclusive_consumer_tag"`
	// DeliveryLimit is a number or "unlimited". Only quorum queues have it.
	DeliveryLimit any `json:"delivery_limit,omitempty"`
	depth
	MessageStats messageStats `json:"message_stats"`
	backlog
	spaceInfo
	Utilisation float64 `json:"consumer_utilisation"`
	Capacity    float64 `json:"consumer_capacity"` // RabbitMQ's newer name for the same value
	IdleSince   string  `json:"idle_since,omitempty"`
}

// backlog holds the stored size and the age of a queue's messages.
type backlog struct {
	Bytes           int64  `json:"message_bytes"`
	ReadyBytes      int64  `json:"message_bytes_ready"`
	UnackedBytes    int64  `json:"message_bytes_unacknowledged"`
	RAMBytes        int64  `json:"message_bytes_ram"`
	PersistentBytes int64  `json:"message_bytes_persistent"`
	Memory          int64  `json:"memory"`                 // 0, like RAMBytes: all queues share the node's buffers
	Head            *int64 `json:"head_message_timestamp"` // Unix seconds; null if the queue is empty
	OldestAge       int64  `json:"oldest_message_age_ms"`
}

func newBacklog(q *status.ShareGroup) (b backlog) {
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

// queueDetails is the response of GET /api/queues/{vhost}/{name}.
type queueDetails struct {
	queueInfo
	Owner      *connectionRef `json:"owner_pid_details,omitempty"`
	Consumers  []consumerInfo `json:"consumer_details"`
	Deliveries []struct{}     `json:"deliveries"`
	Incoming   []struct{}     `json:"incoming"`
}

// listQueues is GET /api/queues and /api/queues/{vhost}.
func listQueues(c *call) error {
	l := listing[status.ShareGroup]{
		rows: c.s.status.Queues(c.selectedVHosts()...), name: func(q *status.ShareGroup) string { return q.Name },
		show: func(q *status.ShareGroup) any { return c.describeQueue(q) }, brief: briefQueue,
		load: func(rows []status.ShareGroup, column string) {
			if column != "name" && column != "vhost" {
				c.measure(rows, &statuspb.Detail{Backlog: !isBriefColumn(column)})
			}
		},
	}
	return l.respond(c)
}

// measure sets the Stats of groups and returns them. detail may be nil.
func (c *call) measure(groups []status.ShareGroup, detail *statuspb.Detail) []status.ShareGroup {
	c.s.status.MeasureShareGroups(c.r.Context(), groups, detail)
	return groups
}

// queue returns the definition of the queue named in the path.
func (c *call) queue() (status.ShareGroup, error) {
	q, ok := c.s.status.Queue(c.args[0], c.args[1])
	if !ok {
		return q, errNotFound
	}
	return q, nil
}

// getQueue is GET /api/queues/{vhost}/{name}.
func getQueue(c *call) error {
	q, err := c.queue()
	if err != nil {
		return err
	}

	measured := c.measure([]status.ShareGroup{q}, &statuspb.Detail{Backlog: true, Consumers: math.MaxInt32})
	out := queueDetails{queueInfo: c.describeQueue(&measured[0]), Consumers: []consumerInfo{}, Deliveries: []struct{}{}, Incoming: []struct{}{}}
	for _, m := range c.s.status.ConsumersOf(c.r.Context(), measured)[0] {
		if !m.Pull {
			out.Consumers = append(out.Consumers, c.s.consumerInfo(&m))
		}
	}

	if d := q.Queue(); d != nil && d.Exclusive {
		for _, owner := range c.s.status.ConnectionsByID(c.r.Context(), []uint64{uint64(d.Owner)}, false) {
			out.Owner = new(newConnectionRef(owner))
		}
	}
	return writeObject(c, out)
}

// putQueue is PUT /api/queues/{vhost}/{name}.
func putQueue(c *call) error {
	var body definitions.QueueSettings
	if err := c.read(&body); err != nil {
		return err
	}

	spec, err := body.Spec(c.args[1])
	if err != nil {
		return err
	}

	_, present := c.s.status.Queue(c.args[0], spec.Name)
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		_, err := conn.DeclareQueue(c.r.Context(), spec)
		return err
	})
	if err != nil {
		return err
	}
	return c.createdOrUpdated(!present)
}

// deleteQueue is DELETE /api/queues/{vhost}/{name}.
func deleteQueue(c *call) error {
	if _, err := c.queue(); err != nil {
		return err
	}
	q := c.r.URL.Query()
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		_, err := conn.DeleteQueue(c.r.Context(), c.args[1], q.Get("if-unused") == "true", q.Get("if-empty") == "true")
		return err
	})
	if err != nil {
		return err
	}
	return c.noContent()
}

// queueDeletion describes what deleting a queue would remove.
type queueDeletion struct {
	Topic        string `json:"topic"`
	DeletesTopic bool   `json:"deletes_topic"`
	Bindings     int    `json:"bindings"`     // those that are deleted
	LogMessages  int64  `json:"log_messages"` // in the topic, including acknowledged ones
	Messages     int64  `json:"messages"`     // ready, delayed and unacknowledged
	Consumers    int    `json:"consumers"`
}

// previewQueueDeletion is GET /api/queues/{vhost}/{name}/deletion.
func previewQueueDeletion(c *call) error {
	q, err := c.queue()
	if err != nil {
		return err
	}

	q = c.measure([]status.ShareGroup{q}, nil)[0]
	t := c.measureTopics([]status.Topic{{Topic: q.Topic}})[0]
	if q.Stats == nil || t.Stats == nil {
		return kernel.Errorf(kernel.CodeUnavailable, "queue", q.Name, "the leader of queue '%s' is not available", q.Name)
	}

	deletes := c.s.topology.PreviewDeletion(c.r.Context(), q.Address)
	d := queueDeletion{
		Topic: t.Name, DeletesTopic: deletes.Topic, LogMessages: t.Length(),
		Messages: unsettled(&q), Consumers: int(q.Stats.ConsumerCount),
	}
	if deletes.Bindings && t.Kind == kernel.Plain {
		d.Bindings = len(c.bindingsTo(t.Tenant, t.Name)) - 1 // without that of the default exchange
	}
	return writeObject(c, d)
}

// purgeQueue is DELETE /api/queues/{vhost}/{name}/contents.
func purgeQueue(c *call) error {
	if _, err := c.queue(); err != nil {
		return err
	}
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		_, err := conn.PurgeQueue(c.r.Context(), c.args[1])
		return err
	})
	if err != nil {
		return err
	}
	return c.noContent()
}

// idleSinceLayout is RabbitMQ's format for idle_since.
const idleSinceLayout = "2006-01-02T15:04:05.000-07:00"

func (c *call) describeQueue(q *status.ShareGroup) queueInfo {
	info := c.s.defineQueue(q)
	info.deliveryInfo = c.s.describeDelivery(q)
	info.namesInfo = describeQueueNames(q.Topic, q.Address, q.Name)
	info.placementInfo = c.placement(q.Topic.Location, q.Stats != nil)
	if q.Topic.Spread != nil {
		info.Placement = kernel.PlacementSpread
	}
	if t, ok := c.s.broker.View.Tenant(q.Address.Tenant); ok {
		p := t.QueuePolicies(q.Topic, q.Spec)
		info.Policy = policyName(p.Policy)
		info.OperatorPol = policyName(p.Operator)
		info.EffectivePol = fieldtable.ObjectOf(p.Definition())
		info.LimitIgnored = t.IgnoresLengthLimit(q.Topic, q.Spec)
	}

	g := q.Stats
	if g == nil {
		return info
	}

	if g.Blocked {
		info.State = "blocked"
	}
	info.Full = g.Full
	info.queueStats = &queueStats{
		Transaction: newOpenTransaction(g.Transaction),

		Consumers: int(g.ConsumerCount), depth: newDepth(g.Measure), MessageStats: newMessageStats(g.Measure), backlog: newBacklog(q),
		Utilisation: utilisation(g), Capacity: utilisation(g), spaceInfo: newSpaceInfo(g.Space),
	}

	if g.ActiveTag != nil {
		info.SingleActive = new(string(g.ActiveTag))
	}
	if since := g.Measure.GetIdleSince(); since != 0 {
		info.IdleSince = time.UnixMilli(since).UTC().Format(idleSinceLayout)
	}
	if d := q.Queue(); d != nil && d.Type == kernel.Quorum {
		info.DeliveryLimit = g.DeliveryLimit
		if g.DeliveryLimit < 0 {
			info.DeliveryLimit = "unlimited"
		}
	}
	return info
}

// isBriefColumn reports whether briefQueue has a column. Queues are usually sorted by these.
func isBriefColumn(column string) bool {
	return strings.HasPrefix(column, "message_stats.") ||
		slices.Contains([]string{"name", "vhost", "consumers", "messages", "messages_ready", "messages_unacknowledged", "messages_delayed"}, column)
}

// briefQueue is describeQueue without the policies and the backlog, which is read from the log.
func briefQueue(q *status.ShareGroup, column string) any {
	if !isBriefColumn(column) {
		return nil
	}
	return &struct {
		Name      string `json:"name"`
		VHost     string `json:"vhost"`
		Consumers int32  `json:"consumers"`
		depth
		Stats messageStats `json:"message_stats"`
	}{q.Name, q.Address.Tenant, q.Stats.GetConsumerCount(), newDepth(q.Stats.GetMeasure()), newMessageStats(q.Stats.GetMeasure())}
}

// defineQueue returns the fields of a queue's declaration.
func (s *Server) defineQueue(q *status.ShareGroup) queueInfo {
	info := queueInfo{Name: q.Name, VHost: q.Address.Tenant, Type: "classic", Durable: !q.Topic.Volatile(), Arguments: map[string]any{}}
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
