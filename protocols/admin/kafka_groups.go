package admin

import (
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// kafkaGroupInfo is an element of GET /api/kafka-groups.
type kafkaGroupInfo struct {
	Name    string   `json:"name"`
	VHost   string   `json:"vhost"`
	Members int      `json:"members"`
	Topics  []string `json:"topics"`
	Lag     int64    `json:"lag"`
}

// kafkaGroupDetails is the response of GET /api/kafka-groups/{vhost}/{name}.
type kafkaGroupDetails struct {
	kafkaGroupInfo
	MemberDetails []kafkaMemberInfo `json:"member_details"`
	Partitions    []progressInfo    `json:"partitions"`
}

type kafkaMemberInfo struct {
	ID         string             `json:"member_id"`
	ClientID   string             `json:"client_id"`
	Host       string             `json:"peer_host"`
	Assignment map[string][]int32 `json:"assignment"` // partitions by topic
}

// kafkaMembers returns the members of the consumer groups in vhost, by group.
func (s *Server) kafkaMembers(vhost string) (map[string][]kernel.GroupMember, error) {
	if s.cfg.KafkaMembers == nil {
		return nil, nil
	}
	return s.node.ConsumerGroupMembers(vhost, "kafka", s.cfg.KafkaMembers)
}

// kafkaGroups returns by name the consumer groups of vhost that have members or offsets.
// Users without the monitoring tag see those that they may read, as in DescribeGroups.
func (c *call) kafkaGroups(vhost string) ([]kafkaGroupDetails, error) {
	members, err := c.s.kafkaMembers(vhost)
	if err != nil {
		return nil, err
	}
	lags, err := c.s.node.ConsumerLags(vhost)
	if err != nil {
		return nil, err
	}
	var groups []kafkaGroupDetails
	for _, g := range lags {
		groups = append(groups, describeKafkaGroup(vhost, g.Name, members[g.Name], g.Partitions))
		delete(members, g.Name)
	}
	for name := range members {
		groups = append(groups, describeKafkaGroup(vhost, name, members[name], nil))
	}
	slices.SortFunc(groups, func(a, b kafkaGroupDetails) int { return strings.Compare(a.Name, b.Name) })
	if len(groups) == 0 || c.hasRole(roleMonitoring) {
		return groups, nil
	}
	err = c.withConn(vhost, func(conn *broker.Conn) error {
		groups = slices.DeleteFunc(groups, func(g kafkaGroupDetails) bool { return !conn.May(kernel.Read, broker.KindGroup, g.Name) })
		return nil
	})
	return groups, err
}

func describeKafkaGroup(vhost, name string, members []kernel.GroupMember, offsets []broker.PartitionLag) kafkaGroupDetails {
	d := kafkaGroupDetails{
		kafkaGroupInfo: kafkaGroupInfo{Name: name, VHost: vhost, Members: len(members)},
		MemberDetails:  []kafkaMemberInfo{}, Partitions: []progressInfo{},
	}
	topics := map[string]bool{}
	for _, m := range members {
		d.MemberDetails = append(d.MemberDetails, kafkaMemberInfo{m.ID, m.ClientID, strings.TrimPrefix(m.Host, "/"), m.Assignment})
		for topic := range m.Assignment {
			topics[topic] = true
		}
	}
	for _, p := range offsets {
		d.Partitions = append(d.Partitions, progressInfo{Topic: p.Topic, Partition: p.Partition, Start: p.Start, End: p.End, Floor: p.Committed, Lag: p.Lag})
		d.Lag += p.Lag
		topics[p.Topic] = true
	}
	d.Topics = nonNil(slices.Sorted(maps.Keys(topics)))
	return d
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
		groups, err := c.kafkaGroups(vhost)
		if err != nil {
			return err
		}
		rows = append(rows, groups...)
	}
	return list(c, rows, func(g *kafkaGroupDetails) string { return g.Name }, func(g *kafkaGroupDetails) any { return g.kafkaGroupInfo })
}

// getKafkaGroupDetails is GET /api/kafka-groups/{vhost}/{name}.
func getKafkaGroupDetails(c *call) error {
	groups, err := c.kafkaGroups(c.args[0])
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
