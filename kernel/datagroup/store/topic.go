package store

import (
	"sync/atomic"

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
	topic  *topic
	oldest atomic.Pointer[stampedOffset] // the last result of oldestTime
	young  *stampedOffset                // the last search of firstYoung; owned by the compactor

	rewrite rewriteState                // owned by the rewriter
	kept    atomic.Pointer[KeptHistory] // as of the rewriter's last round; usually nil

	// Owned by the shard.
	trim     trimState
	stuck    stuckState
	outcomes *fsm.Outcomes // of the last fsm.EventOutcomes; see seenOutcomes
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

func (rep *Replica) topic(id kernel.TopicID) *topic { return topicOf(rep.fsm.Topic(id)) }

func (rep *Replica) partition(id PartitionID) *partition { return partitionOf(rep.fsm.Partition(id)) }

// Topic describes a topic; ok is false if the group does not have it.
func (rep *Replica) Topic(id kernel.TopicID) (_ TopicInfo, ok bool) { return rep.fsm.TopicInfo(id) }

// TopicIDs lists the topics in no particular order.
func (rep *Replica) TopicIDs() []kernel.TopicID { return rep.fsm.TopicIDs() }

// ShareGroupByName describes the share group of a topic with the given kernel.ShareGroupAddress.Group.
func (rep *Replica) ShareGroupByName(topic kernel.TopicID, name string) (_ ShareGroupInfo, ok bool) {
	return rep.fsm.ShareGroupByName(topic, name)
}

// ShareGroupsOf lists the share groups of a topic.
func (rep *Replica) ShareGroupsOf(topic kernel.TopicID) []ShareGroupInfo {
	return rep.fsm.ShareGroupsOf(topic)
}
