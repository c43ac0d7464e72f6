package mqtt

import "github.com/trivium-mq/trivium/kernel"

// The publishes of one read are a kernel.Burst. The reader ends it in conn.flush, which precedes each read and each wait
// of a publish, and before it handles a packet that may wait.
//
// A subscriber takes part in the bursts of its publishers. While its writer is idle, it only appends their messages to its
// buffer, and wakes the writer when the first of those bursts ends. An idle writer may therefore have output.

// deferredBytes is the size of the output from which the writer is woken although a burst goes on. A larger write would be
// no cheaper for each message.
const deferredBytes = 48 << 10

// unlockInBurst is unlock for a caller that has appended a message of a burst, which may be nil.
func (s *sender) unlockInBurst(b *kernel.Burst) {
	isSmall := len(s.buf) < min(deferredBytes, s.bufferBytes/2) && s.payloadBytes == 0
	if b == nil || !s.idle || !isSmall || s.memory.poll {
		s.unlock()
		return
	}

	// Each burst wakes the writer itself, so that no message waits for the burst of another publisher.
	if len(s.buf) > 0 && s.wokenBy != b {
		s.wokenBy = b
		b.Defer(s)
	}
	s.tidy()
	s.mu.Unlock()
}

// BurstEnded implements kernel.Deferrer.
func (s *sender) BurstEnded(b *kernel.Burst) {
	s.mu.Lock()
	defer s.unlock()
	if s.wokenBy == b {
		s.wokenBy = nil
	}
}
