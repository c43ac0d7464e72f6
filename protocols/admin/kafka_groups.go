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
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// kafkaGroup is a Kafka consumer group with its committed offsets.
type kafkaGroup struct {
	api.KafkaGroupDetails
	offsets []kafkaOffset // by topic and partition
}

// kafkaOffset is a committed offset.
type kafkaOffset struct {
	topic     *status.Topic
	partition int32
	offset    int64
}

// kafkaGroups returns the consumer groups of vhost that have members or offsets, sorted by name. If name is not empty,
// it returns only that group. Users without the monitoring tag see only the groups that they may describe, as in
// Kafka's DescribeGroups.
func (c *caller) kafkaGroups(vhost, name string) ([]kafkaGroup, error) {
	groups, err := c.allKafkaGroups(vhost, name)
	if err != nil {
		return nil, err
	}
	return c.visibleKafkaGroups(vhost, groups)
}

// allKafkaGroups returns the consumer groups that kafkaGroups selects, including those that the user may not see.
func (c *caller) allKafkaGroups(vhost, name string) ([]kafkaGroup, error) {
	ctx, cancel, err := c.atHome(vhost)
	if err != nil {
		return nil, err
	}

	defer cancel()
	stored, err := c.s.broker.ConsumerGroups.List(ctx, vhost, name)
	if err != nil {
		return nil, err
	}

	// Each topic is measured once, however many groups have offsets in it. Offsets of deleted topics are
	// ignored.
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
	var groups []kafkaGroup
	for _, g := range stored {
		d := kafkaGroup{KafkaGroupDetails: api.KafkaGroupDetails{
			KafkaGroup:    api.KafkaGroup{Name: g.Name, VHost: vhost, Members: g.Members},
			MemberDetails: []api.KafkaMember{},
			Partitions:    []api.Progress{},
		}}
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
		// Without metadata and without an offset in an existing topic, nothing of the group is left to show.
		if g.Metadata != nil || len(d.offsets) > 0 {
			d.fill(members)
			groups = append(groups, d)
		}
	}

	slices.SortFunc(groups, func(a, b kafkaGroup) int { return strings.Compare(a.Name, b.Name) })
	return groups, nil
}

// visibleKafkaGroups returns the elements of groups that the user may see. It does not modify groups.
func (c *caller) visibleKafkaGroups(vhost string, groups []kafkaGroup) ([]kafkaGroup, error) {
	if len(groups) == 0 || c.hasRole(api.RoleMonitoring) {
		return groups, nil
	}

	err := c.withConn(vhost, func(conn *broker.Conn) error {
		groups = slices.DeleteFunc(slices.Clone(groups), func(g kafkaGroup) bool {
			return !conn.MayList(kernel.OpDescribe, topology.KindGroup, g.Name)
		})
		return nil
	})
	return groups, err
}

// availableKafkaGroups returns the visible consumer groups of vhost, for a listing that also has other content. If the
// groups' coordinator is down, it adds missingVHostsHeader to the response and returns no groups instead of failing.
func (c *caller) availableKafkaGroups(vhost string) ([]kafkaGroup, error) {
	groups, err := c.kafkaGroups(vhost, "")
	return groups, c.tolerateDown(vhost, err)
}

// fill sets the members, and derives the remaining fields from them and from the offsets.
func (g *kafkaGroup) fill(members []kernel.GroupMember) {
	topics := map[string]bool{}
	for _, m := range members {
		g.MemberDetails = append(g.MemberDetails, api.KafkaMember{
			ID:         m.ID,
			ClientID:   m.ClientID,
			Host:       strings.TrimPrefix(m.Host, "/"),
			Assignment: m.Assignment,
		})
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
func (o *kafkaOffset) progress() (_ api.Progress, ok bool) {
	bounds := o.topic.Stats.GetPartitions()
	if int(o.partition) >= len(bounds) {
		return api.Progress{}, false
	}
	b := bounds[o.partition]
	next := o.offset
	if next < 0 { // a client may commit -1 to say that it has no position
		next = b.CompleteStart
	}
	return api.Progress{
		Topic:     o.topic.Name,
		Partition: o.partition,
		Start:     b.CompleteStart,
		End:       b.End,
		Floor:     o.offset,
		Lag:       max(b.End-next, 0),
	}, true
}

// asGroup converts a consumer group to an entry of /api/groups. The group's lag is reported as its ready messages.
func (g *kafkaGroup) asGroup() api.Group {
	info := api.Group{Name: g.Name, VHost: g.VHost, Kind: "kafka", State: stateOf(!g.Incomplete)}
	for _, o := range g.offsets {
		info.Topics = append(info.Topics, o.topic.Name)
	}
	info.Topics = slices.Compact(info.Topics)
	info.Topic = strings.Join(info.Topics, ",")
	if !g.Incomplete {
		info.GroupStats = &api.GroupStats{Members: g.Members, Ready: g.Lag, Lag: g.Lag}
	}
	return info
}

// onTopic returns the group's members and offsets on one topic.
func (g *kafkaGroup) onTopic(topic string) api.LogGroup {
	info := api.LogGroup{
		Name:       g.Name,
		Kind:       "kafka",
		TopicKind:  topicKinds[kernel.Plain],
		Partitions: []api.Progress{},
		Consumers:  []api.LogConsumer{},
	}
	for _, p := range g.Partitions {
		if p.Topic == topic {
			info.Partitions, info.Lag = append(info.Partitions, p), info.Lag+p.Lag
		}
	}
	for _, m := range g.MemberDetails {
		if partitions := m.Assignment[topic]; len(partitions) > 0 {
			info.Consumers = append(info.Consumers, api.LogConsumer{
				Protocol:   "kafka",
				Name:       m.ClientID,
				Host:       m.Host,
				Partitions: partitions,
			})
		}
	}
	info.Members = len(info.Consumers)
	return info
}

func listKafkaGroups(c *caller, req *api.TenantPath) (*rest.Rows[api.KafkaGroup], error) {
	var rows []kafkaGroup
	for _, vhost := range c.selectedVHosts(req.VHost) {
		groups, err := c.availableKafkaGroups(vhost)
		if err != nil {
			return nil, err
		}
		rows = append(rows, groups...)
	}
	name := func(g *kafkaGroup) string { return g.Name }
	return rest.List(rows, name, func(g *kafkaGroup) api.KafkaGroup { return g.KafkaGroup }), nil
}

func getKafkaGroupDetails(c *caller, req *api.ObjectPath) (*api.KafkaGroupDetails, error) {
	groups, err := c.kafkaGroups(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	for i := range groups {
		if groups[i].Name == req.Name {
			return &groups[i].KafkaGroupDetails, nil
		}
	}
	return nil, rest.ErrNotFound
}
