package admin

import (
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// Topics and groups are Trivium extensions. They follow the style of RabbitMQ's resources.

// topicInfo describes a topic.
type topicInfo struct {
	Name       string `json:"name"`
	VHost      string `json:"vhost"`
	ID         string `json:"id"`
	Kind       string `json:"kind"` // plain, filter or linked
	Partitions int32  `json:"partitions"`
	Durable    bool   `json:"durable"`
	Queue      bool   `json:"queue"` // declared as a queue
	Auto       bool   `json:"auto"`  // deleted with its last consumer
	Groups     int    `json:"groups"`
	// Retention is in milliseconds. -1 means unlimited; 0 deletes messages once they are
	// acknowledged.
	Retention int64 `json:"retention_ms"`
	Compacted bool  `json:"compacted"` // cleanup.policy includes compact
	// Placement is "spread" or absent. The placementInfo of a spread topic is that of partition 0.
	Placement string `json:"placement,omitempty"`
	Migrating bool   `json:"migrating,omitempty"` // a read-only copy of a Kafka topic
	namesInfo
	placementInfo
	*topicStats // nil while the state is down
}

// topicStats holds the fields that a topic's leader provides.
type topicStats struct {
	Transaction *openTransaction `json:"open_transaction,omitempty"`

	Published   int64   `json:"published"` // since the leader's node started
	PublishRate float64 `json:"publish_rate"`
	Messages    int64   `json:"messages"` // offsets in the log, including acknowledged messages
	spaceInfo
}

// partitionInfo describes a partition.
type partitionInfo struct {
	Partition      int   `json:"partition"`
	Start          int64 `json:"start_offset"`
	End            int64 `json:"end_offset"`
	*placementInfo       // nil unless the topic is spread
}

func (c *call) describeTopic(t *status.Topic) topicInfo {
	info := topicInfo{
		Name: t.Name, VHost: t.Tenant, ID: t.ID.String(), Kind: topicKinds[t.Kind], Partitions: t.Partitions, Durable: !t.Volatile(),
		Queue: t.Queue != nil, Auto: t.Auto, Groups: t.Groups, placementInfo: c.placement(t.Location, t.Stats != nil),
		Retention: retentionMillis(t.Config.Cleanup(t.Retention)), Compacted: t.Config.Compacts(), Migrating: t.Migrating(), namesInfo: describeNames(t.Topic),
	}
	if t.Config.Spreads() {
		info.Placement = kernel.PlacementSpread
	}
	if t.Stats != nil {
		info.topicStats = &topicStats{newOpenTransaction(t.Stats.Transaction), t.Stats.Measure.Count(statuspb.Published), t.Stats.Measure.Rate(statuspb.Published), t.Length(), newSpaceInfo(t.Stats.Space)}
	}
	return info
}

func (c *call) describePartitions(t *status.Topic) []partitionInfo {
	list := []partitionInfo{}
	for i, b := range t.Stats.GetPartitions() {
		info := partitionInfo{Partition: i, Start: b.Start, End: b.End}
		if t.Spread != nil {
			info.placementInfo = new(c.placement(t.LocationOf(int32(i)), true))
		}
		list = append(list, info)
	}
	return list
}

// measureTopics sets the Stats of topics and returns them.
func (c *call) measureTopics(topics []status.Topic) []status.Topic {
	c.s.status.MeasureTopics(c.r.Context(), topics)
	return topics
}

// retentionMillis returns a topic's retention_ms.
func retentionMillis(r kernel.Retention) int64 {
	switch {
	case r.Delete:
		return 0
	case r.Age > 0:
		return r.Age.Milliseconds()
	}
	return -1
}

// listTopics is GET /api/topics and /api/topics/{vhost}.
func listTopics(c *call) error {
	vhosts := c.selectedVHosts()
	l := listing[status.Topic]{
		rows: c.s.status.Topics(func(t *kernel.Topic) bool { return isListed(t, vhosts) }),
		name: func(t *status.Topic) string { return t.Name }, show: func(t *status.Topic) any { return c.describeTopic(t) },
		load: func(rows []status.Topic, _ string) { c.measureTopics(rows) },
	}
	return l.respond(c)
}

// getTopic is GET /api/topics/{vhost}/{name}.
func getTopic(c *call) error {
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		if t, ok := c.s.status.Topic(c.args[0], kind, c.args[1]); ok && !t.Internal {
			t = c.measureTopics([]status.Topic{t})[0]
			return writeObject(c, struct {
				topicInfo
				Parts []partitionInfo `json:"partition_details"`
			}{c.describeTopic(&t), c.describePartitions(&t)})
		}
	}
	return errNotFound
}

// putTopic is PUT /api/topics/{vhost}/{name}. It creates the topic, or sets the retention of an
// existing one. Partitions and placement must match if they are given.
// With "If-None-Match: *" it only creates.
func putTopic(c *call) error {
	var body struct {
		Partitions *definitions.Int `json:"partitions"`
		Retention  *int64           `json:"retention_ms"`
		Placement  string           `json:"placement"`
	}
	if err := c.read(&body); err != nil {
		return err
	}

	keep, err := topicRetention(body.Retention)
	if err != nil {
		return err
	}

	spec := topology.TopicSpec{Name: c.args[1], Partitions: 1, Retention: keep}
	if body.Partitions != nil {
		spec.Partitions = body.Partitions.Int32()
	}
	if body.Placement != "" {
		if spec.Config, err = spec.Config.With([]kernel.ConfigChange{{Name: kernel.Placement, Value: body.Placement}}); err != nil {
			return err
		}
	}

	created := true
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		_, err := conn.CreateTopic(c.r.Context(), spec)
		if kernel.CodeOf(err) != kernel.CodeExists || c.r.Header.Get("If-None-Match") == "*" {
			return err
		}

		created = false
		t, ok := c.s.status.Topic(c.args[0], kernel.Plain, c.args[1])
		if !ok {
			return errNotFound
		}
		if body.Partitions != nil && t.Partitions != spec.Partitions {
			return kernel.Errorf(kernel.CodePrecondition, "topic", c.args[1], "topic '%s' has %s partitions",
				c.args[1], strconv.Itoa(int(t.Partitions)))
		}
		if body.Placement != "" && t.Config.Spreads() != spec.Config.Spreads() {
			return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "topic '%s' has %s=%s", t.Name, kernel.Placement, t.Config.Get(kernel.Placement))
		}

		if !topology.IsLog(t.Topic) {
			return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "'%s' is an exclusive or a non-durable auto-delete queue", t.Name)
		}
		return conn.UpdateTopic(t.Name, body.Retention)
	})
	if err != nil {
		return err
	}
	return c.createdOrUpdated(created)
}

// topicRetention returns the retention of a new topic for retention_ms, which may be nil.
func topicRetention(ms *int64) (kernel.Retention, error) {
	switch {
	case ms == nil:
		return kernel.RetainWeek, nil
	case *ms < -1:
		return kernel.Retention{}, badRequest("retention_ms must be positive, -1 (unlimited) or 0 (delete when acknowledged)")
	}
	return kernel.RetainMillis(*ms), nil
}

// deleteTopic is DELETE /api/topics/{vhost}/{name}.
func deleteTopic(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.DeleteTopic(c.r.Context(), c.args[1]) })
	if kernel.CodeOf(err) == kernel.CodeNotFound && err != nil {
		return errNotFound
	}
	if err != nil {
		return err
	}
	return c.noContent()
}
