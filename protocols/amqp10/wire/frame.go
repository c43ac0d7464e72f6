package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// The protocol headers of the SASL layer and of AMQP itself (sections 5.3.1 and 2.2).
const (
	HeaderSASL = "AMQP\x03\x01\x00\x00"
	HeaderAMQP = "AMQP\x00\x01\x00\x00"
)

// Frame types.
const (
	FrameAMQP = 0
	FrameSASL = 1
)

const (
	// MinMaxFrame is the lowest max-frame-size in bytes that a peer may set.
	MinMaxFrame = 512
	// Heartbeat is an empty frame.
	Heartbeat = "\x00\x00\x00\x08\x02\x00\x00\x00"

	frameHeader   = 8
	defaultBuffer = 4 << 10
	maxIdleBuffer = 64 << 10 // the read buffer grows to this while reads fill it
)

// ErrFraming is wrapped by the errors after which a stream cannot be read further.
var ErrFraming = errors.New("invalid frame")

// Frame is a frame without its header. Its slices alias the input.
type Frame struct {
	Type    byte
	Channel uint16
	Size    int    // bytes, with the header
	Kind    Kind   // of the performative; Unknown for an empty frame
	Fields  Value  // of the performative
	Payload []byte // follows the performative
}

// CutFrame splits the first frame off b. It returns io.ErrUnexpectedEOF unless the frame is complete.
func CutFrame(b []byte) (fr Frame, rest []byte, err error) {
	if len(b) < frameHeader || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)) {
		return fr, nil, io.ErrUnexpectedEOF
	}

	fr = Frame{Size: int(binary.BigEndian.Uint32(b)), Type: b[5], Channel: binary.BigEndian.Uint16(b[6:])}
	offset := 4 * int(b[4])
	if offset < frameHeader || offset > fr.Size {
		return fr, nil, fmt.Errorf("%w: data offset %d in a frame of %d bytes", ErrFraming, offset, fr.Size)
	}
	if offset == fr.Size {
		return fr, b[fr.Size:], nil
	}

	performative, payload, err := Cut(b[offset:fr.Size:fr.Size])
	if err != nil {
		return fr, nil, err
	}
	fr.Payload = payload
	fr.Kind, fr.Fields = performative.Kind()
	if fr.Kind == Unknown {
		return fr, nil, malformed("a frame does not begin with a performative")
	}
	return fr, b[fr.Size:], nil
}

// FrameReader splits a stream into frames. It is not safe for concurrent use.
type FrameReader struct {
	// MaxFrame is the size of the largest frame that is accepted, in bytes.
	MaxFrame int

	src    io.Reader
	buf    []byte
	r, w   int  // the unread bytes are buf[r:w]
	filled bool // the last read has filled buf
}

// NewFrameReader reads a copy of buffered, and then src.
func NewFrameReader(src io.Reader, buffered []byte, maxFrame int) *FrameReader {
	f := &FrameReader{src: src, buf: make([]byte, max(defaultBuffer, len(buffered))), MaxFrame: maxFrame}
	f.w = copy(f.buf, buffered)
	return f
}

// BufferSize returns the size of the read buffer in bytes.
func (f *FrameReader) BufferSize() int { return len(f.buf) }

// Ready reports whether Next will return without reading.
func (f *FrameReader) Ready() bool {
	have := f.buf[f.r:f.w]
	return len(have) >= frameHeader && uint64(binary.BigEndian.Uint32(have)) <= uint64(len(have))
}

// Header reads a protocol header.
func (f *FrameReader) Header() (string, error) {
	if err := f.need(len(HeaderAMQP)); err != nil {
		return "", err
	}
	f.r += len(HeaderAMQP)
	return string(f.buf[f.r-len(HeaderAMQP) : f.r]), nil
}

// Next returns the next frame, which is valid until the next call. Its error wraps ErrFraming or
// ErrDecode, or is that of the source.
func (f *FrameReader) Next() (Frame, error) {
	if err := f.need(frameHeader); err != nil {
		return Frame{}, err
	}
	size := binary.BigEndian.Uint32(f.buf[f.r:])
	if uint64(size) > uint64(f.MaxFrame) {
		return Frame{}, fmt.Errorf("%w: its size of %d bytes exceeds the max-frame-size of %d", ErrFraming, size, f.MaxFrame)
	}
	if err := f.need(int(size)); err != nil {
		return Frame{}, err
	}

	fr, _, err := CutFrame(f.buf[f.r:f.w])
	f.r += int(size)
	return fr, err
}

// need reads until n bytes are buffered.
func (f *FrameReader) need(n int) error {
	for f.w-f.r < n {
		size := max(len(f.buf), n)
		if f.filled && size < maxIdleBuffer {
			size *= 2
		}

		unread := f.buf[f.r:f.w]
		if size > len(f.buf) {
			f.buf = make([]byte, size)
		}
		f.r, f.w = 0, copy(f.buf, unread)

		got, err := f.src.Read(f.buf[f.w:])
		f.w += got
		f.filled = f.w == len(f.buf)
		if err != nil && f.w < n {
			return err
		}
	}
	return nil
}

// BeginFrame appends a frame header. The caller appends the body and passes start to EndFrame.
func BeginFrame(b []byte, frameType byte, channel uint16) (_ []byte, start int) {
	return append(b, 0, 0, 0, 0, frameHeader/4, frameType, byte(channel>>8), byte(channel)), len(b)
}

// EndFrame completes a frame.
func EndFrame(b []byte, start int) []byte {
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start))
	return b
}

// AppendFrame appends a frame without a payload.
func AppendFrame(b []byte, frameType byte, channel uint16, performative Value) []byte {
	b, start := BeginFrame(b, frameType, channel)
	return EndFrame(append(b, performative...), start)
}
