package flow

import (
	"cmp"
	"slices"
	"sync"
)

// sharedLeaves is how many consumers may leave their share groups concurrently on a node, in addition to one for each
// connection. Each needs a goroutine, whose memory is charged to no tenant. The limit is for the whole node because many
// clients may disconnect at once.
const sharedLeaves = 512

// leaveSlots is a counting semaphore for consumers that are leaving. A send acquires a slot, and a receive releases it.
type leaveSlots chan struct{}

// nodeLeaveSlots is shared by all connections of all protocols, because the memory limit applies to the whole process.
var nodeLeaveSlots = make(leaveSlots, sharedLeaves)

// Leaver is a consumer that has been stopped, and is about to leave its share group.
type Leaver struct {
	// Leave requeues the consumer's unsettled deliveries. It may block, and runs concurrently with that of other consumers.
	Leave func()
	// Holds says that the consumer has unsettled deliveries. They are from Topic, and Oldest is their lowest offset.
	Holds  bool
	Topic  string
	Oldest int64
}

// Hold records an unsettled delivery.
func (l *Leaver) Hold(offset int64) {
	if !l.Holds || offset < l.Oldest {
		l.Oldest = offset
	}
	l.Holds = true
}

// LeaveAll makes the consumers of a channel, session or connection leave, and waits for them. The caller has stopped all
// of them, so that none gets what another requeues, and does not hold the lock of the Outbox.
//
// Each consumer waits for its queue's leader, and often for the deletion of its queue, so they leave concurrently. Those
// with unsettled deliveries go first. Those of one topic leave one after another, beginning with the oldest delivery, so that
// the messages are redelivered in order.
func LeaveAll(consumers []Leaver) { nodeLeaveSlots.leaveAll(consumers) }

// leaveAll implements LeaveAll, and limits its concurrency with the semaphore s.
func (s leaveSlots) leaveAll(consumers []Leaver) {
	var holding, idle [][]Leaver
	byTopic := map[string][]Leaver{}
	for i, c := range consumers {
		if c.Holds {
			byTopic[c.Topic] = append(byTopic[c.Topic], c)
		} else {
			idle = append(idle, consumers[i:i+1])
		}
	}

	for _, holders := range byTopic {
		slices.SortFunc(holders, func(a, b Leaver) int { return cmp.Compare(a.Oldest, b.Oldest) })
		holding = append(holding, holders)
	}

	s.leaveConcurrently(holding)
	s.leaveConcurrently(idle)
}

// leaveConcurrently makes the consumers of each sequence leave in order, and runs the sequences concurrently.
// Each sequence needs a slot. Each call has one private slot in addition to s, so it makes progress even if other
// connections hold all of s while they wait for a leader.
func (s leaveSlots) leaveConcurrently(sequences [][]Leaver) {
	own := make(leaveSlots, 1)
	var leaving sync.WaitGroup
	for _, sequence := range sequences {
		taken := own
		select {
		case own <- struct{}{}:
		case s <- struct{}{}:
			taken = s
		}

		leaving.Go(func() {
			for _, c := range sequence {
				c.Leave()
			}
			<-taken
		})
	}
	leaving.Wait()
}
