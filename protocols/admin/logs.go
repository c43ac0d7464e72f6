package admin

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// maxLogGroups limits the share groups in a logInfo, and the consumers of each group.
const maxLogGroups = 100

// topicKinds holds the API names of the topic kinds.
var topicKinds = []string{kernel.Plain: "plain", kernel.Filter: "filter", kernel.Linked: "linked"}

// logInfo is the response of GET /api/logs/{vhost}/{name}: the log behind a queue or
// topic, and the groups of all protocols that read it.
type logInfo struct {
	topicInfo
	Bounds  []partitionInfo `json:"partition_details"`
	Groups  []logGroupInfo  `json:"group_details"`
	Omitted int             `json:"omitted_groups"` // beyond maxLogGroups, or down
}

// logGroupInfo describes a share group or Kafka consumer group on one log.
type logGroupInfo struct {
	Name string `json:"name"` // as in /api/groups
	Kind string `json:"kind"` // queue, share, route, kafka, or replay for one stream consumer
	// TopicKind differs from the log's kind for shared MQTT subscriptions to the same name. They
	// read a log of their own, with other offsets.
	TopicKind  string            `json:"topic_kind"`
	Lag        int64             `json:"lag"` // includes unacknowledged messages
	Unacked    int64             `json:"messages_unacknowledged"`
	Members    int               `json:"members"`
	Partitions []progressInfo    `json:"partitions"`
	Consumers  []logConsumerInfo `json:"consumers"`
}

// logConsumerInfo describes a consumer of any protocol.
type logConsumerInfo struct {
	Protocol   kernel.Protocol `json:"protocol"`
	Name       string          `json:"name"` // client ID or consumer tag
	Host       string          `json:"peer_host"`
	Connection string          `json:"connection_name,omitempty"`
	GivenName  string          `json:"user_provided_name,omitempty"` // of the connection
	User       string          `json:"user,omitempty"`
	Prefetch   int             `json:"prefetch_count,omitempty"`
	Unacked    *int            `json:"messages_unacknowledged,omitempty"` // unknown for consumers that only track offsets
	Standby    bool            `json:"standby,omitempty"`                 // another is the single active consumer
	Partitions []int32         `json:"partitions,omitempty"`              // assigned by a Kafka consumer group
}

// logAddress returns the topic in the path, with the group of its queue. The name is a
// share address, or a topic of the kind in the query. Without one, the first kind that
// exists is used.
func (c *call) logAddress() (kernel.ShareGroupAddress, error) {
	if isShare(c.args[1]) {
		q, err := c.queue()
		return q.Address, err
	}

	addr, want := kernel.QueueAddress(c.args[0], c.args[1]), c.r.URL.Query().Get("kind")
	if want != "" && !slices.Contains(topicKinds, want) {
		return addr, badRequest("kind must be plain, linked or filter")
	}

	for _, addr.Kind = range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		if want != "" && want != topicKinds[addr.Kind] {
			continue
		}
		if _, ok := c.s.status.Topic(addr.Tenant, addr.Kind, addr.Topic); ok {
			return addr, nil
		}
	}
	return addr, errNotFound
}

// getLog is GET /api/logs/{vhost}/{name}.
func getLog(c *call) error {
	addr, err := c.logAddress()
	if err != nil {
		return err
	}

	t, ok := c.s.status.Topic(addr.Tenant, addr.Kind, addr.Topic)
	if !ok || t.Internal {
		return errNotFound
	}

	t = c.measureTopics([]status.Topic{t})[0]
	info := logInfo{topicInfo: c.describeTopic(&t), Bounds: c.describePartitions(&t), Groups: []logGroupInfo{}}
	groups := slices.DeleteFunc(c.s.status.ShareGroupsOfTopic(addr.Tenant, addr.Topic), func(g status.ShareGroup) bool {
		return addr.Kind != kernel.Plain && g.Address.Kind != addr.Kind
	})
	info.Omitted = max(len(groups)-maxLogGroups, 0)

	groups = c.measure(groups[:len(groups)-info.Omitted], &statuspb.Detail{Progress: true, Consumers: maxLogGroups})
	for i, consumers := range c.s.status.ConsumersOf(c.r.Context(), groups) {
		if groups[i].Stats == nil {
			info.Omitted++
			continue
		}
		info.Groups = append(info.Groups, c.describeShareGroup(&groups[i], consumers)...)
	}

	if addr.Kind == kernel.Plain && !t.Volatile() && t.Stats != nil {
		kafkaGroups, err := c.availableKafkaGroups(addr.Tenant)
		if err != nil {
			return err
		}
		for i := range kafkaGroups {
			if g := kafkaGroups[i].onTopic(addr.Topic); len(g.Partitions)+len(g.Consumers) > 0 {
				info.Groups = append(info.Groups, g)
			}
		}
	}
	return writeObject(c, info)
}

// describeShareGroup returns a share group, followed by an entry for each of its stream
// and replay consumers, which have positions of their own.
func (c *call) describeShareGroup(g *status.ShareGroup, consumers []status.Consumer) []logGroupInfo {
	summary := describeGroup(g)
	list := []logGroupInfo{{
		Name: summary.Name, Kind: summary.Kind, TopicKind: topicKinds[g.Address.Kind], Lag: summary.Lag,
		Unacked: summary.Held, Members: summary.Members, Partitions: describeProgress(g.Address.Topic, g.Stats.Progress), Consumers: []logConsumerInfo{},
	}}
	for i := range consumers {
		m := &consumers[i]
		if !c.canSeeConnection(m.Connection) {
			continue
		}

		consumer := describeLogConsumer(m)
		if len(m.State.Replay) == 0 {
			consumer.Unacked = new(int(m.State.Unacked))
			list[0].Consumers = append(list[0].Consumers, consumer)
			continue
		}

		replay := logGroupInfo{
			Name: consumer.Name, Kind: "replay", TopicKind: list[0].TopicKind, Members: 1,
			Partitions: describeProgress(g.Address.Topic, m.State.Replay), Consumers: []logConsumerInfo{consumer},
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

func describeProgress(topic string, progress []*datagrouppb.Progress) []progressInfo {
	list := make([]progressInfo, len(progress))
	for i, p := range progress {
		list[i] = progressInfo{Topic: topic, Partition: p.Partition, Start: p.Start, End: p.End, Floor: p.Floor, Lag: p.Unsettled}
	}
	return list
}

func describeLogConsumer(m *status.Consumer) logConsumerInfo {
	x := m.Connection
	info := logConsumerInfo{
		Protocol: kernel.Protocol(x.Protocol), Name: cmp.Or(string(x.ClientId), string(m.Tag)), Host: x.Remote.GetHost(), Connection: x.Name,
		User: string(x.User), Prefetch: int(m.Prefetch), Standby: isStandby(m.State), GivenName: string(x.GivenName),
	}
	if x.Protocol == "amqp" || x.Protocol == "amqp10" {
		info.Name = string(m.Tag)
		if m.Pull {
			info.Name = "basic.get"
		}
	}
	return info
}
