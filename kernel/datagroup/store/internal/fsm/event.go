package fsm

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/sharegroup"
)

// Dispatcher is the Machine's only link to delivery. The Machine calls it from one
// goroutine at a time, with its locks held. It must not wait or call the Machine.
type Dispatcher interface {
	// NewTopic, NewPartition and NewShareGroup allocate replicated state, which the
	// Dispatcher may embed in its own. They set only the Dispatch field. first is the ID of
	// the topic's first partition, or 0.
	NewTopic(first PartitionID) *Topic
	NewPartition(t *Topic, spec PartitionSpec) *Partition
	NewShareGroup(t *Topic, spec ShareGroupSpec) *ShareGroup
	// Shards returns the number of shards. Each receives the events that have no Topic.
	Shards() int
	// Notify queues an event for the shard of its Topic.
	Notify(e Event)
	// Post passes the queued events to the shards.
	Post()
}

// EventKind is the type of an Event.
type EventKind uint8

// The kinds of events. The comments name the fields that are set, besides Topic.
const (
	EventExtended      EventKind = iota + 1 // Partition has grown; records with their own expiry lie below Offset
	EventSettled                            // Data settles records of Group on Partition
	EventTrimmed                            // Partition starts at Offset, and has Gaps
	EventPartition                          // Partition was created
	EventGroup                              // Group was created
	EventWindow                             // Group has a new Window on Partition
	EventOwner                              // Group is an Owner or not
	EventRetention                          // Partition has a new Retention
	EventLimits                             // Group has new Limits
	EventGroupDropped                       // Group was deleted
	EventTopicDropped                       // Topic was deleted, after its groups
	EventPartitionLeft                      // Partition belongs to another data group; its topic stays
	EventBound                              // Offset of Partition in Group is bound to Session under QoS2ID
	EventUnbound                            // Offset of Partition in Group is no longer bound
	EventForgotten                          // Session ended and has no bound records in Group
	EventOutcomes                           // Partition has new Outcomes; Offset must be subtracted from Topic.Unstable
	EventGaps                               // Partition has new Gaps, which are unchanged below Offset

	// These have no Topic.
	EventFlush // the shard must call Job.AddWindows
	EventMerge // the shard must call Job.Reached
	EventClear // a checkpoint replaces the state or a split divides it; the shard must stop serving
)

// Event reports a change of the replicated state. Events arrive in log order, so a shard's
// durable state is that of its last event.
type Event struct {
	Kind      EventKind
	Owner     bool
	Topic     *Topic
	Partition *Partition
	Group     *ShareGroup
	Offset    int64
	Data      []byte             // part of a log entry; read-only
	Window    *sharegroup.Window // owned by the receiver
	Retention kernel.Retention
	Limits    *LimitsChange
	Outcomes  *Outcomes
	Gaps      *Gaps
	Job       *snapshot.Job
	Session   string
	QoS2ID    kernel.QoS2ID
}

// emit queues an event about a topic.
func (m *Machine) emit(t *Topic, e Event) {
	e.Topic = t
	m.Dispatcher.Notify(e)
}
