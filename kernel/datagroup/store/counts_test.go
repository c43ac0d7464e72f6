package store

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/rules/messagestate"
)

// inEveryState returns a queue with 3 ready records, 1 held, 2 delayed, and 4 behind a transaction that has 1. Each record
// has 8 bytes, except perhaps that of the transaction.
func inEveryState(t *testing.T, g *Replica) (PartitionID, ShareGroupID) {
	part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) {
		l.MaxLength, l.MaxBytes = 100, 1000
		l.Retry = kernel.DelayedRetry{Failed: true, Min: time.Hour, Max: time.Hour}
	}))
	publish(t, g, g.Targets(part), 0, 6)
	c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	take(t, c, 3)
	c.Settle(kernel.Fail, 0, 0, 1)
	newTransactor(t, g, part, 1).send(90)
	publish(t, g, g.Targets(part), 6, 10)
	g.Count(id) // waits for the shard
	return part, id
}

func TestCountsAndRoomCoverEveryState(t *testing.T) {
	g := volatileGroup(t, Limits{})
	_, id := inEveryState(t, g)

	room, err := g.Room(id)
	must(t, err)

	if got, want := g.Counts(id), (messagestate.Counts{Ready: 3, Held: 1, Delayed: 2, BehindTransaction: 4}); got != want {
		t.Errorf("counts: got %+v, want %+v", got, want)
	}
	if room.Records != 10 || room.Bytes != 80 || !room.HasConsumers {
		t.Errorf("room: got %+v, want 10 records of 80 bytes, and consumers", room)
	}
}

func TestLimitOfAPurgeCoversWhatItTakes(t *testing.T) {
	g := volatileGroup(t, Limits{})
	part, id := inEveryState(t, g)
	below := map[PartitionID]int64{part: 5} // the delayed records, and two ready ones

	refused, refusal := g.PurgeBelow(soon(t), id, below, 3)
	purged, err := g.PurgeBelow(soon(t), id, below, 4)

	if refused != 0 || refusal != error(ErrOverLimit) || purged != 4 || err != nil {
		t.Errorf("got %d, %v with a limit of 3, and %d, %v with 4; want a refusal, and 4", refused, refusal, purged, err)
	}
}

func TestLimitOfAMarkCoversEveryState(t *testing.T) {
	g := volatileGroup(t, Limits{})
	_, id := inEveryState(t, g)

	for _, tooLow := range []CountLimit{{Total: 9, Waiting: -1}, {Total: -1, Waiting: 8}} {
		_, err := g.MarkIfAtMost(soon(t), id, MarkDeleted, tooLow)
		code(t, err, kernel.CodePrecondition)
	}
	counts, err := g.MarkIfAtMost(soon(t), id, MarkDeleted, CountLimit{Total: 10, Waiting: 9})

	if err != nil || counts.Total() != 10 {
		t.Errorf("got %+v, %v; want 10 messages", counts, err)
	}
}

func TestMarkAllowsOnlySoMuchGrowth(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, id := queue(t, g, 1, 2, kernel.RetainDay)
	ends := []fsm.PartitionEnd{{Partition: parts[0]}, {Partition: parts[1]}}
	publish(t, g, g.Targets(parts[0]), 0, 2)
	publish(t, g, g.Targets(parts[1]), 0, 1)

	_, refusal := g.do(soon(t), fsm.MarkCommand(id, MarkDeleted, ends, 2))
	res, err := g.do(soon(t), fsm.MarkCommand(id, MarkDeleted, ends, 3))

	code(t, refusal, kernel.CodePrecondition)
	if err != nil || res.Growth != 3 {
		t.Errorf("got a growth of %d, %v; want 3", res.Growth, err)
	}
}

func TestPublishToAClosedQueueIsUnmatched(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		closed, id := queue(t, g, 1, 1, kernel.RetainDay)
		open, _ := queue(t, g, 2, 1, kernel.RetainDay)
		isUnmatched := func(targets ...PartitionID) bool { return publish(t, g, g.Targets(targets...), 0, 1)[0].Unmatched }
		before := isUnmatched(closed[0])

		must(t, g.Mark(soon(t), id, MarkDeleted))

		if alone, withOpen := isUnmatched(closed[0]), isUnmatched(closed[0], open[0]); before || !alone || withOpen {
			t.Errorf("unmatched: got %t before the mark, %t after it, and %t with another target; want false, true, false",
				before, alone, withOpen)
		}
	})
}

func TestTopicIsOpenAgainOnceItsClosedQueueIsGone(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		must(t, g.Mark(soon(t), id, MarkDeleted))

		must(t, g.DropGroup(soon(t), id, 9))

		if got := publish(t, g, g.Targets(parts[0]), 0, 1)[0]; got != (kernel.Result{}) {
			t.Errorf("got the result %+v, want offset 0", got)
		}
	})
}
