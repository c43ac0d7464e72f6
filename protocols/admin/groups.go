package admin

import (
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// groupInfo describes a share group or a Kafka consumer group.
type groupInfo struct {
	Name        string   `json:"name"` // queue name, share address or Kafka group ID
	VHost       string   `json:"vhost"`
	Kind        string   `json:"kind"` // queue, share, route or kafka
	State       string   `json:"state"`
	Topic       string   `json:"topic"`
	Topics      []string `json:"topics"` // a Kafka group may read several
	Declared    bool     `json:"declared"`
	*groupStats          // nil while the state is down
}

type groupStats struct {
	Members   int   `json:"members"`
	Ready     int64 `json:"messages_ready"`
	Held      int64 `json:"messages_unacknowledged"`
	Delivered int64 `json:"delivered"` // since the leader's node started
	Settled   int64 `json:"settled"`
	Lag       int64 `json:"lag"` // messages that are not acknowledged or committed
}

// progressInfo describes a group's position in one partition.
type progressInfo struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start_offset"`
	End       int64  `json:"end_offset"`
	Floor     int64  `json:"committed_offset"` // all earlier offsets are acknowledged or committed
	Lag       int64  `json:"lag"`
}

// groupDetails is the response of GET /api/groups/{vhost}/{name}.
type groupDetails struct {
	groupInfo
	Partitions []progressInfo `json:"partitions"`
}

func describeGroup(g *status.ShareGroup) groupInfo {
	info := groupInfo{
		Name: g.Name, VHost: g.Address.Tenant, Kind: "share", State: stateOf(g.Stats != nil), Topic: g.Address.Topic,
		Topics: []string{g.Address.Topic}, Declared: g.Queue() != nil,
	}
	switch {
	case g.Address.IsOwn():
		info.Kind = "queue"
	case g.Address.IsPrivate():
		info.Kind, info.Name = "route", g.Address.Group
	}

	if g.Stats != nil {
		ready, held := g.Count(statuspb.Ready), g.Count(statuspb.Unacked)
		info.groupStats = &groupStats{int(g.Stats.ConsumerCount), ready, held, g.Count(statuspb.Delivered), g.Count(statuspb.Settled), unsettled(g)}
	}
	return info
}

// listGroups is GET /api/groups and /api/groups/{vhost}.
func listGroups(c *call) error {
	var rows []groupInfo
	for _, vhost := range c.selectedVHosts() {
		for _, g := range c.measure(c.shareGroups(vhost), nil) {
			rows = append(rows, describeGroup(&g))
		}
		groups, err := c.availableKafkaGroups(vhost)
		if err != nil {
			return err
		}

		for i := range groups {
			if len(groups[i].offsets) > 0 {
				rows = append(rows, groups[i].asGroup())
			}
		}
	}

	return list(c, rows, func(g *groupInfo) string { return g.Name }, func(g *groupInfo) any { return g })
}

// shareGroups returns the share groups of vhost.
func (c *call) shareGroups(vhost string) []status.ShareGroup {
	return c.s.status.ShareGroups(func(a kernel.ShareGroupAddress) bool { return a.Tenant == vhost })
}

// getGroup is GET /api/groups/{vhost}/{name}. The name is a queue, a share address, a
// route group as listed, or a Kafka consumer group.
func getGroup(c *call) error {
	vhost, name := c.args[0], c.args[1]
	g, ok := c.s.status.Queue(vhost, name)
	if !ok && (kernel.ShareGroupAddress{Group: name}).IsPrivate() {
		for _, each := range c.shareGroups(vhost) {
			if each.Address.IsPrivate() && describeGroup(&each).Name == name {
				g, ok = each, true
			}
		}
	}

	if !ok {
		return getKafkaGroup(c)
	}
	g = c.measure([]status.ShareGroup{g}, &statuspb.Detail{Progress: true})[0]
	return writeObject(c, groupDetails{describeGroup(&g), describeProgress(g.Address.Topic, g.Stats.GetProgress())})
}

// getKafkaGroup responds with the committed offsets of a Kafka consumer group.
func getKafkaGroup(c *call) error {
	vhost, name := c.args[0], c.args[1]
	if !c.hasRole(roleMonitoring) {
		if err := c.withConn(vhost, func(conn *broker.Conn) error { return conn.AllowOperation(kernel.OpDescribe, topology.KindGroup, name) }); err != nil {
			return err
		}
	}

	groups, err := c.kafkaGroups(vhost, name)
	if err != nil {
		return err
	}
	if len(groups) == 0 || len(groups[0].offsets) == 0 {
		return errNotFound
	}
	return writeObject(c, groupDetails{groups[0].asGroup(), groups[0].Partitions})
}

// deleteGroup is DELETE /api/groups/{vhost}/{name}. The name is a share address, or that of a Kafka
// consumer or share group. A group with members is not deleted, and neither is a queue.
func deleteGroup(c *call) error {
	vhost, name := c.args[0], c.args[1]
	err := c.withConn(vhost, func(conn *broker.Conn) error {
		if !kernel.IsShare(name) && c.s.cfg.DeleteKafkaGroup != nil {
			return c.s.cfg.DeleteKafkaGroup(c.r.Context(), conn, name)
		}

		if g, ok := c.s.status.Queue(vhost, name); !ok || g.Address.IsOwn() {
			return errNotFound
		}
		_, err := conn.DeleteQueue(c.r.Context(), name, true, false)
		return err
	})
	if err != nil {
		return err
	}
	return c.noContent()
}

// rewindBody holds a group's new position: "start", "end", an offset or an RFC 3339 time.
type rewindBody struct {
	To textOrNumber `json:"to"`
	// Kind "kafka" selects a Kafka consumer group, even if a queue has the same name.
	Kind string `json:"kind"`
	// Topic does the same, and moves the group in this topic only.
	Topic string `json:"topic"`
}

// textOrNumber is a JSON string, or the text of a JSON number.
type textOrNumber string

// UnmarshalJSON implements json.Unmarshaler.
func (t *textOrNumber) UnmarshalJSON(b []byte) error {
	if b[0] == '"' {
		return json.Unmarshal(b, (*string)(t))
	}
	return json.Unmarshal(b, (*json.Number)(t))
}

func (b *rewindBody) position() (p kernel.Position, err error) {
	to := string(b.To)
	switch to {
	case "start", "earliest", "first":
		return kernel.Position{Kind: kernel.AtStart}, nil
	case "end", "latest", "next":
		return kernel.Position{Kind: kernel.AtEnd}, nil
	}

	if n, err := strconv.ParseInt(to, 10, 64); err == nil {
		return kernel.Position{Kind: kernel.AtOffset, Value: n}, nil
	}
	at, err := time.Parse(time.RFC3339, to)
	if err != nil {
		return p, kernel.Errorf(kernel.CodeInvalid, "to", to, "expected start, end, an offset or a time such as 2026-01-31T12:00:00Z")
	}
	return kernel.Position{Kind: kernel.AtTime, Value: at.UnixMilli()}, nil
}

// rewindGroup is POST /api/groups/{vhost}/{name}/rewind. As in Kafka, a consumer group can
// be rewound only while it has no members.
func rewindGroup(c *call) error {
	var body rewindBody
	if err := c.read(&body); err != nil {
		return err
	}

	to, err := body.position()
	if err != nil {
		return err
	}

	auditOf(c.r).add(fields{"to": string(body.To)})
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		vhost, name := c.args[0], c.args[1]
		isKafka := body.Kind == "kafka" || body.Topic != ""
		if _, isQueue := c.s.status.Queue(vhost, name); !isKafka && (isQueue || kernel.IsShare(name)) {
			return conn.RewindGroup(c.r.Context(), name, to)
		}

		groups, err := c.kafkaGroups(vhost, name)
		if err != nil {
			return err
		}
		if len(groups) > 0 && groups[0].Members > 0 {
			return badRequest(fmt.Sprintf("consumer group '%s' has %d active members; stop them before rewinding it", name, groups[0].Members))
		}
		return conn.ResetOffsets(c.r.Context(), name, body.Topic, to)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}
