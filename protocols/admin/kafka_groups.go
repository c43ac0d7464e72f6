package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// kafkaGroupInfo is an element of GET /api/kafka-groups.
type kafkaGroupInfo struct {
	Name    string   `json:"name"`
	VHost   string   `json:"vhost"`
	Type    string   `json:"type,omitempty"` // classic or consumer
	Members int      `json:"members"`
	Topics  []string `json:"topics"`
	Lag     int64    `json:"lag"`
	// Incomplete is set if the lag and the partitions lack topics that are down.
	Incomplete bool `json:"incomplete,omitempty"`
}

// kafkaGroupDetails is the response of GET /api/kafka-groups/{vhost}/{name}.
type kafkaGroupDetails struct {
	kafkaGroupInfo
	MemberDetails []kafkaMemberInfo `json:"member_details"`
	Partitions    []progressInfo    `json:"partitions"`

	offsets []kafkaOffset // by topic and partition
}

// kafkaOffset is a committed offset.
type kafkaOffset struct {
	topic     *status.Topic
	partition int32
	offset    int64
}

type kafkaMemberInfo struct {
	ID         string             `json:"member_id"`
	ClientID   string             `json:"client_id"`
	Host       string             `json:"peer_host"`
	Assignment map[string][]int32 `json:"assignment"` // partitions by topic
}

// kafkaGroups returns by name the consumer groups of vhost that have members or offsets; unless
// name is empty, only that one. Users without the monitoring tag see those that they may read, as
// in DescribeGroups.
func (c *call) kafkaGroups(vhost, name string) ([]kafkaGroupDetails, error) {
	groups, err := c.allKafkaGroups(vhost, name)
	if err != nil {
		return nil, err
	}
	return c.visibleKafkaGroups(vhost, groups)
}

// allKafkaGroups is kafkaGroups with the groups that the user may not see.
func (c *call) allKafkaGroups(vhost, name string) ([]kafkaGroupDetails, error) {
	ctx, cancel, err := c.atHome(vhost)
	if err != nil {
		return nil, err
	}

	defer cancel()
	stored, err := c.s.broker.ConsumerGroups.List(ctx, vhost, name)
	if err != nil {
		return nil, err
	}

	var topics []status.Topic
	index := map[kernel.TopicID]int{}
	for _, g := range stored {
		for _, o := range g.Offsets {
			t, exists := c.s.broker.View.State().TopicByID(o.Topic)
			if _, seen := index[o.Topic]; exists && !seen {
				index[t.ID], topics = len(topics), append(topics, status.Topic{Topic: t})
			}
		}
	}

	c.measureTopics(topics)
	var groups []kafkaGroupDetails
	for _, g := range stored {
		d := kafkaGroupDetails{kafkaGroupInfo: kafkaGroupInfo{Name: g.Name, VHost: vhost, Members: g.Members}, MemberDetails: []kafkaMemberInfo{}, Partitions: []progressInfo{}}
		for _, o := range g.Offsets {
			if i, ok := index[o.Topic]; ok && o.Partition >= 0 && o.Partition < topics[i].Partitions {
				d.offsets = append(d.offsets, kafkaOffset{&topics[i], o.Partition, o.Offset})
			}
		}

		if c.s.cfg.KafkaGroupType != nil {
			d.Type = c.s.cfg.KafkaGroupType(g.Metadata)
		}
		var members []kernel.GroupMember
		if g.Metadata != nil && c.s.cfg.KafkaMembers != nil {
			members = c.s.cfg.KafkaMembers(g.Metadata)
		}
		if g.Metadata != nil || len(d.offsets) > 0 {
			d.fill(members)
			groups = append(groups, d)
		}
	}

	slices.SortFunc(groups, func(a, b kafkaGroupDetails) int { return strings.Compare(a.Name, b.Name) })
	return groups, nil
}

// visibleKafkaGroups returns those of groups that the user may see. It does not modify groups.
func (c *call) visibleKafkaGroups(vhost string, groups []kafkaGroupDetails) ([]kafkaGroupDetails, error) {
	if len(groups) == 0 || c.hasRole(roleMonitoring) {
		return groups, nil
	}

	err := c.withConn(vhost, func(conn *broker.Conn) error {
		groups = slices.DeleteFunc(slices.Clone(groups), func(g kafkaGroupDetails) bool { return !conn.MayDo(kernel.OpDescribe, topology.KindGroup, g.Name) })
		return nil
	})
	return groups, err
}

// availableKafkaGroups is kafkaGroups for a listing that also has other content. If the groups'
// coordinator is down, it marks the response and returns none.
func (c *call) availableKafkaGroups(vhost string) ([]kafkaGroupDetails, error) {
	groups, err := c.kafkaGroups(vhost, "")
	return groups, c.tolerateDown(vhost, err)
}

// fill sets the members, and derives the remaining fields from them and from the offsets.
func (g *kafkaGroupDetails) fill(members []kernel.GroupMember) {
	topics := map[string]bool{}
	for _, m := range members {
		g.MemberDetails = append(g.MemberDetails, kafkaMemberInfo{m.ID, m.ClientID, strings.TrimPrefix(m.Host, "/"), m.Assignment})
		for topic := range m.Assignment {
			topics[topic] = true
		}
	}

	slices.SortFunc(g.offsets, func(x, y kafkaOffset) int {
		return cmp.Or(cmp.Compare(x.topic.Name, y.topic.Name), cmp.Compare(x.partition, y.partition))
	})

	for _, o := range g.offsets {
		topics[o.topic.Name] = true
		if p, ok := o.progress(); ok {
			g.Partitions, g.Lag = append(g.Partitions, p), g.Lag+p.Lag
		} else {
			g.Incomplete = true
		}
	}
	g.Members, g.Topics = max(g.Members, len(members)), nonNil(slices.Sorted(maps.Keys(topics)))
}

// progress returns the position of an offset. ok is false if its topic is down.
func (o *kafkaOffset) progress() (_ progressInfo, ok bool) {
	bounds := o.topic.Stats.GetPartitions()
	if int(o.partition) >= len(bounds) {
		return progressInfo{}, false
	}
	b := bounds[o.partition]
	next := o.offset
	if next < 0 { // a client may commit -1 to say that it has no position
		next = b.Start
	}
	return progressInfo{o.topic.Name, o.partition, b.Start, b.End, o.offset, max(b.End-next, 0)}, true
}

// asGroup reports a consumer group's lag as its ready messages.
func (g *kafkaGroupDetails) asGroup() groupInfo {
	info := groupInfo{Name: g.Name, VHost: g.VHost, Kind: "kafka", State: stateOf(!g.Incomplete)}
	for _, o := range g.offsets {
		info.Topics = append(info.Topics, o.topic.Name)
	}
	info.Topics = slices.Compact(info.Topics)
	info.Topic = strings.Join(info.Topics, ",")
	if !g.Incomplete {
		info.groupStats = &groupStats{Members: g.Members, Ready: g.Lag, Lag: g.Lag}
	}
	return info
}

// onTopic returns the group's members and offsets on one topic.
func (g *kafkaGroupDetails) onTopic(topic string) logGroupInfo {
	info := logGroupInfo{Name: g.Name, Kind: "kafka", TopicKind: topicKinds[kernel.Plain], Partitions: []progressInfo{}, Consumers: []logConsumerInfo{}}
	for _, p := range g.Partitions {
		if p.Topic == topic {
			info.Partitions, info.Lag = append(info.Partitions, p), info.Lag+p.Lag
		}
	}
	for _, m := range g.MemberDetails {
		if partitions := m.Assignment[topic]; len(partitions) > 0 {
			info.Consumers = append(info.Consumers, logConsumerInfo{Protocol: "kafka", Name: m.ClientID, Host: m.Host, Partitions: partitions})
		}
	}
	info.Members = len(info.Consumers)
	return info
}

// listKafkaGroups is GET /api/kafka-groups and /api/kafka-groups/{vhost}.
func listKafkaGroups(c *call) error {
	var rows []kafkaGroupDetails
	for _, vhost := range c.selectedVHosts() {
		groups, err := c.availableKafkaGroups(vhost)
		if err != nil {
			return err
		}
		rows = append(rows, groups...)
	}
	return list(c, rows, func(g *kafkaGroupDetails) string { return g.Name }, func(g *kafkaGroupDetails) any { return g.kafkaGroupInfo })
}

// getKafkaGroupDetails is GET /api/kafka-groups/{vhost}/{name}.
func getKafkaGroupDetails(c *call) error {
	groups, err := c.kafkaGroups(c.args[0], c.args[1])
	if err != nil {
		return err
	}
	for i := range groups {
		if groups[i].Name == c.args[1] {
			return writeObject(c, &groups[i])
		}
	}
	return errNotFound
}
