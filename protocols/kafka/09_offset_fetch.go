package kafka

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// OffsetFetch, versions 0-10.
//
// v0, v1: identical, because there is only one offset store
// v2: null topics means all; group-level error code
// v5: leader epoch
// v7: require stable offsets (KIP-447): UNSTABLE_OFFSET_COMMIT while a transaction holds one
// v8: several groups (KIP-709)
// v9: member ID and epoch for KIP-848 groups, checked if this node is the coordinator
// v10: topics by ID
//
// A partition without a committed offset has offset -1 and no error.

func (c *conn) handleOffsetFetch(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	if req.Version >= 8 {
		type group = kmsg.OffsetFetchRequestGroup
		groups, wantsAll := mergeOffsetGroups(req.Groups, func(g *group) (string, *[]kmsg.OffsetFetchRequestGroupTopic) {
			return g.Group, &g.Topics
		})

		resp.Groups = make([]kmsg.OffsetFetchResponseGroup, len(groups))
		for i := range groups {
			if wantsAll[groups[i].Group] && groups[i].Topics != nil {
				c.addCommittedPartitions(req.Version, &groups[i])
			}
			resp.Groups[i] = c.fetchStable(req, &groups[i])
		}
		return
	}

	// Convert the single-group form to the multi-group form and back.
	q := kmsg.NewOffsetFetchRequestGroup()
	q.Group = req.Group
	if req.Topics != nil {
		q.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
		for i, t := range req.Topics {
			q.Topics[i].Topic, q.Topics[i].Partitions = t.Topic, t.Partitions
		}
	}

	g := c.fetchStable(req, &q)
	resp.ErrorCode = g.ErrorCode
	for _, gt := range g.Topics {
		rt := kmsg.NewOffsetFetchResponseTopic()
		rt.Topic = gt.Topic
		for _, gp := range gt.Partitions {
			rp := kmsg.NewOffsetFetchResponseTopicPartition()
			rp.Partition = gp.Partition
			rp.Offset = gp.Offset
			rp.LeaderEpoch = gp.LeaderEpoch
			rp.Metadata, rp.ErrorCode = gp.Metadata, gp.ErrorCode
			if req.Version < 2 && rp.ErrorCode == 0 {
				rp.ErrorCode = g.ErrorCode // no group-level error field
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
}

// addCommittedPartitions adds the partitions that have an offset to those that q names.
func (c *conn) addCommittedPartitions(version int16, q *kmsg.OffsetFetchRequestGroup) {
	all := *q
	all.Topics = nil

	for _, t := range c.fetchGroup(version, &all).Topics {
		asked := kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic}
		if version >= 10 {
			asked = kmsg.OffsetFetchRequestGroupTopic{TopicID: t.TopicID}
		}
		for _, p := range t.Partitions {
			asked.Partitions = append(asked.Partitions, p.Partition)
		}
		q.Topics = append(q.Topics, asked)
	}
}

// fetchGroup returns the requested offsets of one group.
func (c *conn) fetchGroup(version int16, q *kmsg.OffsetFetchRequestGroup) kmsg.OffsetFetchResponseGroup {
	out := kmsg.NewOffsetFetchResponseGroup()
	out.Group = q.Group
	out.ErrorCode = c.checkFetchingMember(q)
	if out.ErrorCode != 0 {
		return out
	}

	var offsets []consumergroup.Offset
	group := kafkaname.ToGroup(q.Group)
	err := c.client.access.AllowOperation(kernel.OpDescribe, topology.KindGroup, group)
	if err == nil {
		offsets, err = c.committedOffsets(group)
	}
	// A group that does not exist is no error. It has no offsets, so each partition gets the offset -1.
	if err != nil && kernel.CodeOf(err) != kernel.CodeNotFound {
		out.ErrorCode = groupCode(err)
	}
	slices.SortFunc(offsets, func(a, b consumergroup.Offset) int { return compareOffsets(a, b.Topic, b.Partition) })
	// A null list of topics asks for all offsets, unlike an empty list.
	if q.Topics == nil {
		out.Topics = c.allOffsets(offsets)
		return out
	}

	type topic = kmsg.OffsetFetchRequestGroupTopic
	q.Topics = mergeTopics(q.Topics,
		func(t *topic) topicKey { return topicKey{t.Topic, t.TopicID} },
		func(t *topic) *[]int32 { return &t.Partitions })

	for i := range q.Topics {
		qt := &q.Topics[i]
		rt := kmsg.NewOffsetFetchResponseGroupTopic()
		rt.Topic, rt.TopicID = qt.Topic, qt.TopicID

		t, code := c.topicByIDOrName(version >= 10, qt.TopicID, qt.Topic)
		for _, index := range qt.Partitions {
			rp := kmsg.NewOffsetFetchResponseGroupTopicPartition()
			rp.Partition = index
			rp.Offset = -1
			rp.Metadata = new(string)
			// Before version 10, an unknown topic is not an error, and just has no offsets. From version 10 on, topics
			// are named by ID, and an unknown ID is an error.
			if version >= 10 || code == kerr.TopicAuthorizationFailed.Code {
				rp.ErrorCode = code
			}
			if t != nil {
				findOffset(offsets, t.ID, index, &rp)
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		out.Topics = append(out.Topics, rt)
	}
	return out
}

// checkFetchingMember returns an error code if a request names a member of a consumer group that is
// unknown or has another epoch. Any node serves OffsetFetch, but only the coordinator can tell.
func (c *conn) checkFetchingMember(q *kmsg.OffsetFetchRequestGroup) int16 {
	if value(q.MemberID) == "" || q.MemberEpoch < 0 {
		return 0
	}
	if _, code := c.coordinateGroup(kernel.OpDescribe, q.Group); code == kerr.NotCoordinator.Code {
		return 0
	} else if code != 0 {
		return code
	}
	return int16(c.srv.groups.CheckFetch(c.groupKey(q.Group), *q.MemberID, q.MemberEpoch))
}

// findOffset sets rp to the committed offset of a partition, if there is one. offsets
// must be sorted.
func findOffset(
	offsets []consumergroup.Offset,
	topic kernel.TopicID,
	index int32,
	rp *kmsg.OffsetFetchResponseGroupTopicPartition,
) {
	at := func(o consumergroup.Offset, index int32) int { return compareOffsets(o, topic, index) }
	if i, ok := slices.BinarySearchFunc(offsets, index, at); ok {
		fillOffset(rp, &offsets[i])
	}
}

func compareOffsets(o consumergroup.Offset, topic kernel.TopicID, index int32) int {
	return cmp.Or(bytes.Compare(o.Topic[:], topic[:]), cmp.Compare(o.Partition, index))
}

func fillOffset(rp *kmsg.OffsetFetchResponseGroupTopicPartition, o *consumergroup.Offset) {
	rp.Partition = o.Partition
	rp.Offset = o.Offset
	rp.LeaderEpoch = o.LeaderEpoch
	rp.Metadata = &o.Metadata
}

// allOffsets returns a group's committed offsets for all topics that still exist.
func (c *conn) allOffsets(offsets []consumergroup.Offset) []kmsg.OffsetFetchResponseGroupTopic {
	topics := []kmsg.OffsetFetchResponseGroupTopic{}
	for i := range offsets {
		o := &offsets[i]
		if n := len(topics); n == 0 || topics[n-1].TopicID != o.Topic {
			if t, ok := c.client.topics.TopicByID(o.Topic); ok && !c.mayListTopic(t.Name) {
				continue // the client did not ask for this topic, so it is not a denial
			}
			t, code := c.topicByID(o.Topic)
			if code != 0 {
				continue
			}
			name, _ := visible(t)
			rt := kmsg.NewOffsetFetchResponseGroupTopic()
			rt.Topic, rt.TopicID = name, o.Topic
			topics = append(topics, rt)
		}

		rp := kmsg.NewOffsetFetchResponseGroupTopicPartition()
		fillOffset(&rp, o)
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, rp)
	}
	return topics
}
