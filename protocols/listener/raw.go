package listener

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// An ordinary system call tells the Go runtime that it may block. The first one after a pause wakes the
// runtime's monitor thread, which then polls every 20 µs for a while. On a lightly loaded node that costs more
// than the reads and writes themselves. A socket never blocks, so short reads and writes use raw calls,
// of which the runtime knows nothing. Waits and deadlines are still those of net.TCPConn.

// maxRawBytes is the largest buffer of a raw call. The goroutine cannot be preempted during the call, so a long copy
// would delay the garbage collector and every goroutine that waits for the collector.
const maxRawBytes = 64 << 10

// rawSocket reads and writes like its TCPConn, with raw calls.
type rawSocket struct {
	*net.TCPConn
	raw syscall.RawConn
}

func newRawSocket(tcp *net.TCPConn) rawSocket {
	raw, _ := tcp.SyscallConn() // fails only for the zero TCPConn
	return rawSocket{tcp, raw}
}

// SyscallConn implements syscall.Conn without an allocation.
func (s *rawSocket) SyscallConn() (syscall.RawConn, error) { return s.raw, nil }

// Read implements net.Conn.
func (s *rawSocket) Read(b []byte) (int, error) {
	if len(b) == 0 || len(b) > maxRawBytes {
		return s.TCPConn.Read(b)
	}

	t := newTransfer(b)
	defer t.free()

	if err := s.raw.Read(t.read); err != nil || t.err != nil {
		return 0, s.opError("read", err, t.err)
	}
	if t.n == 0 {
		return 0, io.EOF
	}
	return t.n, nil
}

// Write implements net.Conn.
func (s *rawSocket) Write(b []byte) (int, error) {
	if len(b) == 0 || len(b) > maxRawBytes {
		return s.TCPConn.Write(b)
	}

	t := newTransfer(b)
	defer t.free()

	if err := s.raw.Write(t.write); err != nil || t.err != nil {
		return t.n, s.opError("write", err, t.err)
	}
	return t.n, nil
}

// tryWrite returns how many bytes of b the socket has taken without a wait. It ignores the deadline, and
// leaves it to the next Write to report an error. It must not run concurrently with Write.
func (s *rawSocket) tryWrite(b []byte) int {
	t := newTransfer(b[:min(len(b), maxRawBytes)])
	defer t.free()

	_ = s.raw.Control(t.tryWrite) // a closed socket takes nothing
	return t.n
}

// opError builds the error that net.TCPConn would return. wait is the error of waiting for the socket, and takes
// precedence over call, the error of the system call.
func (s *rawSocket) opError(op string, wait, call error) error {
	if e, ok := errors.AsType[*net.OpError](wait); ok {
		e.Op = op // in place of "raw-read" or "raw-write"
	}
	if wait != nil {
		return wait
	}
	return &net.OpError{Op: op, Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: os.NewSyscallError(op, call)}
}

// transfer is one read or write. It is pooled with its callbacks for syscall.RawConn, which would
// otherwise be allocated for each call.
type transfer struct {
	buf []byte
	n   int   // bytes transferred
	err error // of the system call

	read, write func(fd uintptr) (done bool)
	tryWrite    func(fd uintptr)
}

var transfers = sync.Pool{New: func() any {
	t := new(transfer)
	t.read = t.readSome
	t.write = t.writeAll
	t.tryWrite = func(fd uintptr) { t.writeAll(fd) }
	return t
}}

func newTransfer(buf []byte) *transfer {
	t := transfers.Get().(*transfer)
	t.buf = buf
	return t
}

func (t *transfer) free() {
	t.buf, t.n, t.err = nil, 0, nil
	transfers.Put(t)
}

// readSome returns false if the socket has no input.
func (t *transfer) readSome(fd uintptr) bool {
	for {
		switch n, err := rawRead(fd, t.buf); err {
		case nil:
			t.n = n
			return true
		case syscall.EAGAIN:
			return false
		case syscall.EINTR:
		default:
			t.err = err
			return true
		}
	}
}

// writeAll returns false if the socket has no room for the remaining bytes.
func (t *transfer) writeAll(fd uintptr) bool {
	for t.n < len(t.buf) {
		switch n, err := rawWrite(fd, t.buf[t.n:]); err {
		case nil:
			t.n += n
		case syscall.EAGAIN:
			return false
		case syscall.EINTR:
		default:
			t.err = err
			return true
		}
	}
	return true
}
