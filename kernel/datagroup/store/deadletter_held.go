package store

import "slices"

// A dead letter that permissions leave without a target is held: it waits apart from the other
// pending dead letters, so that it does not delay them. Each tick retries one batch of a group's
// held dead letters, in rotation, which bounds the work however many there are.

// holdDeadLetter sets a dead letter aside until a later tick.
func (s *shard) holdDeadLetter(sh *shareGroup, g pendingDeadLetter) {
	g.held = true
	sh.heldDeadLetters = append(sh.heldDeadLetters, g)
	if !sh.holding {
		sh.holding = true
		s.holding = append(s.holding, sh)
	}
}

// retryHeldDeadLetters retries one batch of each group that holds dead letters.
func (s *shard) retryHeldDeadLetters() {
	s.holding = slices.DeleteFunc(s.holding, func(sh *shareGroup) bool {
		sh.holding = len(sh.heldDeadLetters) > 0
		if sh.holding {
			sh.retryHeldDeadLetters()
			s.queue(sh)
		}
		return !sh.holding
	})
}

// retryHeldDeadLetters moves the next batch of held dead letters behind the other pending ones.
func (sh *shareGroup) retryHeldDeadLetters() {
	n, bytes := 0, 0
	for n < min(len(sh.heldDeadLetters), deadLetterBatchLength) && bytes < deadLetterBatchBytes {
		bytes += int(sh.heldDeadLetters[n].stored)
		n++
	}
	sh.deadLetters = append(sh.deadLetters, sh.heldDeadLetters[:n]...)
	sh.heldDeadLetters = sh.heldDeadLetters[n:]
	if len(sh.heldDeadLetters) == 0 {
		sh.heldDeadLetters = nil
	}
}

// activeDeadLetters returns the number of pending dead letters that are not set aside.
func (sh *shareGroup) activeDeadLetters() int64 {
	return sh.waitingDead() - int64(len(sh.heldDeadLetters))
}
