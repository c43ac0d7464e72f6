package remote

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// countedBuffer is the send buffer of a countedConn. A link of 128 kbit/s empties it within silenceLimit.
	countedBuffer = 128 << 10
	countedWrite  = 16 << 10
)

// countedConn counts the bytes that the socket has accepted, where the system does not tell how many the
// peer has. Its buffer and its writes are small, so that the two differ little.
type countedConn struct {
	net.Conn
	writing sync.Mutex // keeps the parts of a write together
	written atomic.Int64
}

// countWrites is meter without help from the system.
func countWrites(socket *net.TCPConn) (net.Conn, func() int64) {
	_ = socket.SetWriteBuffer(countedBuffer) // the next write reports a closed socket
	c := &countedConn{Conn: socket}
	return c, c.written.Load
}

// Write implements net.Conn.
func (c *countedConn) Write(b []byte) (total int, err error) {
	c.writing.Lock()
	defer c.writing.Unlock()

	for part := range slices.Chunk(b, countedWrite) {
		n, err := c.Conn.Write(part)
		total += n
		c.written.Add(int64(n))
		if err != nil {
			return total, err
		}
	}
	return total, nil
}
