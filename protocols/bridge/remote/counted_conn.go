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

// countedConn counts the bytes that the socket has accepted, as a substitute where the operating system does not report
// how many bytes the peer has acknowledged. The send buffer and the writes are kept small, so that the two counts
// differ little.
type countedConn struct {
	net.Conn
	writing sync.Mutex // keeps the parts of a write together
	written atomic.Int64
}

// countWrites wraps socket in a countedConn. It is the fallback of meter where TCP_INFO is unavailable.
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
