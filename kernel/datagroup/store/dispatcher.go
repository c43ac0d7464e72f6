package store

import (
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
)

// maxEvents limits the event buffer kept between Apply calls. Startup creates events for
// every topic.
const maxEvents = 1 << 12

// dispatcher implements fsm.Dispatcher. It assigns topics to shards and routes the state
// machine's events to them.
type dispatcher struct {
	shards []*shard
	events [][]event // by shard, until Post
}

func newDispatcher(shards []*shard) *dispatcher {
	return &dispatcher{shards: shards, events: make([][]event, len(shards))}
}

// NewTopic chooses a topic's shard by its first partition.
func (d *dispatcher) NewTopic(first PartitionID) *fsm.Topic {
	t := &topic{shard: d.shards[uint64(first)%uint64(len(d.shards))]}
	t.Dispatch = t
	return &t.Topic
}

func (d *dispatcher) NewPartition(t *fsm.Topic, spec PartitionSpec) *fsm.Partition {
	p := &partition{topic: topicOf(t)}
	p.Dispatch, p.trim.retention = p, spec.Retention
	return &p.Partition
}

func (d *dispatcher) NewShareGroup(t *fsm.Topic, spec ShareGroupSpec) *fsm.ShareGroup {
	sg := &shareGroup{topic: topicOf(t), owner: spec.Owner}
	sg.Dispatch = sg
	sg.stat.seen.Store(-1)
	sg.setLimits(spec.Limits)
	return &sg.ShareGroup
}

func (d *dispatcher) Shards() int { return len(d.shards) }

func (d *dispatcher) Notify(e fsm.Event) {
	if e.Topic == nil {
		for i := range d.events {
			d.events[i] = append(d.events[i], event{Event: e})
		}
		return
	}

	if e.Kind == fsm.EventWindow { // unsettled records count as ready until the shard has the window
		stat := &shareGroupOf(e.Group).stat
		end, _ := e.Partition.Stable()
		stat.ready.Add(e.Window.Unsettled(end))
		stat.seen.Store(max(stat.seen.Load(), 0) + end)
	}
	i := topicOf(e.Topic).shard.index
	d.events[i] = append(d.events[i], event{Event: e})
}

func (d *dispatcher) Post() {
	for i, list := range d.events {
		d.shards[i].post(list)
		clear(list)
		d.events[i] = list[:0]
		if cap(list) > maxEvents {
			d.events[i] = nil
		}
	}
}

// event is an item in a shard's eventQueue: a function to run, or else a state machine event.
type event struct {
	fsm.Event
	call func()
}

// handle processes one event.
func (s *shard) handle(e *event) {
	if e.call != nil {
		e.call()
		return
	}

	t := topicOf(e.Topic)
	p := partitionOf(e.Partition)
	sg := shareGroupOf(e.Group)
	switch e.Kind {
	case fsm.EventExtended:
		s.extended(p, e.Offset)
	case fsm.EventSettled:
		if err := s.settled(sg, p, e.Data); err != nil {
			s.log.Error().Err(err).Uint64("share_group", uint64(sg.ID)).
				Msg("failed to decode a settlement in the log; messages may be redelivered")
		}
	case fsm.EventOutcomes:
		s.applyOutcomes(p, e.Outcomes, e.Offset)
	case fsm.EventTrimmed:
		p.stuck.gaps = e.Gaps
		s.trimmed(p, e.Offset)
	case fsm.EventGaps:
		s.applyGaps(p, e.Gaps, e.Offset)
	case fsm.EventPartition:
		s.addPartition(p)
	case fsm.EventGroup:
		s.addShare(sg)
	case fsm.EventWindow:
		s.addWindow(sg, &window{Window: e.Window, part: p})
	case fsm.EventOwner:
		sg.owner = e.Owner
		for _, w := range sg.windows {
			w.part.forgetExpired()
		}
		s.floorsMoved(t)
	case fsm.EventRetention:
		s.setRetention(p, e.Retention)
	case fsm.EventLimits:
		s.applyLimits(sg, e.Limits)
	case fsm.EventGroupDropped:
		s.dropShare(sg)
	case fsm.EventPartitionLeft:
		s.dropPartition(p)
	case fsm.EventTopicDropped:
		s.dropTopic(t)
	case fsm.EventBound, fsm.EventUnbound, fsm.EventForgotten:
		s.onQoS2Event(sg, e)
	case fsm.EventFlush:
		e.Job.AddWindows(s.index, s.durable())
	case fsm.EventMerge:
		e.Job.Reached()
	case fsm.EventClear:
		s.stepDown(errNotLeading)
	}
}

// durable copies the durable windows.
func (s *shard) durable() []snapshot.Window {
	var list snapshot.WindowList
	for _, t := range s.topics {
		for _, sg := range t.state.shares {
			for _, w := range sg.windows {
				list.Add(sg.ID, w.part.ID, w.Window)
			}
		}
	}
	return list.Windows
}
