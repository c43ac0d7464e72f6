package admin

import (
	"math"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// Topics and groups are Trivium extensions. They follow the style of RabbitMQ's resources.

// topicInfo describes a topic.
type topicInfo struct {
	Name        string  `json:"name"`
	VHost       string  `json:"vhost"`
	ID          string  `json:"id"`
	Kind        string  `json:"kind"` // plain, filter or linked
	Partitions  int32   `json:"partitions"`
	Durable     bool    `json:"durable"`
	Queue       bool    `json:"queue"` // declared as a queue
	Auto        bool    `json:"auto"`  // deleted with its last consumer
	Groups      int     `json:"groups"`
	Published   uint64  `json:"published"` // since startup
	PublishRate float64 `json:"publish_rate"`
	Messages    int64   `json:"messages"` // offsets in the log, including acknowledged messages
	// Retention is in milliseconds. -1 means unlimited; 0 deletes messages once they are
	// acknowledged.
	Retention int64 `json:"retention_ms"`
	Compacted bool  `json:"compacted"` // cleanup.policy includes compact
}

// partitionInfo describes a partition.
type partitionInfo struct {
	Partition int   `json:"partition"`
	Start     int64 `json:"start_offset"`
	End       int64 `json:"end_offset"`
}

func (s *Server) describeTopic(t *broker.TopicStatus, bounds []broker.PartitionBounds) topicInfo {
	info := topicInfo{
		Name: t.Name, VHost: t.Tenant, ID: t.ID.String(), Kind: topicKinds[t.Kind], Partitions: t.Partitions, Durable: !t.Volatile,
		Queue: t.Queue != nil, Auto: t.Auto, Groups: t.Groups, Published: t.Published,
		Retention: retentionMillis(t.Config.Cleanup(t.Retention)), Compacted: t.Config.Compacts(),
	}
	info.PublishRate = s.measureTopic(time.Now(), t).rates[published]
	for _, b := range bounds {
		info.Messages += b.End - b.Start
	}
	return info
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

// listTopics is GET /api/topics; listVHostTopics is GET /api/topics/{vhost}.
func listTopics(c *call) error      { return topicsOf(c, c.visibleVHosts()) }
func listVHostTopics(c *call) error { return topicsOf(c, c.args[:1]) }

func topicsOf(c *call, vhosts []string) error {
	rows := []broker.TopicStatus{}
	for _, vhost := range vhosts {
		for _, t := range c.s.node.TopicStatuses(vhost) {
			if !t.Internal {
				rows = append(rows, t)
			}
		}
	}
	return list(c, rows, func(t *broker.TopicStatus) string { return t.Name }, func(t *broker.TopicStatus) any {
		_, bounds, _ := c.s.node.TopicStatus(t.Tenant, t.Name, t.Kind) // a topic that was just deleted is listed as empty
		return c.s.describeTopic(t, bounds)
	})
}

// getTopic is GET /api/topics/{vhost}/{name}.
func getTopic(c *call) error {
	t, bounds, err := c.s.node.TopicStatus(c.args[0], c.args[1], kernel.Plain)
	if err != nil {
		t, bounds, err = c.s.node.TopicStatus(c.args[0], c.args[1], kernel.Linked)
	}
	if err != nil {
		t, bounds, err = c.s.node.TopicStatus(c.args[0], c.args[1], kernel.Filter)
	}
	if err != nil || t.Internal {
		return errNotFound
	}
	parts := make([]partitionInfo, len(bounds))
	for i, b := range bounds {
		parts[i] = partitionInfo{i, b.Start, b.End}
	}
	return writeObject(c, struct {
		topicInfo
		Parts []partitionInfo `json:"partition_details"`
	}{c.s.describeTopic(&t, bounds), parts})
}

// putTopic is PUT /api/topics/{vhost}/{name}. It creates the topic, or checks that the
// existing one has the requested number of partitions.
func putTopic(c *call) error {
	body := struct {
		Partitions flexInt `json:"partitions"`
		Retention  *int64  `json:"retention_ms"`
	}{Partitions: 1}
	if err := c.read(&body); err != nil {
		return err
	}
	keep := kernel.RetainWeek
	if r := body.Retention; r != nil {
		if *r < -1 {
			return badRequest("retention_ms must be positive, -1 (unlimited) or 0 (delete when acknowledged)")
		}
		keep = kernel.RetainMillis(*r)
	}
	created := true
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		_, err := conn.CreateTopic(c.r.Context(), broker.TopicSpec{Name: c.args[1], Partitions: partitions(body.Partitions), Retention: keep})
		if kernel.CodeOf(err) != kernel.CodeExists {
			return err
		}
		created = false
		t, _, missing := c.s.node.TopicStatus(c.args[0], c.args[1], kernel.Plain)
		if missing == nil && t.Partitions != partitions(body.Partitions) {
			return kernel.Errorf(kernel.CodePrecondition, "topic", c.args[1], "topic '%s' has %s partitions",
				c.args[1], strconv.Itoa(int(t.Partitions)))
		}
		return missing
	})
	if err != nil {
		return err
	}
	return c.createdOrUpdated(created)
}

// partitions clamps n to int32. The kernel rejects counts that are out of range.
func partitions(n flexInt) int32 { return int32(min(max(n, 0), math.MaxInt32)) }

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
