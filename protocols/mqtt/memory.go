package mqtt

import (
	"math/rand/v2"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

const (
	// promptTime is the longest that a write may take for the client to count as a prompt
	// reader.
	promptTime = time.Second
	// pollTime is roughly how often a connection retries a reservation in the shared
	// output budget.
	pollTime = 250 * time.Millisecond
)

// reservations tracks a connection's reservations in the shared output budget
// (Limits.OutTotal) and the work that is waiting for that budget. sender.mu guards it.
type reservations struct {
	reserved int  // bytes reserved but not yet in the backlog
	size     int  // largest transient message waiting for buffer space
	prompt   bool // the client has read all large writes promptly

	poll        bool          // work is waiting, so the writer must poll the budget
	seen        bool          // the writer has seen poll
	subscribers []*subscriber // consumers whose credit was revoked for lack of memory
	large       int           // largest reservation that failed for a consumer
	live        int           // size of the failed reservation for a transient message
	resend      int           // size of the failed reservation for a redelivery
}

// chargeTo moves the connection's buffers to the budgets of its tenant.
func (c *conn) chargeTo(a *account.Account) {
	c.reader.Memory = (*input)(c)

	s := &c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total.Add(-s.counted)
	s.total = c.server.queued.Of(a)
	s.total.Add(s.counted)
	s.tenantAccount = a
}

// overdraft returns by how many bytes the shared budget may already be exceeded when n bytes are reserved. Only a
// client that reads promptly and has no backlog gets an overdraft. Stalled clients can therefore neither block such a
// client nor exceed the budget themselves. The caller holds mu.
func (s *sender) overdraft(n int) int {
	if s.memory.prompt && s.backlog() == 0 {
		return max(s.total.Limit()/4, n)
	}
	return 0
}

// canReserve reports whether n bytes could be reserved now.
func (s *sender) canReserve(n int) bool {
	return n < largeFrame || s.total.CanReserve(n, s.overdraft(n))
}

// reserveBytes reserves n bytes that the caller appends before releasing mu. Small sizes
// need no reservation.
func (s *sender) reserveBytes(n int) bool {
	if n < largeFrame {
		return true
	}
	if !s.total.Reserve(n, s.overdraft(n)) {
		return false
	}
	s.counted += n
	return true
}

// startPolling makes the writer poll the shared budget. The caller holds mu and must
// release it with unlock.
func (s *sender) startPolling() {
	s.memory.poll = true
	s.watch.Want(s.total)
}

// Admit implements kernel.FlowController. It reserves memory for a large batch before it
// is encoded. If the shared budget is exhausted, the batch stays in the log.
func (sub *subscriber) Admit(records, bytes int) bool {
	s := &sub.conn.out
	s.mu.Lock()
	defer s.unlock()

	if s.closed || sub.gone || sub.consumer == nil { // Deliver returns the batch
		return true
	}
	if s.admit(records, bytes) {
		sub.reserved = bytes
		return true
	}

	n := max(sub.credit, records)
	sub.credit -= n
	if sub.usesWindow() {
		s.win.credit -= n
	}

	sub.consumer.Credit(-n)
	if !sub.throttled {
		sub.throttled = true
		s.memory.subscribers = append(s.memory.subscribers, sub)
	}
	return false
}

// admit reserves memory for a batch and reports whether it could. If not, the writer starts to poll the budget. The
// caller holds mu.
func (s *sender) admit(records, bytes int) bool {
	if s.reserveBytes(bytes) {
		s.memory.reserved += bytes
		return true
	}
	s.win.sizeHint = max(s.win.sizeHint, bytes/records)
	s.memory.large = max(s.memory.large, bytes)
	s.startPolling()
	return false
}

// unthrottle makes throttled consumers eligible for credit if memory is available. The
// caller holds mu.
func (s *sender) unthrottle() {
	w := &s.memory
	if w.large == 0 {
		return
	}
	if !s.canReserve(w.large) {
		s.startPolling()
		return
	}

	for _, sub := range w.subscribers {
		sub.throttled = false
		s.win.requestCredit(sub)
	}

	if s.inbox != nil {
		s.inbox.throttled = false
	}
	clear(w.subscribers)
	w.subscribers, w.large = w.subscribers[:0], 0
}

// canResend reports whether a redelivery may be read from the log. After a failed
// reservation, reading waits until memory is available. The caller holds mu.
func (s *sender) canResend() bool {
	if !s.canReserve(s.memory.resend) {
		s.startPolling()
		return false
	}
	s.memory.resend = 0
	return true
}

// recordWrite records how long the client took to read n bytes. The caller holds mu.
func (s *sender) recordWrite(n int, took time.Duration) {
	prompt := n < tightBytes || took < promptTime
	s.memory.prompt = prompt && (s.memory.prompt || n >= tightBytes)
}

// polls reports whether the writer must poll the shared budget.
func (s *sender) polls() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memory.seen = s.memory.poll
	return s.memory.poll
}

// awaitOutput blocks until the writer has output, polling the shared budget if needed. It
// returns false if the writer has stopped because the connection is idle.
func (c *conn) awaitOutput(timer *lazyTimer) bool {
	s := &c.out
	if !s.writes.busy() && s.stopWriter() {
		return false
	}

	for {
		wait, poll := idleAfter, s.polls()
		if poll {
			wait = pollTime + rand.N(pollTime) // jitter spreads the connections' retries
		}
		select {
		case <-s.wake:
			return true
		case <-timer.after(wait):
		}

		if poll {
			c.retry()
		} else if s.stopWriter() {
			return false
		}
	}
}

// retry resumes the work that was waiting for memory.
func (c *conn) retry() {
	s := &c.out
	s.mu.Lock()
	s.memory.poll, s.memory.seen = false, false
	if s.space != nil && s.memory.live > 0 && !s.canReserve(s.memory.live) {
		s.startPolling()
	}
	s.wakePublishersLocked()
	s.unlock()
	c.replenish()
}

// admitPage reserves memory for a large retained message before it is read.
func (s *sender) admitPage(st *retainedStream, bytes int) bool {
	s.mu.Lock()
	defer s.unlock()
	if s.closed || !s.reserveBytes(bytes) {
		s.startPolling()
		return false
	}
	s.memory.reserved += bytes
	st.reserved += bytes
	return true
}

// releasePage releases the reservation of a page. The caller holds mu.
func (s *sender) releasePage(st *retainedStream) {
	s.memory.reserved -= st.reserved
	st.reserved = 0
}

var _ kernel.FlowController = (*subscriber)(nil)

// noteSource gives a prompt reader more credit while its batches come from another node and the budget is ample. The
// caller holds mu.
func (s *sender) noteSource(batch []kernel.Delivery) {
	isRemote := len(batch) > 0 && batch[0].Remote
	s.win.isWide = isRemote && s.memory.prompt && s.total.IsAmple()
}
