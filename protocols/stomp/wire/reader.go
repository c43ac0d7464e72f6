package wire

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

const (
	// minBuffer is the initial size of a Reader's buffer, in bytes.
	minBuffer = 4 << 10
	// KeptBuffer is the largest buffer that a Reader keeps between frames, in bytes.
	KeptBuffer = 64 << 10
	// keptHeaders is the most headers for which a Reader keeps space between frames.
	keptHeaders = 64
)

// Memory provides the buffer for a frame that exceeds KeptBuffer.
type Memory interface {
	// Grow returns a copy of b with a capacity of at least size bytes, for a frame of at most limit bytes. It may wait.
	Grow(b []byte, size, limit int) ([]byte, error)
	// Free takes back the last result of Grow.
	Free(b []byte)
}

// Limits bounds the size of a frame.
type Limits struct {
	MaxHeaders int
	MaxHead    int // bytes
	MaxBody    int // bytes
}

// Reader splits a stream into frames. Its buffer grows with the bytes received, and not with the size that a frame
// announces. It is not safe for concurrent use.
type Reader struct {
	Limits // may be raised between frames
	Source io.Reader
	Memory Memory // may be nil while the limits keep a frame within KeptBuffer

	buf        []byte
	start, end int  // the unread bytes are buf[start:end]
	filled     bool // the last read has filled the buffer, so more input is probably waiting
	frame      Frame
}

// BufferSize returns the bytes of the buffer that Memory does not account for.
func (r *Reader) BufferSize() int { return min(len(r.buf), KeptBuffer) }

// HasMore reports whether a part of the next frame has been received.
func (r *Reader) HasMore() bool { return len(bytes.TrimLeft(r.unread(), betweenFrames)) > 0 }

// Next returns the next frame, and skips heart-beats. The frame and its body are valid until the next call. The error
// wraps ErrMalformed or ErrTooLarge, or is that of Source or Memory.
func (r *Reader) Next() (*Frame, error) {
	r.releaseFrame()
	if err := r.skipHeartbeats(); err != nil {
		return nil, err
	}

	f := &r.frame
	head, err := r.readUntil(endOfHead, 0, r.MaxHead)
	if err != nil {
		return nil, err
	}
	if err := f.parseHead(string(r.unread()[:head]), r.MaxHeaders); err != nil {
		return nil, err
	}

	f.Size, err = r.readBody(head)
	if err != nil {
		return nil, err
	}
	f.Body = r.unread()[head : f.Size-1]
	r.start += f.Size
	return f, nil
}

func (r *Reader) unread() []byte { return r.buf[r.start:r.end] }

func (r *Reader) skipHeartbeats() error {
	for {
		r.start = r.end - len(bytes.TrimLeft(r.unread(), betweenFrames))
		if r.start < r.end {
			return nil
		}
		if err := r.fill(r.MaxHead); err != nil {
			return err
		}
	}
}

// readBody reads the body that follows a head of the given length, and returns the length of the whole frame.
func (r *Reader) readBody(head int) (int, error) {
	// Like RabbitMQ, the reader ignores a content-length that is not a number. Old clients send "false".
	// An ACK or NACK has no body, but some libraries copy all headers of the message into it.
	text := strings.TrimSpace(r.frame.Get("content-length"))
	if text == "" || r.frame.Command == "ACK" || r.frame.Command == "NACK" {
		return r.readUntil(endOfText, head, head+r.MaxBody+1)
	}
	length, err := strconv.ParseUint(text, 10, 64)
	if errors.Is(err, strconv.ErrSyntax) {
		return r.readUntil(endOfText, head, head+r.MaxBody+1)
	}
	if length > uint64(r.MaxBody) {
		return 0, fmt.Errorf("%w: its content-length is %d, and the limit is %d bytes", ErrTooLarge, length, r.MaxBody)
	}

	size := head + int(length) + 1
	for len(r.unread()) < size {
		if err := r.fill(size); err != nil {
			return 0, err
		}
	}
	if r.unread()[size-1] != 0 {
		return 0, fmt.Errorf("%w: its body is longer than the content-length of %d bytes", ErrMalformed, length)
	}
	return size, nil
}

// endOfText returns the length of b up to and including its first NUL, or -1 if it has none.
func endOfText(b []byte) int {
	if i := bytes.IndexByte(b, 0); i >= 0 {
		return i + 1
	}
	return -1
}

// readUntil reads until findEnd finds the end of the part of a frame that begins at the offset from. It returns the
// offset of that end in the frame, which is at most limit.
func (r *Reader) readUntil(findEnd func([]byte) int, from, limit int) (int, error) {
	for searched := from; ; {
		received := min(len(r.unread()), limit)
		if n := findEnd(r.unread()[searched:received]); n >= 0 {
			return searched + n, nil
		}
		if received == limit {
			return 0, fmt.Errorf("%w: the limits are %d bytes of headers and %d of body", ErrTooLarge, r.MaxHead, r.MaxBody)
		}

		searched = max(received-len("\n\r"), from) // an empty line may span two reads
		if err := r.fill(limit); err != nil {
			return 0, err
		}
	}
}

// fill reads from the source once. The current frame is incomplete, and has at most limit bytes.
func (r *Reader) fill(limit int) error {
	if r.start > 0 {
		r.end = copy(r.buf, r.unread())
		r.start = 0
	}
	if err := r.grow(limit); err != nil {
		return err
	}

	// A large buffer takes little at a time, so that the input after its frame fits into a buffer that is kept.
	n, err := r.Source.Read(r.buf[r.end:min(r.end+KeptBuffer, len(r.buf))])
	r.end += n
	r.filled = r.end == len(r.buf)
	if n > 0 {
		return nil
	}
	return err
}

// grow enlarges the buffer if it is full. Up to KeptBuffer, it also does so for a busy client, to save system calls.
func (r *Reader) grow(limit int) error {
	isFull := r.end == len(r.buf)
	kept := min(KeptBuffer, r.MaxHead+r.MaxBody+1) // no more than the largest frame, for a client that has not logged in
	switch {
	case len(r.buf) < kept && (isFull || r.filled):
		larger := make([]byte, min(max(4*len(r.buf), minBuffer), kept))
		copy(larger, r.unread())
		r.buf = larger
	case isFull:
		size := min(4*len(r.buf), limit)
		larger, err := r.Memory.Grow(r.buf, size, limit)
		if err != nil {
			return err
		}
		r.buf = larger[:size]
	}
	return nil
}

// releaseFrame frees the memory that only the last frame has needed.
func (r *Reader) releaseFrame() {
	clear(r.frame.Headers)
	r.frame = Frame{Headers: r.frame.Headers[:0]}
	if cap(r.frame.Headers) > keptHeaders {
		r.frame.Headers = nil
	}
	r.ReleaseBody()
}

// ReleaseBody removes the body from the frame that Next has returned, and frees a buffer that only it has needed.
func (r *Reader) ReleaseBody() {
	r.frame.Body = nil
	if large := r.buf; len(large) > KeptBuffer {
		r.buf = make([]byte, KeptBuffer)
		r.end = copy(r.buf, large[r.start:r.end])
		r.start = 0
		r.Memory.Free(large)
	}
}
