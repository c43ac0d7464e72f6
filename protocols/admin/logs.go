package admin

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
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
	Omitted int             `json:"omitted_groups"` // beyond maxLogGroups
}

// logGroupInfo describes a share group or Kafka consumer group on one log.
type logGroupInfo struct {
	Name string `json:"name"` // as in /api/groups
	Kind string `json:"kind"` // queue, share, session, kafka, or replay for one stream consumer
	// TopicKind differs from the log's kind for MQTT subscriptions to the same name. They
	// read a log of their own, with other offsets.
	TopicKind  string            `json:"topic_kind"`
	ClientID   string            `json:"client_id,omitempty"`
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
	User       string          `json:"user,omitempty"`
	Prefetch   int             `json:"prefetch_count,omitempty"`
	Unacked    *int            `json:"messages_unacknowledged,omitempty"` // unknown for consumers that only track offsets
	Standby    bool            `json:"standby,omitempty"`                 // another is the single active consumer
	Partitions []int32         `json:"partitions,omitempty"`              // assigned by a Kafka consumer group
}

// logAddress returns the topic in the path, with the group of its queue. The name is a
// share address, or a topic of the kind in the query. Without one, the first kind that
// exists is used.
func (c *call) logAddress() (kernel.GroupAddress, error) {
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
		if _, _, err := c.s.node.TopicStatus(addr.Tenant, addr.Topic, addr.Kind); err == nil {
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
	t, bounds, err := c.s.node.TopicStatus(addr.Tenant, addr.Topic, addr.Kind)
	if err != nil || t.Internal || kernel.IsReply(t.Name) {
		return errNotFound
	}
	info := logInfo{topicInfo: c.s.describeTopic(&t, bounds), Groups: []logGroupInfo{}}
	for i, b := range bounds {
		info.Bounds = append(info.Bounds, partitionInfo{Partition: i, Start: b.Start, End: b.End})
	}
	groups, total := c.s.node.GroupsOfTopic(addr.Tenant, addr.Topic, maxLogGroups)
	info.Omitted = max(total-maxLogGroups, 0)
	for i := range groups {
		g := &groups[i]
		sameLog := addr.Kind == kernel.Plain || g.Address.Kind == addr.Kind
		if sameLog && (!g.Address.IsSession() || c.canSee(g.SessionOwner, addr.Tenant)) {
			info.Groups = append(info.Groups, c.describeShareGroup(g)...)
		}
	}
	if addr.Kind == kernel.Plain && !t.Volatile {
		kafkaGroups, err := c.kafkaGroups(addr.Tenant)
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
func (c *call) describeShareGroup(g *broker.GroupDetails) []logGroupInfo {
	summary := describeGroup(&g.GroupStatus)
	list := []logGroupInfo{{
		Name: summary.Name, Kind: summary.Kind, ClientID: summary.Client, TopicKind: topicKinds[g.Address.Kind], Lag: g.Ready + g.Held,
		Unacked: g.Held, Members: g.Members, Partitions: describeProgress(g.Address.Topic, g.Progress), Consumers: []logConsumerInfo{},
	}}
	for i := range g.Consumers {
		m := &g.Consumers[i]
		if m.Info.Protocol == protocol || !c.canSee(m.Identity.User, g.Address.Tenant) {
			continue
		}
		consumer := describeLogConsumer(m)
		if m.Replay == nil {
			consumer.Unacked = &m.Unacked
			list[0].Consumers = append(list[0].Consumers, consumer)
			continue
		}
		replay := logGroupInfo{
			Name: consumer.Name, Kind: "replay", TopicKind: list[0].TopicKind, Members: 1,
			Partitions: describeProgress(g.Address.Topic, m.Replay), Consumers: []logConsumerInfo{consumer},
		}
		for _, p := range m.Replay {
			replay.Lag += p.Unsettled
		}
		list = append(list, replay)
	}
	if g.Stream && len(list[0].Consumers) == 0 {
		return list[1:]
	}
	return list
}

func describeProgress(topic string, progress []broker.Progress) []progressInfo {
	list := make([]progressInfo, len(progress))
	for i, p := range progress {
		list[i] = progressInfo{Topic: topic, Partition: p.Partition, Start: p.Start, End: p.End, Floor: p.Floor, Lag: p.Unsettled}
	}
	return list
}

func describeLogConsumer(m *broker.GroupConsumer) logConsumerInfo {
	info := logConsumerInfo{
		Protocol: m.Info.Protocol, Name: cmp.Or(m.Info.ClientID, m.Tag), Connection: connectionName(&m.Info), User: m.Identity.User,
		Prefetch: m.Prefetch, Standby: m.Activity == kernel.Standby,
	}
	if m.Info.Protocol == "amqp" {
		if info.Name = m.Tag; m.Pull {
			info.Name = "basic.get"
		}
	}
	info.Host, _ = hostPort(m.Info.Remote)
	return info
}
