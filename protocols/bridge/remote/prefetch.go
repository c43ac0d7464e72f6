package remote

import (
	"context"
	"net"
	"sync"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// prefetchBytes is the size of the buffered messages at which a source stops reading.
const prefetchBytes = 32 << 20

// prefetch holds the messages that a source has read ahead. Brokers limit only the number of messages, and the client
// libraries queue everything that they read, so the size is limited by not reading from the socket. It is safe for
// concurrent use by one goroutine that adds and one that receives.
type prefetch struct {
	messages chan prefetched
	stopOnce sync.Once
	stopped  chan struct{}

	mu      sync.Mutex
	bytes   int
	count   int           // including a message that waits for room in messages
	filled  chan struct{} // closed while the buffer is full
	drained chan struct{} // nil unless the buffer is full; closed when that ends
}

type prefetched struct {
	message *shovel.Message
	bytes   int
}

func newPrefetch(count int) *prefetch {
	return &prefetch{messages: make(chan prefetched, count), stopped: make(chan struct{}), filled: make(chan struct{})}
}

// add buffers a message. extra is the number of additional bytes that the client library keeps for the message. add
// blocks only if the broker exceeds the prefetch count. After stop it drops the message, which is not acknowledged.
func (p *prefetch) add(m *shovel.Message, extra int) {
	select {
	case <-p.stopped:
		return
	default:
	}

	entry := prefetched{m, extra}
	if m.View != nil {
		entry.bytes += m.View.Size
	}
	p.account(1, entry.bytes)
	select {
	case p.messages <- entry:
	case <-p.stopped:
	}
}

func (p *prefetch) account(count, bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count += count
	p.bytes += bytes
	switch full := p.bytes >= prefetchBytes || p.count > cap(p.messages); {
	case full && p.drained == nil:
		close(p.filled)
		p.drained = make(chan struct{})
	case !full && p.drained != nil:
		close(p.drained)
		p.drained = nil
		p.filled = make(chan struct{})
	}
}

// full returns a channel that is closed once the buffer is full. The broker's answers then wait
// behind its messages.
func (p *prefetch) full() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.filled
}

// stop makes add drop messages, and unblocks the reads that wait for room in the buffer.
func (p *prefetch) stop() { p.stopOnce.Do(func() { close(p.stopped) }) }

// receive implements shovel.Source.Receive. lost is closed with the connection, and reason then says why.
func (p *prefetch) receive(ctx context.Context, lost <-chan struct{}, reason func() error) ([]*shovel.Message, error) {
	var first prefetched
	select {
	case first = <-p.messages:
	case <-lost:
		return nil, reason()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	select {
	case <-lost: // the broker delivers the buffered messages again
		return nil, reason()
	default:
	}

	batch := []*shovel.Message{first.message}
	bytes := first.bytes
	for len(p.messages) > 0 && len(batch) < shovel.MaxBatch && bytes < shovel.MaxBatchBytes {
		next := <-p.messages
		batch = append(batch, next.message)
		bytes += next.bytes
	}
	p.account(-len(batch), -bytes)
	return batch, nil
}

// limit returns a connection whose reads wait while the buffer is full, and whose Close stops the
// buffer. A nil prefetch returns socket.
func (p *prefetch) limit(socket net.Conn) net.Conn {
	if p == nil {
		return socket
	}
	return &limitedConn{Conn: socket, buffer: p}
}

type limitedConn struct {
	net.Conn
	buffer *prefetch
}

func (c *limitedConn) Read(b []byte) (int, error) {
	c.buffer.mu.Lock()
	drained := c.buffer.drained
	c.buffer.mu.Unlock()

	if drained != nil {
		select {
		case <-drained:
		case <-c.buffer.stopped:
		}
	}
	return c.Conn.Read(b)
}

func (c *limitedConn) Close() error {
	c.buffer.stop()
	return c.Conn.Close()
}
