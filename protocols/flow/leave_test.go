package flow

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestConsumersLeaveTogether(t *testing.T) {
	for name, shape := range map[string]func(int) Leaver{
		"idle":                   func(int) Leaver { return Leaver{} },
		"holders of many queues": func(i int) Leaver { return Leaver{Holds: true, Topic: strconv.Itoa(i)} },
	} {
		synctest.Test(t, func(t *testing.T) {
			var left atomic.Int64
			consumers := make([]Leaver, 500)
			for i := range consumers {
				consumers[i] = shape(i)
				consumers[i].Leave = func() {
					time.Sleep(time.Second)
					left.Add(1)
				}
			}

			start := time.Now()
			LeaveAll(consumers)

			if took := time.Since(start); left.Load() != 500 || took > 2*time.Second {
				t.Errorf("%s: got %d consumers gone after %v, want 500 after two round trips of 1s", name, left.Load(), took)
			}
		})
	}
}

func TestConnectionsThatEndTogetherShareOneLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const connections, each = 100, 200
		slots := make(leaveSlots, sharedLeaves)
		leaderReturns := make(chan struct{})
		var begun atomic.Int64
		waiting := Leaver{Leave: func() {
			begun.Add(1)
			<-leaderReturns
		}}

		var ending sync.WaitGroup
		for range connections {
			ending.Go(func() { slots.leaveAll(slices.Repeat([]Leaver{waiting}, each)) })
		}
		synctest.Wait()
		if got, want := begun.Load(), int64(sharedLeaves+connections); got != want {
			t.Errorf("consumers that leave at a time: got %d, want %d", got, want)
		}

		var left atomic.Int64
		quick := Leaver{Leave: func() { left.Add(1) }}
		ending.Go(func() { slots.leaveAll(slices.Repeat([]Leaver{quick}, each)) })
		synctest.Wait()
		if got := left.Load(); got != each {
			t.Errorf("consumers of another connection that have left while all slots are taken: got %d, want %d", got, each)
		}

		close(leaderReturns)
		ending.Wait()
		if got := begun.Load(); got != connections*each || len(slots) != 0 {
			t.Errorf("got %d consumers gone and %d slots taken, want %d and 0", got, len(slots), connections*each)
		}
	})
}

func TestOldestDeliveryIsRequeuedFirstAndIdleConsumersLeaveLast(t *testing.T) {
	var order []string
	consumer := func(name string, offsets ...int64) Leaver {
		l := Leaver{Topic: "jobs", Leave: func() { order = append(order, name) }}
		for _, offset := range offsets {
			l.Hold(offset)
		}
		return l
	}

	LeaveAll([]Leaver{consumer("idle"), consumer("third", 5), consumer("first", 9, 0), consumer("second", 3, 7)})

	if want := []string{"first", "second", "third", "idle"}; !slices.Equal(order, want) {
		t.Errorf("order: got %v, want %v", order, want)
	}
}

func TestAnyNumberOfHoldersOfOneQueueLeavesInOrder(t *testing.T) {
	const holders = 2000
	var order []int
	var consumers []Leaver
	for _, i := range rand.Perm(holders) {
		consumers = append(consumers, Leaver{Holds: true, Topic: "jobs", Oldest: int64(i), Leave: func() { order = append(order, i) }})
	}

	LeaveAll(consumers)

	if len(order) != holders || !slices.IsSorted(order) {
		t.Errorf("got %d consumers gone, in order: %t; want %d in order", len(order), slices.IsSorted(order), holders)
	}
}
