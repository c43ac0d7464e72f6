package kafka

import (
	"fmt"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// requestMemory reads the frame bodies of a connection, within its tenant's memory for large requests.
// It implements account.Sender.
type requestMemory struct {
	conn        *conn
	reservation *account.Reservation // nil until the first large request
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

// allocate waits until a buffer of n bytes may be used for a request of size bytes.
func (m *requestMemory) allocate(size, n int) error {
	c := m.conn
	if m.reservation == nil {
		m.reservation = c.srv.requests.Reserve(c.srv.cfg.Groups.Accounts.Of(c.client.Identity().Tenant), m)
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
