package admin

import (
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// groupInfo describes a share group or a Kafka consumer group.
type groupInfo struct {
	Name      string `json:"name"` // queue name, share address or Kafka group ID
	VHost     string `json:"vhost"`
	Kind      string `json:"kind"` // queue, share, session or kafka
	Topic     string `json:"topic"`
	Client    string `json:"client_id,omitempty"`
	Declared  bool   `json:"declared"`
	Members   int    `json:"members"`
	Ready     int64  `json:"messages_ready"`
	Held      int64  `json:"messages_unacknowledged"`
	Delivered uint64 `json:"delivered"` // since startup
	Settled   uint64 `json:"settled"`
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

// sessionPrefix starts the listed group name of a persistent MQTT session.
const sessionPrefix = "$session/"

func describeGroup(g *broker.GroupStatus) groupInfo {
	info := groupInfo{
		Name: groupName(g.Address), VHost: g.Address.Tenant, Kind: "share", Topic: g.Address.Topic, Declared: g.Declared,
		Members: g.Members, Ready: g.Ready, Held: g.Held, Delivered: g.Delivered, Settled: g.Settled,
	}
	switch {
	case g.Address.IsOwn():
		info.Kind = "queue"
	case g.Address.IsSession():
		info.Kind, info.Client = "session", strings.TrimPrefix(g.Address.Group, sessionPrefix)
		info.Name = g.Address.Group + "/" + g.Address.Topic
	}
	return info
}

// listGroups is GET /api/groups; listVHostGroups is GET /api/groups/{vhost}.
func listGroups(c *call) error      { return groupsOf(c, c.visibleVHosts()) }
func listVHostGroups(c *call) error { return groupsOf(c, c.args[:1]) }

func groupsOf(c *call, vhosts []string) error {
	rows := []groupInfo{}
	for _, vhost := range vhosts {
		for _, g := range c.s.node.Groups(vhost) {
			rows = append(rows, describeGroup(&g))
		}
		if !c.hasAccess(vhost) {
			continue // reading offsets requires permissions in the vhost
		}
		err := c.withConn(vhost, func(conn *broker.Conn) error {
			for _, name := range conn.OffsetGroups() {
				rows = append(rows, groupInfo{Name: name, VHost: vhost, Kind: "kafka"})
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return list(c, rows, func(g *groupInfo) string { return g.Name }, func(g *groupInfo) any { return g })
}

// getGroup is GET /api/groups/{vhost}/{name}. The name is a queue, a share address, a
// session group as listed, or a Kafka consumer group.
func getGroup(c *call) error {
	vhost, name := c.args[0], c.args[1]
	addr := kernel.QueueAddress(vhost, name)
	if kernel.IsShare(name) {
		var err error
		if addr, _, err = kernel.ParseShare(vhost, name); err != nil {
			return errNotFound
		}
	}
	g, progress, err := c.s.node.Group(addr)
	if err != nil && strings.HasPrefix(name, sessionPrefix) {
		for _, each := range c.s.node.Groups(vhost) {
			if each.Address.IsSession() && describeGroup(&each).Name == name {
				g, progress, err = c.s.node.Group(each.Address)
			}
		}
	}
	if err != nil {
		return getKafkaGroup(c)
	}
	info := struct {
		groupInfo
		Partitions []progressInfo `json:"partitions"`
	}{describeGroup(&g), []progressInfo{}}
	for _, p := range progress {
		info.Partitions = append(info.Partitions, progressInfo{g.Address.Topic, p.Partition, p.Start, p.End, p.Floor, p.Unsettled})
	}
	return writeObject(c, info)
}

// getKafkaGroup responds with the committed offsets of a Kafka consumer group.
func getKafkaGroup(c *call) error {
	if !c.hasAccess(c.args[0]) {
		return errNotFound
	}
	info := struct {
		groupInfo
		Partitions []progressInfo `json:"partitions"`
	}{groupInfo{Name: c.args[1], VHost: c.args[0], Kind: "kafka"}, []progressInfo{}}
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		commits, err := conn.Offsets(c.args[1])
		for _, o := range commits {
			t, ok := conn.TopicByID(o.Topic)
			if !ok {
				continue
			}
			p := progressInfo{Topic: t.Name, Partition: o.Partition, Floor: o.Offset}
			if part, err := conn.Partition(t, o.Partition); err == nil {
				p.Start, p.End = part.Bounds()
				p.Lag = max(p.End-max(o.Offset, p.Start), 0)
			}
			info.Partitions = append(info.Partitions, p)
		}
		return err
	})
	if err != nil {
		return err
	}
	if len(info.Partitions) == 0 {
		return errNotFound
	}
	return writeObject(c, info)
}

// rewindBody holds a group's new position: "start", "end", an offset or an RFC 3339 time.
type rewindBody struct {
	To string `json:"to"`
}

func (b *rewindBody) position() (p kernel.Position, err error) {
	switch b.To {
	case "start", "earliest", "first":
		return kernel.Position{Kind: kernel.AtStart}, nil
	case "end", "latest", "next":
		return kernel.Position{Kind: kernel.AtEnd}, nil
	}
	if n, err := strconv.ParseInt(b.To, 10, 64); err == nil {
		return kernel.Position{Kind: kernel.AtOffset, Value: n}, nil
	}
	at, err := time.Parse(time.RFC3339, b.To)
	if err != nil {
		return p, kernel.Errorf(kernel.CodeInvalid, "to", b.To, "expected start, end, an offset or a time such as 2026-01-31T12:00:00Z")
	}
	return kernel.Position{Kind: kernel.AtTime, Value: at.UnixMilli()}, nil
}

// rewindGroup is POST /api/groups/{vhost}/{name}/rewind.
func rewindGroup(c *call) error {
	var body rewindBody
	if err := c.read(&body); err != nil {
		return err
	}
	to, err := body.position()
	if err != nil {
		return err
	}
	auditOf(c.r).add(fields{"to": body.To})
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		return conn.RewindGroup(c.r.Context(), c.args[1], to)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}
