package kafka

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A response can be far larger than its request, and a client may send requests without ever reading. Every reply is
// therefore charged to its tenant until it has been written: an encoded response by its size, and any other by an
// estimate of what its request keeps. Two limits apply.
//
//   - A connection is not read while its replies hold maxUnsent. It depends only on its own client to go on.
//   - The large replies of a tenant share a buffer. While that is over its limit, no further one is made. A request
//     that only reads is answered first, and its response is dropped and made again later if it proves to be large. A
//     request that writes cannot be repeated, so it waits beforehand if it is large itself.
//
// These invariants hold:
//
//   - A response of any size fits, because each limit is checked before the response is added.
//   - The small response to a request that is small or only reads never waits for another connection.
//   - A request that waits for the buffer holds none of the memory for decoding.
//   - The buffer drains. A client that keeps others waiting and does not read is evicted; see account.Watch.
const (
	// maxUnsent is the limit of one connection, in bytes.
	maxUnsent = 4 << 20
	// smallResponse is the largest size, in bytes, that is not charged to the tenant's buffer for large replies.
	smallResponse = 128 << 10
	// roomPoll is the mean interval at which a waiting connection looks at that buffer. The buffer's limit follows the
	// node's free memory, so no event tells when there is room.
	roomPoll = 20 * time.Millisecond
)

// responseMemory is the memory of one connection's replies. The reader and the writer may use it concurrently. It
// implements account.Receiver.
type responseMemory struct {
	conn     *conn
	tenant   atomic.Pointer[tenantMemory] // nil before the login, when all responses are small
	unsent   atomic.Int64                 // bytes of all replies
	inBuffer atomic.Int64                 // bytes of the large ones
	released chan struct{}                // has a value after unsent has fallen
	watch    account.Watch
}

// tenantMemory is where the replies of a tenant are charged.
type tenantMemory struct {
	account *account.Account
	large   *account.Buffer
}

func (m *responseMemory) init(c *conn) {
	m.conn = c
	m.released = make(chan struct{}, 1)
	m.watch.Client = m
}

// chargeTo makes a tenant pay for the connection's further replies.
func (m *responseMemory) chargeTo(tenant string) {
	srv := m.conn.srv
	a := srv.cfg.Groups.Accounts.Of(tenant)
	m.tenant.Store(&tenantMemory{account: a, large: srv.responses.Of(a)})
}

// hold charges n bytes for r regardless of the limits. It may be called once for a reply, before r is complete.
func (m *responseMemory) hold(r *reply, n int) {
	if t := m.tenant.Load(); t != nil {
		r.held = n
		m.add(t, n, n > smallResponse)
	}
}

// tryHold is hold, but charges nothing and returns false if n is large and the tenant's buffer is over its limit.
func (m *responseMemory) tryHold(r *reply, n int) bool {
	if n > smallResponse && m.isFull() {
		return false
	}
	m.hold(r, n)
	return true
}

// release ends the charge for r.
func (m *responseMemory) release(r *reply) {
	if r.held == 0 {
		return
	}

	m.add(m.tenant.Load(), -r.held, r.held > smallResponse)
	r.held = 0
	wakeup.Signal(m.released)
}

func (m *responseMemory) add(t *tenantMemory, n int, isLarge bool) {
	m.unsent.Add(int64(n))
	if isLarge {
		m.inBuffer.Add(int64(n))
		t.large.Add(n)
	} else {
		t.account.Add(account.Buffers, int64(n))
	}
}

// close ends the charges for the replies that were not written. The reader and the writer must have ended.
func (m *responseMemory) close() {
	if t := m.tenant.Load(); t != nil {
		m.add(t, -int(m.inBuffer.Load()), true)
		m.add(t, -int(m.unsent.Load()), false)
	}
}

// isFull reports whether the tenant's buffer for large replies is over its limit.
func (m *responseMemory) isFull() bool {
	t := m.tenant.Load()
	return t != nil && t.large.Over()
}

// awaitClient waits until the connection is below its own limit.
func (m *responseMemory) awaitClient() error {
	c := m.conn
	for m.unsent.Load() >= maxUnsent {
		select {
		case <-m.released:
		case <-c.drain.Done():
			return errStopping
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}
	}
	return nil
}

// awaitRoom waits for a moment, and then until the tenant's buffer is within its limit or mayExceed returns true.
// mayExceed may be nil. The moments differ, so that the connections that wait do not all make their responses at once.
func (m *responseMemory) awaitRoom(mayExceed func() bool) error {
	c := m.conn
	for {
		m.watch.Want(m.tenant.Load().large)
		select {
		case <-time.After(rand.N(2 * roomPoll)):
		case <-c.drain.Done():
			return errStopping
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}

		if !m.isFull() || (mayExceed != nil && mayExceed()) {
			return nil
		}
	}
}

// holdsLarge reports whether the connection has a reply in the tenant's buffer.
func (m *responseMemory) holdsLarge() bool { return m.inBuffer.Load() > 0 }

// write sends bufs and watches the client's progress. Meanwhile it charges uncharged bytes, for which no reply pays,
// unless records is the charge of a fetch that does.
func (m *responseMemory) write(bufs net.Buffers, uncharged int, records *account.Charge) error {
	if t := m.tenant.Load(); t != nil && records == nil {
		t.account.Add(account.Buffers, int64(uncharged))
		defer t.account.Add(account.Buffers, -int64(uncharged))
	}

	m.watch.BeginCharged(records)
	defer m.watch.End()
	return listener.WriteWhileMoving(m.conn.net, bufs, writeTimeout)
}

// Holds implements account.Receiver.
func (m *responseMemory) Holds() *account.Buffer {
	if !m.holdsLarge() {
		return nil
	}
	return m.tenant.Load().large
}

// Moved implements account.Receiver.
func (m *responseMemory) Moved() int64 { return listener.Traffic{Conn: m.conn.net}.Total() }

// EvictReader implements account.Receiver.
func (m *responseMemory) EvictReader(error) { m.conn.memory.Evict() }
