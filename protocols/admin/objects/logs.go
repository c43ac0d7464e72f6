package objects

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// maxLogGroups limits the share groups in an api.Log, its Kafka consumer groups, and the consumers of each share group.
const maxLogGroups = 100

// topicKinds holds the API names of the topic kinds.
var topicKinds = []string{kernel.Plain: "plain", kernel.Filter: "filter", kernel.Linked: "linked"}

// logAddress returns the topic in the path, with the group of its queue. The name is a share address, or a topic of the
// kind in the query. If the query names no kind, the first kind that exists is used.
func logAddress(c *request.Caller, path api.LogPath) (kernel.ShareGroupAddress, error) {
	if isShare(path.Name) {
		q, err := queue(c, path.VHost, path.Name)
		return q.Address, err
	}

	addr, want := kernel.QueueAddress(path.VHost, path.Name), path.Kind
	if want != "" && !slices.Contains(topicKinds, want) {
		return addr, rest.BadRequest("kind must be plain, linked or filter")
	}

	for _, addr.Kind = range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		if want != "" && want != topicKinds[addr.Kind] {
			continue
		}
		if _, ok := c.Status.Topic(addr.Tenant, addr.Kind, addr.Topic); ok {
			return addr, nil
		}
	}
	return addr, rest.ErrNotFound
}

func getLog(c *request.Caller, req *api.LogPath) (*api.Log, error) {
	addr, err := logAddress(c, *req)
	if err != nil {
		return nil, err
	}

	t, ok := c.Status.Topic(addr.Tenant, addr.Kind, addr.Topic)
	if !ok || t.Internal {
		return nil, rest.ErrNotFound
	}

	t = measureTopics(c, []status.Topic{t})[0]
	info := api.Log{Topic: describeTopic(c, &t), Bounds: describePartitions(c, &t), Groups: []api.LogGroup{}}
	// Topics of different kinds can have the same name. Only a plain topic lists the groups of them all.
	groups := slices.DeleteFunc(c.Status.ShareGroupsOfTopic(addr.Tenant, addr.Topic), func(g status.ShareGroup) bool {
		return addr.Kind != kernel.Plain && g.Address.Kind != addr.Kind
	})
	// Omitted counts the groups beyond the limit, and below also those that could not be measured.
	info.Omitted = max(len(groups)-maxLogGroups, 0)

	groups = MeasureQueues(c, groups[:len(groups)-info.Omitted], &statuspb.Detail{Progress: true, Consumers: maxLogGroups})
	for i, consumers := range c.Status.ConsumersOf(c.Ctx, groups) {
		if groups[i].Stats == nil {
			info.Omitted++
			continue
		}
		info.Groups = append(info.Groups, describeShareGroup(c, &groups[i], consumers)...)
	}

	if addr.Kind == kernel.Plain && !t.Volatile() && t.Stats != nil {
		kafkaGroups, err := availableKafkaGroups(c, addr.Tenant)
		if err != nil {
			return nil, err
		}
		kafkaGroups = slices.DeleteFunc(kafkaGroups, func(g kafkaGroup) bool { return !g.reads(addr.Topic) })
		info.Omitted += max(len(kafkaGroups)-maxLogGroups, 0)
		for i := range min(len(kafkaGroups), maxLogGroups) {
			info.Groups = append(info.Groups, kafkaGroups[i].onTopic(addr.Topic))
		}
	}
	return &info, nil
}

// describeShareGroup returns a share group, followed by an entry for each of its stream
// and replay consumers, which have positions of their own.
func describeShareGroup(c *request.Caller, g *status.ShareGroup, consumers []status.Consumer) []api.LogGroup {
	summary := describeGroup(g)
	list := []api.LogGroup{{
		Name:       summary.Name,
		Kind:       summary.Kind,
		TopicKind:  topicKinds[g.Address.Kind],
		Lag:        summary.Lag,
		Unacked:    summary.Held,
		Members:    summary.Members,
		Partitions: describeProgress(g.Address.Topic, g.Stats.Progress),
		Consumers:  []api.LogConsumer{},
	}}
	for i := range consumers {
		m := &consumers[i]
		if !canSeeConnection(c, m.Connection) {
			continue
		}

		consumer := describeLogConsumer(m)
		if len(m.State.Replay) == 0 {
			consumer.Unacked = new(int(m.State.Unacked))
			list[0].Consumers = append(list[0].Consumers, consumer)
			continue
		}

		replay := api.LogGroup{
			Name:       consumer.Name,
			Kind:       "replay",
			TopicKind:  list[0].TopicKind,
			Members:    1,
			Partitions: describeProgress(g.Address.Topic, m.State.Replay),
			Consumers:  []api.LogConsumer{consumer},
		}
		for _, p := range m.State.Replay {
			replay.Lag += p.Unsettled
		}
		list[0].Members-- // it is listed separately
		list = append(list, replay)
	}

	if metacache.QueueType(g.Topic, g.Spec) == kernel.Stream && len(list[0].Consumers) == 0 {
		return list[1:]
	}
	return list
}

func describeProgress(topic string, progress []*datagrouppb.Progress) []api.Progress {
	list := make([]api.Progress, len(progress))
	for i, p := range progress {
		list[i] = api.Progress{
			Topic:     topic,
			Partition: p.Partition,
			Start:     p.Start,
			End:       p.End,
			Floor:     p.Floor,
			Lag:       p.Unsettled,
		}
	}
	return list
}

func describeLogConsumer(m *status.Consumer) api.LogConsumer {
	x := m.Connection
	info := api.LogConsumer{
		Protocol:   kernel.Protocol(x.Protocol),
		Name:       cmp.Or(string(x.ClientId), string(m.Tag)),
		Host:       x.Remote.GetHost(),
		Connection: x.Name,
		User:       string(x.User),
		Prefetch:   int(m.Prefetch),
		Waiting:    isWaiting(m.State),
		GivenName:  string(x.GivenName),
	}
	if x.Protocol == "amqp" || x.Protocol == "amqp10" || x.Protocol == "stomp" {
		info.Name = string(m.Tag)
		if m.Pull {
			info.Name = "basic.get"
		}
	}
	return info
}
