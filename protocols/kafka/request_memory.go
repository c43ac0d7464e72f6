package kafka

import (
	"fmt"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// The buffers that a tenant's connections retain may hold 1/retainedShare of the memory that the tenant has left. Idle
// connections keep them, so they must not use up a quota.
const retainedShare = 4

// requestMemory reads the frame bodies of a connection, within its tenant's memory for large requests.
// It implements account.Sender.
type requestMemory struct {
	conn        *conn
	reservation *account.Reservation // nil until the first large request
	readAhead   *account.Buffer      // pays for retained; nil until the first charge
	retained    int                  // bytes of the connection's own buffer beyond firstChunk
	reading     atomic.Bool
	writing     atomic.Bool
}

// Read reads a part of a frame body. Any progress renews the deadline.
func (m *requestMemory) Read(b []byte) (int, error) {
	m.conn.deadline(stallTimeout)
	m.reading.Store(true)
	n, err := m.conn.net.Read(b)
	m.reading.Store(false)

	m.reservation.Received(n)
	return n, err
}

// retain reports whether the connection may keep a buffer of n bytes, and charges its tenant for it. The buffer only saves
// allocations. Without it, a request needs a reservation, so many connections together cannot exceed the tenant's memory.
func (m *requestMemory) retain(n int) bool {
	c := m.conn
	if n <= firstChunk || c.client == nil { // maxPreAuthFrame applies before the login
		return true
	}

	tenant := c.srv.cfg.Groups.Accounts.Of(c.client.Identity().Tenant)
	if m.readAhead == nil {
		m.readAhead = c.srv.requests.ReadAhead(tenant)
	}

	more := n - firstChunk - m.retained
	leavesRoom := m.readAhead.Used()+int64(more) <= tenant.Room(account.Buffers)/retainedShare
	if !leavesRoom || !m.readAhead.TryAdd(more) {
		return false
	}
	m.retained = n - firstChunk
	return true
}

// close ends the charge for the connection's own buffer. The reader must have ended.
func (m *requestMemory) close() { m.readAhead.Add(-m.retained) }

// allocate waits until a buffer of n bytes may be used for a request of size bytes.
func (m *requestMemory) allocate(size, n int) error {
	c := m.conn
	if m.reservation == nil {
		m.reservation = c.srv.requests.ReserveRequest(c.srv.cfg.Groups.Accounts.Of(c.client.Identity().Tenant), m)
	}

	for !m.reservation.Allocate(size, n) {
		select {
		case <-m.reservation.Ready():
		case <-c.drain.Done():
			return errStopping
		case <-c.ctx.Done():
			return fmt.Errorf("wait for request memory: %w", c.ctx.Err())
		}
	}
	return nil
}

// Awaited implements account.Sender. It also reports true while a response is being written, because a request waits
// while its client leaves earlier responses unread.
func (m *requestMemory) Awaited() bool { return m.reading.Load() || m.writing.Load() }

// Evict implements account.Sender.
func (m *requestMemory) Evict() {
	c := m.conn
	c.srv.clientLog.Warn().Err(account.ErrSlowHolder).Stringer("peer", c.net.RemoteAddr()).
		Msg("Kafka client is too slow; closing the connection")
	c.end(account.ErrSlowHolder)
}
