package objects

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// addCopyStates sets the Groups field of each copy, which holds the copy's state for each of its readers. copies[i]
// describes found[i].
func addCopyStates(c *request.Caller, vhost string, copies []api.FoundCopy, found []status.Copy) {
	// The connections and the Kafka groups are fetched once for all copies, because that asks other nodes.
	var ids []uint64
	for i := range found {
		for _, g := range found[i].Groups {
			if g.Connection != 0 {
				ids = append(ids, g.Connection)
			}
		}
	}

	slices.Sort(ids)
	conns := c.Status.ConnectionsByID(c.Ctx, slices.Compact(ids), false)
	var kafkaGroups []kafkaGroup
	var kafkaErr error
	if slices.ContainsFunc(found, hasKafkaReaders) {
		kafkaGroups, kafkaErr = kafkaGroupsOf(c, vhost, "")
	}

	for i := range found {
		fc := &copies[i]
		for _, g := range found[i].Groups {
			if s, visible := shareGroupState(c, found[i].Topic, g, conns[g.Connection]); visible {
				fc.Groups = append(fc.Groups, s)
			}
		}

		for _, s := range found[i].Sessions {
			fc.Groups = append(fc.Groups, api.CopyState{
				Kind:    "session",
				Name:    string(s.ClientId),
				State:   s.State,
				Filter:  string(s.Filter),
				Offline: !s.Connected,
			})
		}
		if hasKafkaReaders(found[i]) {
			// The copy is still listed if the Kafka groups are unavailable, and is marked as incomplete.
			fc.Incomplete = fc.Incomplete || kafkaErr != nil
			addKafkaStates(fc, kafkaGroups)
		}
	}
}

// hasKafkaReaders reports whether a consumer group may read the topic of a copy.
func hasKafkaReaders(found status.Copy) bool {
	return found.Topic.Kind == kernel.Plain && !found.Topic.Volatile()
}

// shareGroupState describes the state of a record in one share group of topic t. conn is the connection of the consumer
// that holds the record, or nil.
func shareGroupState(
	c *request.Caller,
	t *kernel.Topic,
	g *statuspb.RecordState,
	conn *statuspb.Connection,
) (s api.CopyState, visible bool) {
	s = api.CopyState{State: g.State, RetryAt: g.Due, Failures: g.Failures}
	if conn != nil && canSeeConnection(c, conn) {
		consumer := &statuspb.Consumer{Tag: g.Tag, Pull: g.Pull}
		s.Consumer = new(describeLogConsumer(&status.Consumer{
			Consumer:   consumer,
			Connection: conn,
			State:      &statuspb.ConsumerState{},
		}))
	}
	if g.Replay {
		s.Kind = "replay"
		s.Name = string(g.Tag)
		return s, s.Consumer != nil
	}

	group, exists := c.Status.ShareGroup(kernel.ShareGroupAddress{
		Tenant: t.Tenant,
		Kind:   t.Kind,
		Topic:  t.Name,
		Group:  string(g.Group),
	})
	if exists {
		info := describeGroup(&group)
		s.Kind = info.Kind
		s.Name = info.Name
		_, hasDeadLetters := c.Status.DeadLetterExchange(&group)
		s.MayBeDeadLettered = hasDeadLetters && s.State == status.StateSettled
	}
	return s, exists
}

// addKafkaStates adds the consumer groups that have an offset in the copy's topic, or a member that is assigned to that
// topic.
func addKafkaStates(fc *api.FoundCopy, groups []kafkaGroup) {
	added := 0
	for i := range groups {
		g := &groups[i]
		if !g.reads(fc.Name) {
			continue
		}
		if added == maxLogGroups {
			fc.Incomplete = true
			return
		}

		added++
		committed := slices.ContainsFunc(g.offsets, func(o kafkaOffset) bool {
			return o.topic.Name == fc.Name && o.partition == fc.Partition && o.offset > fc.Offset
		})
		s := api.CopyState{Kind: "kafka", Name: g.Name, State: status.StateSettled}
		if !committed {
			s.State = status.StateReady
			s.Consumer = g.assignee(fc.Name, fc.Partition)
		}
		fc.Groups = append(fc.Groups, s)
	}
}

// assignee returns the member that is assigned a partition, or nil.
func (g *kafkaGroup) assignee(topic string, partition int32) *api.LogConsumer {
	for _, member := range g.MemberDetails {
		if slices.Contains(member.Assignment[topic], partition) {
			return &api.LogConsumer{Protocol: "kafka", Name: cmp.Or(member.ClientID, member.ID), Host: member.Host}
		}
	}
	return nil
}
