package kafka

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/listener/buffers"
)

// Request size limits in bytes.
const (
	// maxFrame is the limit for any request (Kafka's socket.request.max.bytes).
	maxFrame = 100 << 20
	// maxGroupFrame is the limit for requests that carry assignments, member metadata
	// or offsets, and maxPlainFrame for all others except Produce. They are lower
	// because decoding can expand an array many times; see decodedSize.
	maxGroupFrame = 8 << 20
	maxPlainFrame = 1 << 20
	// maxPreAuthFrame is the limit before authentication, unless anonymous access is
	// allowed (Kafka's sasl.server.max.receive.size).
	maxPreAuthFrame = 512 << 10
	// firstChunk is the most that is allocated on the strength of a size field alone.
	// The buffer grows as bytes arrive.
	firstChunk = 64 << 10
	// maxRetainedBuffer is the largest buffer that a connection keeps between
	// requests.
	maxRetainedBuffer = 1 << 20
)

// errFrame is wrapped by all errors that close a connection because of a malformed
// request.
var errFrame = errors.New("kafka: malformed request")

// frameReader reads size-delimited requests. The frame it returns is valid
// until release.
type frameReader struct {
	src, bodies io.Reader // the same stream; bodies is used within a frame
	// retain reports whether buf may grow to n bytes, which the reader then keeps until the connection ends.
	retain func(n int) bool
	// allocate waits until a buffer of n bytes, which is not retained, may be used for one frame of size bytes.
	allocate func(size, n int) error
	size     [4]byte
	buf      []byte
	borrowed []byte // the buffer of a frame that is not retained; see release
	lastSize int    // of the previous frame, in bytes
}

// next reads one frame's size field.
func (f *frameReader) next(limit int) (size int, err error) {
	if n, err := io.ReadFull(f.src, f.size[:]); err != nil {
		if n > 0 { // the bytes are consumed, so the caller must not retry
			return 0, fmt.Errorf("%w: size field truncated at %d bytes: %v", errFrame, n, err)
		}
		return 0, err
	}
	size = int(int32(binary.BigEndian.Uint32(f.size[:])))
	if size <= 0 || size > limit {
		return 0, fmt.Errorf("%w: frame of %d bytes, the limit is %d", errFrame, size, limit)
	}
	return size, nil
}

// body reads a frame body, after which the caller must call release. The buffer doubles as bytes arrive, so a client can
// allocate at most twice what it has sent in this frame or the previous one.
func (f *frameReader) body(size int) ([]byte, error) {
	buf := f.buf[:0]
	if cap(buf) == 0 {
		buf = make([]byte, 0, min(size, firstChunk))
		f.buf = buf
	}

	earned := 2 * f.lastSize // a producer that keeps sending large requests needs no copy of their beginnings
	f.lastSize = size

	isRetained := true
	for len(buf) < size {
		at, end := len(buf), min(size, max(cap(buf), 2*len(buf), earned))
		if end > cap(buf) {
			isRetained = isRetained && end <= maxRetainedBuffer && f.retain(end)
			if isRetained {
				buf = append(make([]byte, 0, end), buf...)
				f.buf = buf
			} else {
				if err := f.allocate(size, end); err != nil {
					return nil, err
				}
				buf = f.borrow(buf, end)
			}
		}

		n, err := io.ReadFull(f.bodies, buf[at:end])
		buf = buf[:at+n]
		if err != nil {
			return nil, fmt.Errorf("request of %d bytes truncated at %d: %w", size, len(buf), err)
		}
	}
	return buf, nil
}

// borrow returns a copy of buf with a capacity of size bytes, in a buffer that all connections reuse.
func (f *frameReader) borrow(buf []byte, size int) []byte {
	grown := append(buffers.New(size), buf...)
	f.release()
	f.borrowed = grown
	return grown[:len(buf):size]
}

// release ends the use of the last frame.
func (f *frameReader) release() {
	buffers.Recycle(f.borrowed)
	f.borrowed = nil
}

// frameLimit returns the size limit for an API key.
func frameLimit(key int16) int {
	switch key {
	case keyProduce:
		return maxFrame
	case keyJoinGroup, keySyncGroup, keyOffsetCommit, keyTxnOffsetCommit:
		return maxGroupFrame
	case keyApiVersions, keySASLHandshake, keySASLAuthenticate, keyBareSASL:
		return smallFrame // they need no login, so they must not reserve memory that others wait for
	default:
		return maxPlainFrame
	}
}

// header is the part of a request before its body (request header v1, v2).
type header struct {
	key, version int16
	correlation  int32
	clientID     string
	frameSize    int // in bytes
}

// parseHeader parses a request header. In flexible versions rest starts with the
// header's tagged fields; see skipTags.
func parseHeader(frame []byte) (h header, rest []byte, err error) {
	b := kbin.Reader{Src: frame}
	h.frameSize = len(frame)
	h.key = b.Int16()
	h.version = b.Int16()
	h.correlation = b.Int32()
	if id := b.NullableString(); id != nil {
		h.clientID = *id
	}
	if !b.Ok() {
		return h, nil, fmt.Errorf("%w: header of %d bytes", errFrame, len(frame))
	}
	return h, b.Src, nil
}

// skipTags skips the tagged fields that end a flexible request header.
func skipTags(rest []byte) ([]byte, error) {
	b := kbin.Reader{Src: rest}
	kmsg.SkipTags(&b)
	if !b.Ok() {
		return nil, fmt.Errorf("%w: header tags", errFrame)
	}
	return b.Src, nil
}

// appendHeader appends a response header (v0 or v1): a size placeholder, the
// correlation ID and, in flexible versions, an empty tag section.
func appendHeader(dst []byte, correlation int32, flexible bool) []byte {
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.BigEndian.AppendUint32(dst, uint32(correlation))
	if flexible {
		dst = append(dst, 0)
	}
	return dst
}

// patchSize writes the size field of the response that starts at dst[start]. more is
// the number of its bytes that are not in dst.
func patchSize(dst []byte, start, more int) {
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4+more))
}

// FirstMessage is the listener.FirstMessage of Kafka: a request with its size field.
func FirstMessage(head []byte) int {
	const sizeField = 4
	if len(head) < sizeField {
		return sizeField
	}

	size := binary.BigEndian.Uint32(head)
	// Such a request is not awaited. Before its body is read, it is refused or its client is logged in as anonymous.
	if size > maxPreAuthFrame {
		return 0
	}
	return sizeField + int(size)
}
