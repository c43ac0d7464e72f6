package placement

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// pendingDeadLetter is a record that is archived once its dead-letter copy is stored.
type pendingDeadLetter struct {
	offset    int64
	partition int32
	reason    sharegroup.Reason
	retry     bool             // an attempt has failed
	reached   []kernel.TopicID // topics that have the copy
	size      int64            // payload bytes, if the group limits them
}

// enqueueDeadLetter adds a record that awaits dead-lettering.
func (sh *shareGroup) enqueueDeadLetter(g pendingDeadLetter) {
	sh.accountBytes(&g)
	sh.deadLetters = append(sh.deadLetters, g)
}

// accountBytes adds a pending dead letter's size, if the group limits bytes.
func (sh *shareGroup) accountBytes(g *pendingDeadLetter) {
	g.size = 0
	if w := sh.window(g.partition); w != nil && sh.limits.AtLeastOnce && sh.limits.MaxBytes >= 0 {
		g.size = w.measured(max(g.offset+1, w.known)).size(g.offset, g.offset)
	}
	sh.deadLetterBytes += g.size
}

// recountBytes recomputes the sizes after a limit change.
func (sh *shareGroup) recountBytes() {
	sh.deadLetterBytes = 0
	for i := range sh.deadLetters {
		sh.accountBytes(&sh.deadLetters[i])
	}
	if sh.deadLetterBatch != nil {
		for i := range sh.deadLetterBatch.pending {
			sh.accountBytes(&sh.deadLetterBatch.pending[i])
		}
	}
}

// waitingDead is how many dead records wait for their dead letters.
func (sh *shareGroup) waitingDead() int64 {
	n := int64(len(sh.deadLetters))
	if sh.deadLetterBatch != nil {
		n += int64(len(sh.deadLetterBatch.pending))
	}
	return n
}

// deadLetterCapacity returns how many more dead letters may be pending. At zero,
// delivery pauses, because a consumer could reject more.
func (sh *shareGroup) deadLetterCapacity() int64 {
	if !sh.policy.DeadLetter {
		return math.MaxInt64
	}
	return max(0, maxGraves-sh.waitingDead())
}

// FlushDeadLetters waits for a group's pending dead letters before its deletion,
// dropping those that no queue accepts. It returns the number still pending when ctx
// ends, which is 0 for a missing group or on a follower.
func (g *Group) FlushDeadLetters(ctx context.Context, id GroupID) (left int64) {
	sh := g.fsm.share(id)
	if sh == nil {
		return 0
	}
	s := sh.topic.shard
	over := make(chan struct{})
	if !s.call(func() { s.beginFinalDeadLetters(sh, over) }) {
		return 0
	}
	if s.manual {
		for s.step() {
		}
	}
	select {
	case <-over:
		return 0
	case <-ctx.Done():
	}
	s.call(func() {
		left = sh.waitingDead()
		s.endFinalDeadLetters(sh, over)
	})
	return left
}

// beginFinalDeadLetters starts the last attempts and closes over when they finish.
func (s *shard) beginFinalDeadLetters(sh *shareGroup, over chan struct{}) {
	if sh.gone || sh.group == nil || s.finished {
		close(over)
		return
	}
	sh.deadLetterWaiters = append(sh.deadLetterWaiters, over)
	sh.postponed = false // do not wait for the next tick
	s.touch(sh)
}

// endFinalDeadLetters removes a FlushDeadLetters waiter.
func (s *shard) endFinalDeadLetters(sh *shareGroup, over chan struct{}) {
	for i, c := range sh.deadLetterWaiters {
		if c == over {
			sh.deadLetterWaiters = append(sh.deadLetterWaiters[:i:i], sh.deadLetterWaiters[i+1:]...)
			return
		}
	}
}

// notifyDeadLettersDone wakes FlushDeadLetters if nothing is pending.
func (sh *shareGroup) notifyDeadLettersDone() {
	if len(sh.deadLetterWaiters) == 0 || sh.group != nil && sh.waitingDead() > 0 {
		return
	}
	for _, c := range sh.deadLetterWaiters {
		close(c)
	}
	sh.deadLetterWaiters = nil
}
