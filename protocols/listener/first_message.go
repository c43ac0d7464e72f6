package listener

import (
	"bytes"
	"encoding/binary"
	"sync"

	"golang.org/x/sys/unix"
)

// A FirstMessage returns how many bytes a client must have sent before the server can act. head holds the bytes
// received so far, and is never empty. The function returns more than len(head) if it cannot tell yet, and at most
// len(head) for input that the server refuses at once. It must not retain head.
//
// Until that many bytes, or freeInput bytes, have arrived, the input stays in the socket. Meanwhile the connection
// needs no goroutine, and Unauthenticated does not have to admit it.
type FirstMessage func(head []byte) int

// tlsHello is the FirstMessage of TLS: the records that hold the ClientHello (RFC 8446, sections 4 and 5.1).
func tlsHello(head []byte) int {
	const handshake, recordHeader, messageHeader, maxRecord = 22, 5, 4, 1 << 14
	var header []byte // of the message, which may span records
	end, received := 0, 0
	for {
		record := head[end:]
		switch {
		case len(record) > 0 && record[0] != handshake:
			return 0
		case len(record) < recordHeader:
			return end + recordHeader
		}

		size := int(binary.BigEndian.Uint16(record[3:]))
		if size == 0 || size > maxRecord {
			return 0
		}
		end += recordHeader + size
		if end > len(head) {
			return end
		}

		received += size
		header = append(header, record[recordHeader:][:min(size, messageHeader-len(header))]...)
		if len(header) == messageHeader && received >= messageHeader+int(binary.BigEndian.Uint32(header)&0xffffff) {
			return end
		}
	}
}

// HTTPRequest is the FirstMessage of HTTP/1.1: the request line and the headers (RFC 9112, section 2.1).
func HTTPRequest(head []byte) int {
	line, _, hasLine := bytes.Cut(head, []byte("\n"))
	notHTTP := head[0] < 'A' || head[0] > 'Z' || (hasLine && !bytes.Contains(line, []byte(" HTTP/")))
	if notHTTP || bytes.Contains(head, []byte("\n\r\n")) || bytes.Contains(head, []byte("\n\n")) {
		return 0
	}
	return len(head) + 1
}

// firstMessage returns the FirstMessage of the lowest layer above the PROXY protocol, or nil.
func (o *Options) firstMessage() FirstMessage {
	switch {
	case o.TLS != nil:
		return tlsHello
	case o.WebSocket != nil:
		return HTTPRequest
	}
	return o.FirstMessage
}

var peekBuffers = sync.Pool{New: func() any { return new([freeInput]byte) }}

// missingInput returns how many bytes the socket holds, and how many it must hold for the first message to be complete.
// It does not wait. After an error or the end of the input it returns zeros, so that the caller goes on to a read,
// which reports the condition.
func (c *conn) missingInput(first FirstMessage) (has, wants int) {
	buffer := peekBuffers.Get().(*[freeInput]byte)
	defer peekBuffers.Put(buffer)
	ahead := copy(buffer[:], c.head)

	err := c.control(func(fd int) (err error) {
		has, _, err = unix.Recvfrom(fd, buffer[ahead:], unix.MSG_PEEK)
		return err
	})
	switch {
	case err == unix.EAGAIN && ahead == 0:
		return 0, 1
	case err == unix.EAGAIN:
		has = 0
	case err != nil || has == 0:
		return 0, 0
	}
	return has, min(first(buffer[:ahead+has]), freeInput) - ahead
}

// setLowWater makes the socket count as readable only when it holds n bytes, or its input has ended.
func (c *conn) setLowWater(n int) error {
	return c.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, n) })
}

// control calls fn with the socket's descriptor, which does not block.
func (c *conn) control(fn func(fd int) error) (err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { err = fn(int(fd)) }); closed != nil {
		return closed
	}
	return err
}
