package mqtt

import "github.com/trivium-mq/trivium/protocols/listener"

// connSocket is a connection as the kernel.Socket of listings.
type connSocket conn

// Bytes implements kernel.Socket.
func (c *connSocket) Bytes() (received, sent uint64) { return listener.Traffic{Conn: c.net}.Bytes() }

// Backlog counts the messages of transient subscriptions, which only the connection has: those that wait in memory or on
// disk, and those that await their acknowledgement. unsentBytes is the size of the encoded messages that the socket has not
// taken. It is safe for concurrent use, and its cost is linear in the messages in memory.
func (c *connSocket) Backlog() (ready, unacked, unsentBytes int64) {
	s := &c.out
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, q := range []*queue{&s.win.queued, &s.win.queuedQoS0} {
		for i := q.head; i < len(q.items); i++ {
			if !q.items[i].subscriber.settles() {
				ready++
			}
		}
	}
	if s.spill != nil {
		for _, sub := range s.spill.subscribers {
			ready += sub.messages
		}
	}

	for _, slot := range s.win.slots {
		if slot.id != 0 && slot.subscriber != nil && !slot.subscriber.settles() {
			unacked++
		}
	}
	return ready, unacked, int64(max(s.backlog()-s.flushed-s.control, 0))
}
