package admin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// groupInfo describes a share group or a Kafka consumer group.
type groupInfo struct {
	Name      string   `json:"name"` // queue name, share address or Kafka group ID
	VHost     string   `json:"vhost"`
	Kind      string   `json:"kind"` // queue, share, session, route or kafka
	Topic     string   `json:"topic"`
	Client    string   `json:"client_id,omitempty"`
	Declared  bool     `json:"declared"`
	Members   int      `json:"members"`
	Ready     int64    `json:"messages_ready"`
	Held      int64    `json:"messages_unacknowledged"`
	Delivered uint64   `json:"delivered"` // since startup
	Settled   uint64   `json:"settled"`
	Topics    []string `json:"topics"` // a Kafka group may read several
	Lag       int64    `json:"lag"`    // messages that are not acknowledged or committed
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
		Topics: []string{g.Address.Topic}, Lag: g.Ready + g.Held,
	}
	switch {
	case g.Address.IsOwn():
		info.Kind = "queue"
	case g.Address.IsSession():
		info.Kind, info.Client = "session", strings.TrimPrefix(g.Address.Group, sessionPrefix)
		info.Name = g.Address.Group + "/" + g.Address.Topic
	case g.Address.IsPrivate():
		info.Kind, info.Name = "route", g.Address.Group
	}
	return info
}

// listGroups is GET /api/groups; listVHostGroups is GET /api/groups/{vhost}.
func listGroups(c *call) error      { return groupsOf(c, c.visibleVHosts()) }
func listVHostGroups(c *call) error { return groupsOf(c, c.args[:1]) }

func groupsOf(c *call, vhosts []string) error {
	rows := []groupInfo{}
	for _, vhost := range vhosts {
		for _, g := range c.visibleGroups(vhost) {
			rows = append(rows, describeGroup(&g))
		}
		groups, err := c.consumerLags(vhost)
		if err != nil {
			return err
		}
		for i := range groups {
			rows = append(rows, c.s.describeLag(vhost, &groups[i]))
		}
	}
	return list(c, rows, func(g *groupInfo) string { return g.Name }, func(g *groupInfo) any { return g })
}

// visibleGroups returns the share groups of vhost, without those of MQTT sessions that the
// user may not see.
func (c *call) visibleGroups(vhost string) []broker.GroupStatus {
	groups := c.s.node.Groups(vhost)
	if c.hasRole(roleMonitoring) {
		return groups
	}
	own := map[string]bool{}
	for _, ref := range c.s.node.SessionRefs(vhost) {
		if c.canSee(ref.Owner, vhost) {
			own[sessionPrefix+ref.ClientID] = true
		}
	}
	return slices.DeleteFunc(groups, func(g broker.GroupStatus) bool { return g.Address.IsSession() && !own[g.Address.Group] })
}

// getGroup is GET /api/groups/{vhost}/{name}. The name is a queue, a share address, a
// session or route group as listed, or a Kafka consumer group.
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
	if err != nil && (kernel.GroupAddress{Group: name}).IsPrivate() {
		for _, each := range c.visibleGroups(vhost) {
			if each.Address.IsPrivate() && describeGroup(&each).Name == name {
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

// consumerLags returns the consumer groups that the user may see: all for monitoring users,
// and otherwise those that the user may read.
func (c *call) consumerLags(vhost string) ([]broker.ConsumerLag, error) {
	groups, err := c.s.node.ConsumerLags(vhost)
	if err != nil || len(groups) == 0 || c.hasRole(roleMonitoring) {
		return groups, err
	}
	err = c.withConn(vhost, func(conn *broker.Conn) error {
		groups = slices.DeleteFunc(groups, func(g broker.ConsumerLag) bool { return !conn.May(kernel.Read, broker.KindGroup, g.Name) })
		return nil
	})
	return groups, err
}

// describeLag reports a consumer group's lag as its ready messages.
func (s *Server) describeLag(vhost string, g *broker.ConsumerLag) groupInfo {
	info := groupInfo{Name: g.Name, VHost: vhost, Kind: "kafka", Members: s.kafkaGroupSize(vhost, g.Name)}
	for _, p := range g.Partitions {
		info.Lag += p.Lag
		info.Topics = append(info.Topics, p.Topic)
	}
	info.Topics = slices.Compact(info.Topics)
	info.Topic, info.Ready = strings.Join(info.Topics, ","), info.Lag
	return info
}

func (s *Server) kafkaGroupSize(vhost, group string) int {
	if s.cfg.KafkaGroupSize == nil {
		return 0
	}
	return s.cfg.KafkaGroupSize(vhost, group)
}

// getKafkaGroup responds with the committed offsets of a Kafka consumer group.
func getKafkaGroup(c *call) error {
	vhost, name := c.args[0], c.args[1]
	if !c.hasRole(roleMonitoring) {
		err := c.withConn(vhost, func(conn *broker.Conn) error {
			_, err := conn.Offsets(name) // checks the permission
			return err
		})
		if err != nil {
			return err
		}
	}
	g, err := c.s.node.ConsumerLag(vhost, name)
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return errNotFound
	} else if err != nil {
		return err
	}
	info := struct {
		groupInfo
		Partitions []progressInfo `json:"partitions"`
	}{groupInfo: c.s.describeLag(vhost, &g)}
	for _, p := range g.Partitions {
		info.Partitions = append(info.Partitions, progressInfo{p.Topic, p.Partition, p.Start, p.End, p.Committed, p.Lag})
	}
	return writeObject(c, info)
}

// rewindBody holds a group's new position: "start", "end", an offset or an RFC 3339 time.
type rewindBody struct {
	To string `json:"to"`
	// Kind "kafka" selects a Kafka consumer group, even if a queue has the same name.
	Kind string `json:"kind"`
	// Topic does the same, and moves the group in this topic only.
	Topic string `json:"topic"`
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
	auditOf(c.r).add(fields{"to": body.To})
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		vhost, name := c.args[0], c.args[1]
		isKafka := body.Kind == "kafka" || body.Topic != ""
		if _, isQueue := c.s.node.QueueStatus(vhost, name); !isKafka && (isQueue || kernel.IsShare(name)) {
			return conn.RewindGroup(c.r.Context(), name, to)
		}
		members, err := c.s.kafkaMembers(vhost) // includes groups that another node coordinates
		if err != nil {
			return err
		}
		if n := max(c.s.kafkaGroupSize(vhost, name), len(members[name])); n > 0 && conn.May(kernel.Read, broker.KindGroup, name) {
			return badRequest(fmt.Sprintf("consumer group '%s' has %d active members; stop them before rewinding it", name, n))
		}
		return conn.ResetOffsets(c.r.Context(), name, body.Topic, to)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}
