package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// topic adds dispatch state to a replicated topic.
type topic struct {
	fsm.Topic
	shard *shard     // owns its windows
	state topicState // owned by the shard
}

// topicState is a shard's state for one topic.
type topicState struct {
	at     int // place in the shard's list
	parts  []*partition
	shares []*shareGroup
	active []*shareGroup // groups with consumers, which are notified of appends immediately
}

// partition adds dispatch state to a replicated partition.
type partition struct {
	fsm.Partition
	topic *topic

	// Owned by the shard.
	trim      trimState
	announced int64 // the end as of the last event
}

// topicOf returns the dispatch state of t, or nil for nil.
func topicOf(t *fsm.Topic) *topic {
	if t == nil {
		return nil
	}
	return t.Dispatch.(*topic)
}

// partitionOf returns the dispatch state of p, or nil for nil.
func partitionOf(p *fsm.Partition) *partition {
	if p == nil {
		return nil
	}
	return p.Dispatch.(*partition)
}

func (g *Group) topic(id kernel.TopicID) *topic { return topicOf(g.fsm.Topic(id)) }

func (g *Group) partition(id PartitionID) *partition { return partitionOf(g.fsm.Partition(id)) }

// Topic describes a topic; ok is false if the group does not have it.
func (g *Group) Topic(id kernel.TopicID) (_ TopicInfo, ok bool) { return g.fsm.TopicInfo(id) }

// TopicIDs lists the topics in no particular order.
func (g *Group) TopicIDs() []kernel.TopicID { return g.fsm.TopicIDs() }

// GroupByName describes the share group of a topic with the given kernel.GroupAddress.Group.
func (g *Group) GroupByName(topic kernel.TopicID, name string) (_ GroupInfo, ok bool) {
	return g.fsm.GroupByName(topic, name)
}

// GroupsOf lists the share groups of a topic.
func (g *Group) GroupsOf(topic kernel.TopicID) []GroupInfo { return g.fsm.GroupsOf(topic) }
