package admin

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// queueInfo is an element of GET /api/queues. Share groups that are not declared queues
// are listed under their share address.
type queueInfo struct {
	Name         string         `json:"name"`
	VHost        string         `json:"vhost"`
	Type         string         `json:"type"`
	Node         string         `json:"node"`
	State        string         `json:"state"`
	Durable      bool           `json:"durable"`
	AutoDelete   bool           `json:"auto_delete"`
	Exclusive    bool           `json:"exclusive"`
	Arguments    map[string]any `json:"arguments"`
	Consumers    int            `json:"consumers"`
	Policy       *string        `json:"policy"`
	OperatorPol  *string        `json:"operator_policy"`
	EffectivePol map[string]any `json:"effective_policy_definition"`
	SingleActive *string        `json:"single_active_consumer_tag"`
	ExclusiveTag *string        `json:"exclusive_consumer_tag"`
	// DeliveryLimit is a number or "unlimited". Only quorum queues have it.
	DeliveryLimit any `json:"delivery_limit,omitempty"`
	depth
	MessageStats messageStats `json:"message_stats"`
	backlog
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
	Memory          int64  `json:"memory"`                 // equals RAMBytes: durable queues share the node's caches
	Head            *int64 `json:"head_message_timestamp"` // Unix seconds; null if the queue is empty
	OldestAge       int64  `json:"oldest_message_age_ms"`
}

func (s *Server) backlog(now time.Time, q *broker.QueueStatus) (b backlog) {
	total := q.Info.Ready + q.Info.Held
	if total == 0 {
		return b
	}
	measured := s.node.QueueBacklog(q)
	b.Bytes, b.ReadyBytes = measured.Bytes, int64(float64(measured.Bytes)*float64(q.Info.Ready)/float64(total))
	b.UnackedBytes = b.Bytes - b.ReadyBytes
	if q.Volatile {
		b.RAMBytes, b.Memory = b.Bytes, b.Bytes
	} else {
		b.PersistentBytes = b.Bytes
	}
	if measured.Oldest > 0 {
		b.Head, b.OldestAge = new(measured.Oldest/1000), max(now.UnixMilli()-measured.Oldest, 0)
	}
	return b
}

// queueDetails is the response of GET /api/queues/{vhost}/{name}.
type queueDetails struct {
	queueInfo
	Owner      *ownerInfo     `json:"owner_pid_details,omitempty"`
	Consumers  []consumerInfo `json:"consumer_details"`
	Deliveries []struct{}     `json:"deliveries"`
	Incoming   []struct{}     `json:"incoming"`
}

// ownerInfo identifies the connection that owns an exclusive queue.
type ownerInfo struct {
	Name string `json:"name"`
	Host string `json:"peer_host"`
	Port int    `json:"peer_port"`
}

// listQueues is GET /api/queues.
func listQueues(c *call) error {
	seen := map[string]bool{}
	for _, vhost := range c.visibleVHosts() {
		seen[vhost] = true
	}
	return queuesOf(c, func(vhost string) bool { return seen[vhost] })
}

// listVHostQueues is GET /api/queues/{vhost}.
func listVHostQueues(c *call) error {
	return queuesOf(c, func(vhost string) bool { return vhost == c.args[0] })
}

func queuesOf(c *call, want func(vhost string) bool) error {
	statuses := c.s.node.QueueStatuses()
	d := c.s.describer()
	rows := slices.DeleteFunc(statuses, func(q broker.QueueStatus) bool { return !want(q.Address.Tenant) })
	l := listing[broker.QueueStatus]{rows: rows, name: queueName, show: func(q *broker.QueueStatus) any { return d.describe(q) }, brief: d.brief}
	return l.respond(c)
}

// queue returns the queue named in the path.
func (c *call) queue() (broker.QueueStatus, error) {
	q, ok := c.s.node.QueueStatus(c.args[0], c.args[1])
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
	d := c.s.describer()
	out := queueDetails{queueInfo: d.describe(&q), Consumers: []consumerInfo{}, Deliveries: []struct{}{}, Incoming: []struct{}{}}
	for _, m := range c.s.node.Consumers() {
		if m.Address == q.Address {
			out.Consumers = append(out.Consumers, c.s.consumerInfo(&m))
		}
	}
	if q.Queue != nil && q.Queue.Exclusive {
		if conn, err := c.s.node.Connection(q.Queue.Owner); err == nil {
			o := ownerInfo{Name: connectionName(&conn.Info)}
			o.Host, o.Port = hostPort(conn.Info.Remote)
			out.Owner = &o
		}
	}
	return writeObject(c, out)
}

// queueBody is the body of PUT /api/queues/{vhost}/{name}.
type queueBody struct {
	Durable    flexBool  `json:"durable"`
	AutoDelete flexBool  `json:"auto_delete"`
	Exclusive  flexBool  `json:"exclusive"`
	Arguments  jsonTable `json:"arguments"`
}

// newQueue converts and validates a declaration. defaultType applies if it names no type.
func (s *Server) newQueue(vhost, name string, b *queueBody, defaultType kernel.QueueType) (broker.QueueSpec, error) {
	spec := broker.QueueSpec{Name: name, Durable: bool(b.Durable), AutoDelete: bool(b.AutoDelete)}
	if b.Exclusive {
		return spec, badRequest("exclusive queues cannot be declared over HTTP")
	}
	args := b.Arguments
	if _, typed := args["x-queue-type"]; !typed && defaultType != kernel.Classic && spec.TakesDefaultType() {
		args = jsonTable{"x-queue-type": defaultType.String()}
		maps.Copy(args, b.Arguments)
	}
	err := s.cfg.Mapper.Queue(&spec, vhost, args)
	return spec, err
}

// putQueue is PUT /api/queues/{vhost}/{name}.
func putQueue(c *call) error {
	var body queueBody
	if err := c.read(&body); err != nil {
		return err
	}
	spec, err := c.s.newQueue(c.args[0], c.args[1], &body, c.s.node.DefaultQueueType(c.args[0], c.args[1]))
	if err != nil {
		return err
	}
	_, present := c.s.node.QueueStatus(c.args[0], spec.Name)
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

// describer builds the queueInfo values of one response.
type describer struct {
	s    *Server
	now  time.Time
	node string
}

func (s *Server) describer() describer { return describer{s: s, now: time.Now(), node: s.name()} }

// idleSinceLayout is RabbitMQ's format for idle_since.
const idleSinceLayout = "2006-01-02T15:04:05.000-07:00"

func (d *describer) describe(q *broker.QueueStatus) queueInfo {
	info, m := d.s.queueInfo(q, d.node), d.s.measureQueue(d.now, q)
	info.depth, info.MessageStats, info.backlog = m.depth(), m.messageStats(), d.s.backlog(d.now, q)
	info.Utilisation = m.utilisation(q.Info.Consumers)
	info.Capacity = info.Utilisation
	if !m.idleSince.IsZero() {
		info.IdleSince = m.idleSince.UTC().Format(idleSinceLayout)
	}
	return info
}

// brief returns the columns by which queues are usually sorted. Unlike describe, it does
// not match policies or read the log.
func (d *describer) brief(q *broker.QueueStatus, column string) any {
	switch {
	case strings.HasPrefix(column, "message_stats."):
		m := d.s.measureQueue(d.now, q)
		return struct {
			Stats messageStats `json:"message_stats"`
		}{m.messageStats()}
	case slices.Contains([]string{"name", "vhost", "consumers", "messages", "messages_ready", "messages_unacknowledged"}, column):
		return struct {
			Name      string `json:"name"`
			VHost     string `json:"vhost"`
			Consumers int    `json:"consumers"`
			depth
		}{queueName(q), q.Address.Tenant, q.Info.Consumers, (&measure{counts: counts{ready: q.Info.Ready, unacked: q.Info.Held}}).depth()}
	}
	return nil
}

func (s *Server) queueInfo(q *broker.QueueStatus, node string) queueInfo {
	info := queueInfo{
		Name: queueName(q), VHost: q.Address.Tenant, Type: "classic", Node: node, State: "running",
		Durable: !q.Volatile, Consumers: q.Info.Consumers, SingleActive: q.ActiveTag, Arguments: map[string]any{},
	}
	p := s.node.QueuePolicies(q)
	info.Policy, info.OperatorPol = policyName(p.Policy), policyName(p.Operator)
	info.EffectivePol = s.cfg.Mapper.Values(p.Definition())
	if d := q.Queue; d != nil {
		info.Type = d.Type.String()
		info.Durable, info.AutoDelete, info.Exclusive = d.Durable, d.AutoDelete, d.Exclusive
		info.Arguments = s.cfg.Mapper.Values(d.Arguments)
		if d.Type == kernel.Quorum {
			if info.DeliveryLimit = q.DeliveryLimit; q.DeliveryLimit < 0 {
				info.DeliveryLimit = "unlimited"
			}
		}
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

// queueName returns a queue's name, or the share address of a group that is not a queue.
func queueName(q *broker.QueueStatus) string {
	if q.Address.IsOwn() {
		return q.Address.Group
	}
	return q.Address.String()
}
