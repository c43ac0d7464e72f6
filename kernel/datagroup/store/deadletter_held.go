package store

import "github.com/trivium-mq/trivium/kernel"

// A dead letter is held if permissions allow none of its targets, or if it awaits a target that is full or missing: it
// waits apart from the other pending dead letters, so that it does not delay them. Each tick retries one batch of a
// group's held dead letters, in rotation, which bounds the work however many there are.

// holdReason says what a dead letter was last held for.
type holdReason uint8

const (
	notHeld holdReason = iota
	forPermission
	forTarget
	holdReasons
)

// maxAwaitingTarget limits the dead letters of a group that are held for a target without AtLeastOnce. It is below
// maxPendingDeadLetters, so that a target which nobody reads does not stop the group's deliveries.
const maxAwaitingTarget = maxPendingDeadLetters / 2

// setHold changes what a dead letter is held for.
func (sg *shareGroup) setHold(g *pendingDeadLetter, why holdReason) {
	if g.held == forTarget && why != forTarget {
		sg.stat.obstacles.awaited.Add(1)
	}
	if g.held != notHeld {
		sg.holds[g.held]--
	}
	if why != notHeld {
		sg.holds[why]++
	}
	g.held = why
}

// awaitTarget holds a dead letter for its target, or drops it if too many are held for that.
func (s *shard) awaitTarget(sg *shareGroup, g pendingDeadLetter) {
	if g.held == forTarget || sg.isAtLeastOnce(&g) || sg.holds[forTarget] < maxAwaitingTarget {
		s.holdDeadLetter(sg, g, forTarget)
		return
	}
	s.countDiscarded(sg, kernel.DiscardDeadLetter, 1)
	sg.archiveDead(&g)
}

// holdDeadLetter sets a dead letter aside until a later tick.
func (s *shard) holdDeadLetter(sg *shareGroup, g pendingDeadLetter, why holdReason) {
	sg.setHold(&g, why)
	sg.logDeath(&g)
	if w := sg.window(g.partition); w != nil {
		w.LetPass(g.offset)
	}
	sg.heldDeadLetters = append(sg.heldDeadLetters, g)
	s.atNextTick(sg, retryHeld)
}

// retryHeld retries one batch of a group's held dead letters. It repeats while there are any.
func (s *shard) retryHeld(sg *shareGroup) {
	if len(sg.heldDeadLetters) > 0 {
		s.atNextTick(sg, retryHeld)
		sg.retryHeldDeadLetters()
		s.queue(sg)
	}
}

// retryHeldDeadLetters moves the next batch of held dead letters behind the other pending ones.
func (sg *shareGroup) retryHeldDeadLetters() {
	n, bytes := 0, 0
	for n < min(len(sg.heldDeadLetters), deadLetterBatchLength) && bytes < deadLetterBatchBytes {
		bytes += int(sg.heldDeadLetters[n].stored)
		n++
	}
	sg.deadLetters = append(sg.deadLetters, sg.heldDeadLetters[:n]...)
	sg.heldDeadLetters = sg.heldDeadLetters[n:]
	if len(sg.heldDeadLetters) == 0 {
		sg.heldDeadLetters = nil
	}
}

// activeDeadLetters returns the number of pending dead letters that are not set aside.
func (sg *shareGroup) activeDeadLetters() int64 {
	return sg.waitingDead() - int64(len(sg.heldDeadLetters))
}
