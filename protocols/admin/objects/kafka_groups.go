package objects

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// kafkaGroup is a Kafka consumer group with its committed offsets. Its Partitions are not set; see progressIn.
type kafkaGroup struct {
	api.KafkaGroupDetails
	topics  []*status.Topic // those in which it has an offset or an assignment, by name
	offsets []kafkaOffset   // the committed ones, by topic and partition
}

// noCommit is the offset of a partition in which a group has no position, as in Kafka's OffsetFetch.
const noCommit = -1

// kafkaOffset is a committed offset, or noCommit.
type kafkaOffset struct {
	topic     *status.Topic
	partition int32
	offset    int64
}

// kafkaGroupsOf returns the consumer groups of vhost that have members or offsets, sorted by name. If name is not empty,
// it returns only that group. Users without the monitoring tag see only the groups that they may describe, as in
// Kafka's DescribeGroups.
func kafkaGroupsOf(c *request.Caller, vhost, name string) ([]kafkaGroup, error) {
	groups, err := allKafkaGroups(c, vhost, name)
	if err != nil {
		return nil, err
	}
	return visibleKafkaGroups(c, vhost, groups)
}

// allKafkaGroups returns the consumer groups that kafkaGroupsOf selects, including those that the user may not see.
func allKafkaGroups(c *request.Caller, vhost, name string) ([]kafkaGroup, error) {
	ctx, cancel, err := c.AtHome(vhost)
	if err != nil {
		return nil, err
	}

	defer cancel()
	stored, err := c.Broker.ConsumerGroups.List(ctx, vhost, name)
	if err != nil {
		return nil, err
	}

	// Each topic is measured once, however many groups read it.
	var topics []status.Topic
	index := map[kernel.TopicID]int{}
	members := make([][]kernel.GroupMember, len(stored))
	read := make([][]*kernel.Topic, len(stored))
	for i := range stored {
		if stored[i].Metadata != nil && c.Config.KafkaMembers != nil {
			members[i] = c.Config.KafkaMembers(stored[i].Metadata)
		}

		read[i] = topicsReadBy(c, vhost, stored[i].Offsets, members[i])
		for _, t := range read[i] {
			if _, seen := index[t.ID]; !seen {
				index[t.ID] = len(topics)
				topics = append(topics, status.Topic{Topic: t})
			}
		}
	}

	measureTopics(c, topics)
	var groups []kafkaGroup
	for i, g := range stored {
		d := kafkaGroup{KafkaGroupDetails: api.KafkaGroupDetails{
			KafkaGroup:    api.KafkaGroup{Name: g.Name, VHost: vhost, Members: g.Members},
			MemberDetails: []api.KafkaMember{},
		}}
		for _, t := range read[i] {
			d.topics = append(d.topics, &topics[index[t.ID]])
		}
		for _, o := range g.Offsets {
			if at, ok := index[o.Topic]; ok && o.Partition >= 0 && o.Partition < topics[at].Partitions {
				d.offsets = append(d.offsets, kafkaOffset{&topics[at], o.Partition, o.Offset})
			}
		}

		if c.Config.KafkaGroupType != nil {
			d.Type = c.Config.KafkaGroupType(g.Metadata)
		}
		// Without metadata and without an offset in an existing topic, nothing of the group is left to show.
		if g.Metadata != nil || len(d.offsets) > 0 {
			d.fill(members[i])
			groups = append(groups, d)
		}
	}

	slices.SortFunc(groups, func(a, b kafkaGroup) int { return strings.Compare(a.Name, b.Name) })
	return groups, nil
}

// topicsReadBy returns the existing topics in which a consumer group has an offset or an assignment, sorted by name.
func topicsReadBy(c *request.Caller, vhost string, offsets []consumergroup.Offset, members []kernel.GroupMember) []*kernel.Topic {
	state := c.Broker.View.State()
	byName := map[string]*kernel.Topic{}
	for _, o := range offsets {
		if t, ok := state.TopicByID(o.Topic); ok {
			byName[t.Name] = t
		}
	}
	for _, m := range members {
		for name := range m.Assignment {
			if t, ok := state.Topic(vhost, kernel.Plain, name); ok && t.Visible() {
				byName[name] = t
			}
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *kernel.Topic) int { return strings.Compare(a.Name, b.Name) })
}

// visibleKafkaGroups returns the elements of groups that the user may see. It does not modify groups.
func visibleKafkaGroups(c *request.Caller, vhost string, groups []kafkaGroup) ([]kafkaGroup, error) {
	if len(groups) == 0 || c.HasRole(api.RoleMonitoring) {
		return groups, nil
	}

	err := c.WithConn(vhost, func(conn *broker.Conn) error {
		groups = slices.DeleteFunc(slices.Clone(groups), func(g kafkaGroup) bool {
			return !conn.MayList(kernel.OpDescribe, topology.KindGroup, g.Name)
		})
		return nil
	})
	return groups, err
}

// availableKafkaGroups returns the visible consumer groups of vhost, for a listing that also has other content. If the
// groups' coordinator is down, it adds MissingVHostsHeader to the response and returns no groups instead of failing.
func availableKafkaGroups(c *request.Caller, vhost string) ([]kafkaGroup, error) {
	groups, err := kafkaGroupsOf(c, vhost, "")
	return groups, c.TolerateDown(vhost, err)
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

	for _, t := range g.topics {
		topics[t.Name] = true
	}
	for o := range g.positions() {
		p, ok := o.progress()
		g.Lag += p.Lag
		g.Incomplete = g.Incomplete || !ok
		if o.offset < 0 {
			g.Uncommitted++
		}
	}
	g.Members, g.Topics = max(g.Members, len(members)), request.NonNil(slices.Sorted(maps.Keys(topics)))
}

// positions yields the group's offset in every partition of its topics, also where it has none. They are not stored,
// because many groups may each read one partition of a large topic.
func (g *kafkaGroup) positions() iter.Seq[kafkaOffset] {
	return func(yield func(kafkaOffset) bool) {
		committed := g.offsets
		for _, t := range g.topics {
			for partition := range t.Partitions {
				o := kafkaOffset{t, partition, noCommit}
				if len(committed) > 0 && committed[0].topic == t && committed[0].partition == partition {
					o = committed[0]
					committed = committed[1:]
				}
				if !yield(o) {
					return
				}
			}
		}
	}
}

// progressIn returns the group's position in each partition of a topic, or of all its topics if topic is empty. It
// leaves out the topics that are down.
func (g *kafkaGroup) progressIn(topic string) []api.Progress {
	list := []api.Progress{}
	for o := range g.positions() {
		if p, ok := o.progress(); ok && (topic == "" || p.Topic == topic) {
			list = append(list, p)
		}
	}
	return list
}

// reads reports whether the group has an offset or an assignment in a topic.
func (g *kafkaGroup) reads(topic string) bool {
	_, found := slices.BinarySearch(g.Topics, topic)
	return found
}

// progress returns the position of an offset. ok is false if its topic is down.
func (o *kafkaOffset) progress() (_ api.Progress, ok bool) {
	bounds := o.topic.Stats.GetPartitions()
	if int(o.partition) >= len(bounds) {
		return api.Progress{}, false
	}
	b := bounds[o.partition]
	next := max(o.offset, b.CompleteStart)
	var missed int64
	if o.offset >= 0 { // a client may also commit -1 to say that it has no position
		missed = next - o.offset
	}
	return api.Progress{
		Topic:     o.topic.Name,
		Partition: o.partition,
		Start:     b.CompleteStart,
		End:       b.End,
		Floor:     o.offset,
		Lag:       max(b.End-next, 0),
		NoCommit:  o.offset < 0,
		Missed:    missed,
	}, true
}

// asGroup converts a consumer group to an entry of /api/groups. The group's lag is reported as its ready messages.
func (g *kafkaGroup) asGroup() api.Group {
	info := api.Group{Name: g.Name, VHost: g.VHost, Kind: "kafka", State: request.StateOf(!g.Incomplete)}
	for _, t := range g.topics {
		info.Topics = append(info.Topics, t.Name)
	}
	info.Topic = strings.Join(info.Topics, ",")
	if !g.Incomplete {
		info.GroupStats = &api.GroupStats{Members: g.Members, Ready: g.Lag, Lag: g.Lag, Uncommitted: g.Uncommitted}
	}
	return info
}

// onTopic returns the group's members and offsets on one topic.
func (g *kafkaGroup) onTopic(topic string) api.LogGroup {
	info := api.LogGroup{
		Name:       g.Name,
		Kind:       "kafka",
		TopicKind:  topicKinds[kernel.Plain],
		Partitions: g.progressIn(topic),
		Consumers:  []api.LogConsumer{},
	}
	for _, p := range info.Partitions {
		info.Lag += p.Lag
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

func listKafkaGroups(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.KafkaGroup], error) {
	var rows []kafkaGroup
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		groups, err := availableKafkaGroups(c, vhost)
		if err != nil {
			return nil, err
		}
		rows = append(rows, groups...)
	}
	name := func(g *kafkaGroup) string { return g.Name }
	return rest.List(rows, name, func(g *kafkaGroup) api.KafkaGroup { return g.KafkaGroup }), nil
}

func getKafkaGroupDetails(c *request.Caller, req *api.ObjectPath) (*api.KafkaGroupDetails, error) {
	groups, err := kafkaGroupsOf(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	for i := range groups {
		if groups[i].Name == req.Name {
			groups[i].Partitions = groups[i].progressIn("")
			return &groups[i].KafkaGroupDetails, nil
		}
	}
	return nil, rest.ErrNotFound
}
