package pubsub

import (
	"bufio"
	"net"
	"sync"
)

// packetConn buffers the connection of an MQTT client, whose library reads and writes each packet in several pieces. The
// library holds the lock while it writes a packet, so Unlock sends the packet.
type packetConn struct {
	net.Conn
	in *bufio.Reader

	mu       sync.Mutex
	out      *bufio.Writer
	batching bool
}

func newPacketConn(socket net.Conn) *packetConn {
	const bufferBytes = 32 << 10
	return &packetConn{Conn: socket, in: bufio.NewReaderSize(socket, bufferBytes), out: bufio.NewWriterSize(socket, bufferBytes)}
}

func (c *packetConn) Read(p []byte) (int, error) { return c.in.Read(p) }

// Write needs the lock.
func (c *packetConn) Write(p []byte) (int, error) { return c.out.Write(p) }

func (c *packetConn) Lock() { c.mu.Lock() }

func (c *packetConn) Unlock() {
	defer c.mu.Unlock()
	if !c.batching {
		_ = c.out.Flush() // the reader notices a broken connection, and the next write returns this error
	}
}

// batch calls write, and sends the packets that it writes together. write must not wait for an answer of the broker.
func (c *packetConn) batch(write func()) error {
	c.mu.Lock()
	c.batching = true
	c.mu.Unlock()

	write()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.batching = false
	return c.out.Flush()
}
