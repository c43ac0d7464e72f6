package listener

import (
	"errors"
	"net"
	"os"
	"time"
)

// HasRecords reports whether WriteBuffers ends a TLS record of nc with each buffer.
func HasRecords(nc net.Conn) bool {
	_, ok := nc.(*tlsConn)
	return ok
}

// WriteBuffers sends bufs with few system calls. It modifies the slice, but not the bytes. nc is
// unusable after an error.
func WriteBuffers(nc net.Conn, bufs net.Buffers) error {
	if c, ok := nc.(*tlsConn); ok {
		return c.writeRecords(bufs)
	}
	_, err := bufs.WriteTo(nc)
	return err
}

// TryWrite sends a few bytes if that needs no wait, and returns how many the caller need not write again. It
// returns 0 for a WebSocket connection and one that is not from a Listener. The next Write reports any error.
// It must not run concurrently with another write to nc.
func TryWrite(nc net.Conn, b []byte) int {
	switch c := nc.(type) {
	case *conn:
		return c.tryWrite(b)
	case *tlsConn:
		return c.tryWrite(b)
	}
	return 0
}

// WriteWhileMoving sends bufs, and fails only if the client reads nothing for the timeout. It modifies
// the slice, but not the bytes. nc must not be a WebSocket connection, which cannot resume a write.
func WriteWhileMoving(nc net.Conn, bufs net.Buffers, timeout time.Duration) error {
	var lastSent uint64
	for {
		if err := nc.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
			return err
		}

		n, err := consume(nc, &bufs)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}

		_, sent := Traffic{nc}.Bytes()
		if n == 0 && sent == lastSent {
			return err
		}
		lastSent = sent
		if len(bufs) == 0 {
			bufs = net.Buffers{nil} // sends what TLS has buffered
		}
	}
}

// consume writes bufs to nc and removes the written bytes from bufs, like bufs.WriteTo. A single buffer is passed to
// Write, because the race detector knows that a write precedes the read of its bytes, and does not know that of writev.
func consume(nc net.Conn, bufs *net.Buffers) (int64, error) {
	if len(*bufs) != 1 {
		return bufs.WriteTo(nc)
	}

	n, err := nc.Write((*bufs)[0])
	(*bufs)[0] = (*bufs)[0][n:]
	return int64(n), err
}
