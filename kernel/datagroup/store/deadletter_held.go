package store

// A dead letter is held if permissions allow none of its targets: it waits apart from the other pending dead letters, so
// that it does not delay them. Each tick retries one batch of a group's held dead letters, in rotation, which bounds the
// work however many there are.

// holdDeadLetter sets a dead letter aside until a later tick.
func (s *shard) holdDeadLetter(sg *shareGroup, g pendingDeadLetter) {
	g.held = true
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
