package wire

import (
	"errors"
	"fmt"
	"io"
)

// Sizes of a Reader's buffer in bytes.
const (
	readerSmall = 4 << 10  // for light traffic
	readerLarge = 64 << 10 // for heavy traffic; exceeded only while one packet needs more

	shrinkAfter = 32 // consecutive small reads after which the buffer shrinks
)

// Reader cuts a byte stream into packets in place. What Take returns aliases
// its buffer and is valid until the next Fill. A length that a peer announces
// is checked against the limit before anything is allocated, and the buffer
// grows only as bytes arrive. A Reader is for one goroutine.
type Reader struct {
	src        io.Reader
	buf        []byte
	r, w       int
	limit      int
	need       int // size of the packet that begins at r, once its header is there
	taken      int // size of the packet that Take has last returned
	smallReads int

	// Setting names the limit in the error for a packet that exceeds it.
	Setting string

	// Memory, if set, is asked before the buffer grows beyond 4 KiB.
	Memory Memory
	usual  int // size of the buffer unless it is sized for one packet
}

// Memory grants the buffer of a Reader.
type Memory interface {
	// ReadAhead asks for a buffer that is n bytes larger than the smallest buffer. The extra bytes only make reading
	// faster. ReadAhead must not refuse an n that is less than it has already granted.
	ReadAhead(n int) bool
	// Allocate waits until a buffer of n bytes may be used for a packet of size bytes. Fill returns its
	// error.
	Allocate(size, n int) error
	// Free ends the use of that buffer.
	Free()
}

// ErrBufferFull is returned by Fill if the buffer is full of packets that have not been taken.
var ErrBufferFull = errors.New("the read buffer is full")

// NewReader returns a reader of packets of at most limit bytes, fixed header
// included.
func NewReader(src io.Reader, limit int) *Reader {
	return &Reader{src: src, limit: limit}
}

// SetLimit changes the largest packet accepted from the next one on.
func (r *Reader) SetLimit(limit int) { r.limit = limit }

// Take returns the first byte and the body of the next complete packet in the buffer. ok
// is false if more input is needed. The error is an *Error, after which the stream cannot
// be parsed further.
func (r *Reader) Take() (first byte, body []byte, ok bool, err error) {
	b := r.buf[r.r:r.w]
	if len(b) < 2 {
		r.need = 2
		return 0, nil, false, nil
	}

	size, n, err := varint(b[1:])
	if err != nil {
		return 0, nil, false, err
	}
	if n == 0 {
		r.need = len(b) + 1
		return 0, nil, false, nil
	}

	total := 1 + n + size
	if total > r.limit {
		return 0, nil, false, &Error{
			PacketTooLarge,
			fmt.Sprintf("packet of %d bytes exceeds the maximum packet size of %d (%s)", total, r.limit, r.Setting),
		}
	}
	if total > len(b) {
		r.need = total
		return 0, nil, false, nil
	}
	r.r += total
	r.taken = total
	r.need = 0
	return b[0], b[1+n : total : total], true, nil
}

// Taken returns the whole packet that Take has just returned. It aliases the buffer too. No other method may be called
// between the two.
func (r *Reader) Taken() []byte { return r.buf[r.r-r.taken : r.r : r.r] }

// First returns the first byte of the next packet, if it has arrived.
func (r *Reader) First() (first byte, ok bool) {
	if r.r == r.w {
		return 0, false
	}
	return r.buf[r.r], true
}

// PendingLarge returns the first byte and the size of the incomplete packet at which Take has
// stopped, if it exceeds 64 KiB and fills the buffer. Otherwise size is 0.
func (r *Reader) PendingLarge() (first byte, size int) {
	if r.need <= readerLarge || r.Buffered() < len(r.buf) {
		return 0, 0
	}
	return r.buf[r.r], r.need
}

// PendingTopic returns the topic name of the PUBLISH that PendingLarge reports, which aliases the
// buffer, or else its Topic Alias. Both are zero if they are invalid or have not arrived.
func (r *Reader) PendingTopic(version byte) (topic []byte, alias int) {
	rest := r.buf[r.r+1 : r.w]
	_, n, _ := varint(rest) // checked by Take
	body := rest[n:]
	if topic, _, ok := cutBytes(body); ok && len(topic) > 0 && checkTopic(topic) == nil {
		return topic, 0
	}

	var m Message
	if m.Parse(version, r.buf[r.r], body) != nil {
		return nil, 0
	}

	for m.Properties.Next() {
		if m.Properties.ID == PropTopicAlias {
			return nil, int(m.Properties.Num)
		}
	}
	return nil, 0
}

// Buffered returns the number of buffered bytes that Take has not returned.
func (r *Reader) Buffered() int { return r.w - r.r }

// Size returns the size of the buffer in bytes.
func (r *Reader) Size() int { return len(r.buf) }

// Peek is Take, but leaves the packet in the buffer. If the packet is incomplete, the next Fill does not ask Memory for a
// buffer of its size, because the caller may not take the packet for a long time.
func (r *Reader) Peek() (first byte, body []byte, ok bool, err error) {
	start := r.r
	first, body, ok, err = r.Take()
	r.r = start
	r.need = 0
	return first, body, ok, err
}

// Pull removes the complete packets that take accepts from the buffer, and returns their number. Other packets keep their
// order. take must neither keep body nor use the Reader. Pull invalidates the slices returned by Take.
func (r *Reader) Pull(take func(first byte, body []byte) bool) (n int) {
	to, at := r.r, r.r
	for at < r.w {
		b := r.buf[at:r.w]
		size, k, err := varint(b[1:])
		total := 1 + k + size
		if err != nil || k == 0 || total > len(b) {
			break
		}

		at += total
		if take(b[0], b[1+k:total]) {
			n++
			continue
		}
		to += copy(r.buf[to:], b[:total])
	}
	r.w = to + copy(r.buf[to:], r.buf[at:r.w])
	return n
}

// Fill reads once from the source and returns how many bytes came. Errors are
// those of the source.
func (r *Reader) Fill() (int, error) {
	if err := r.prepareBuffer(); err != nil {
		return 0, err
	}

	end := len(r.buf)
	if r.Oversized() && r.need > r.Buffered() { // stop after this packet, so that the next Fill frees the buffer
		end = min(end, r.r+r.need)
	}
	n, err := r.src.Read(r.buf[r.w:end])
	r.w += n
	if n > 0 {
		return n, nil
	}
	if err == nil {
		err = io.ErrNoProgress
	}
	return 0, err
}

// Extend enlarges the buffer to size bytes, for packets that cannot be taken yet. It does not ask Memory, so the caller
// must account for the bytes. It invalidates the slices returned by Take.
func (r *Reader) Extend(size int) { r.resize(size) }

// Oversized reports whether the buffer is sized for one packet, or was extended. The next Fill after its packets have
// been taken frees it.
func (r *Reader) Oversized() bool { return len(r.buf) > r.usual }

// Release discards the buffer and returns its memory. It invalidates the slices returned by Take. The
// next Fill gets a new buffer.
func (r *Reader) Release() {
	if r.Memory != nil {
		r.Memory.Free()
		r.Memory.ReadAhead(0)
	}
	freeBuffer(r.buf)
	r.buf = nil
	r.r = 0
	r.w = 0
}

// prepareBuffer moves unread bytes to the front and resizes the buffer for the load.
func (r *Reader) prepareBuffer() error {
	if r.buf == nil {
		r.buf = newBuffer(readerSmall)
		r.usual = readerSmall
	}

	left := r.w - r.r
	if r.w < len(r.buf)/8 {
		r.smallReads++
	} else {
		r.smallReads = 0
	}
	busy := r.w == len(r.buf) && !r.Oversized() && r.need <= readerLarge

	switch {
	case left == 0 && r.Oversized():
		r.resize(r.usual)
		if r.Memory != nil {
			r.Memory.Free()
		}
	case left == 0 && r.smallReads >= shrinkAfter && r.usual > readerSmall:
		r.setUsual(readerSmall)
	case busy && r.usual < readerLarge && r.setUsual(2*r.usual):
	case left == len(r.buf):
		return r.growForPacket()
	case r.r > 0:
		copy(r.buf, r.buf[r.r:r.w])
		r.r, r.w = 0, left
	}
	return nil
}

// setUsual resizes the buffer, unless Memory refuses.
func (r *Reader) setUsual(size int) bool {
	if r.Memory != nil && !r.Memory.ReadAhead(size-readerSmall) {
		return false
	}
	r.usual = size
	r.resize(size)
	return true
}

// growForPacket enlarges a buffer that is filled by a part of one packet. The last step sizes the buffer to end exactly
// with the packet, so the buffer is empty once the packet has been taken.
func (r *Reader) growForPacket() error {
	if r.need <= len(r.buf) {
		return ErrBufferFull
	}

	size := max(4*len(r.buf), readerLarge)
	if r.need <= 2*size {
		size = r.need
	}
	if r.Memory != nil {
		if err := r.Memory.Allocate(r.need, size); err != nil {
			return err
		}
	}
	r.resize(size)
	return nil
}

func (r *Reader) resize(size int) {
	resized := newBuffer(size)
	r.w = copy(resized, r.buf[r.r:r.w])
	r.r = 0
	freeBuffer(r.buf)
	r.buf = resized
	r.smallReads = 0
}

// varint reads a variable byte integer (1.5.5): its value and length, length 0
// when more bytes are needed. Longer than four bytes or not minimal is an
// error.
func varint(b []byte) (v, n int, err error) {
	for i := 0; i < len(b) && i < 4; i++ {
		v |= int(b[i]&0x7F) << (7 * i)
		if b[i] < 0x80 {
			if i > 0 && b[i] == 0 {
				return 0, 0, malformed("variable byte integer is not minimal")
			}
			return v, i + 1, nil
		}
	}
	if len(b) >= 4 {
		return 0, 0, malformed("variable byte integer longer than four bytes")
	}
	return 0, 0, nil
}

// AppendVarint appends v, at most 268,435,455, as a variable byte integer.
func AppendVarint(dst []byte, v int) []byte {
	for v >= 0x80 {
		dst = append(dst, byte(v)|0x80)
		v >>= 7
	}
	return append(dst, byte(v))
}

// varintLen is the encoded size of v.
func varintLen(v int) int {
	switch {
	case v < 1<<7:
		return 1
	case v < 1<<14:
		return 2
	case v < 1<<21:
		return 3
	}
	return 4
}
