package pubsub

import (
	"net"
	"sync"
)

// maxUnsentBytes is the size of the unsent data at which a coalescingConn makes its writer wait.
const maxUnsentBytes = 256 << 10

// coalescingConn writes in the background, so that the messages of a library that flushes each one share system calls. A
// failed write is reported by the later ones. Close drops what is unsent, so the protocol must end with a handshake.
type coalescingConn struct {
	net.Conn

	mu        sync.Mutex
	taken     *sync.Cond // signalled when unsent has been emptied, or err is set
	unsent    []byte
	spare     []byte // the previous buffer, for reuse
	isSending bool
	err       error
}

func newCoalescingConn(socket net.Conn) *coalescingConn {
	c := &coalescingConn{Conn: socket}
	c.taken = sync.NewCond(&c.mu)
	return c
}

// Write implements io.Writer.
func (c *coalescingConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for len(c.unsent) >= maxUnsentBytes && c.err == nil {
		c.taken.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}

	c.unsent = append(c.unsent, p...)
	if !c.isSending {
		c.isSending = true
		go c.send()
	}
	return len(p), nil
}

// send writes until nothing is unsent.
func (c *coalescingConn) send() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for len(c.unsent) > 0 && c.err == nil {
		data := c.unsent
		c.unsent = c.spare[:0]
		c.taken.Broadcast()

		c.mu.Unlock()
		_, err := c.Conn.Write(data)
		c.mu.Lock()

		c.spare = data
		c.err = err
	}
	c.isSending = false
	c.taken.Broadcast()
}
