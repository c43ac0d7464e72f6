package record

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
)

// Builder encodes records into one uncompressed batch in a single pass. Reset keeps the
// buffer, so appending stops allocating once the buffer has grown. The zero value is
// ready to use. A Builder is not safe for concurrent use.
//
// The caller must keep Size plus the EncodedSize of the next record at or below
// MaxBatchBytes.
type Builder struct {
	buf            []byte // header, then the records
	count          int32
	next           int32 // offset delta of the next record
	firstTS, maxTS int64
	attributes     int16
	producer       bool
	producerID     int64
	producerEpoch  int16
	baseSequence   int32
}

// Reset empties the builder and keeps its buffer. The next Append overwrites the result
// of an earlier Bytes call.
func (b *Builder) Reset() {
	*b = Builder{buf: b.buf[:0]}
}

// ResetTo empties the builder and makes it encode into buf. The builder allocates only if it outgrows the capacity of
// buf.
func (b *Builder) ResetTo(buf []byte) {
	*b = Builder{buf: buf[:0]}
}

// Count returns the number of appended records.
func (b *Builder) Count() int { return int(b.count) }

// Size returns the current size of the batch in bytes, including the header.
func (b *Builder) Size() int { return max(len(b.buf), HeaderSize) }

// SetProducer sets the idempotent producer and the sequence number of the first record.
func (b *Builder) SetProducer(id int64, epoch int16, baseSequence int32) {
	b.producer = true
	b.producerID = id
	b.producerEpoch = epoch
	b.baseSequence = baseSequence
}

// SetAttributes sets attribute bits, such as AttrTransactional or AttrControl.
// The codec bits are ignored: a Builder does not compress.
func (b *Builder) SetAttributes(bits int16) { b.attributes = bits &^ AttrCodecMask }

// Append encodes r and returns its offset delta. It does not retain r.
func (b *Builder) Append(r *Record) (delta int32) {
	delta = b.next
	headers := varintLen(int64(len(r.Headers)))
	for i := range r.Headers {
		h := &r.Headers[i]
		headers += varintLen(int64(len(h.Key))) + len(h.Key) + bytesLen(h.Value)
	}

	buf, n := b.begin(delta, r.Timestamp, r.Key, r.Value, headers)
	n += putVarint(buf[n:], int64(len(r.Headers)))
	for i := range r.Headers {
		h := &r.Headers[i]
		n += putVarint(buf[n:], int64(len(h.Key)))
		n += copy(buf[n:], h.Key)
		n += putBytes(buf[n:], h.Value)
	}
	return delta
}

// AppendView copies the record of v without decoding its headers. delta is its offset
// delta and must exceed that of the previous record.
func (b *Builder) AppendView(v *View, delta int32) {
	headers := varintLen(int64(v.headerCount)) + len(v.headers)
	buf, n := b.begin(delta, v.Timestamp, v.Key, v.Value, headers)
	n += putVarint(buf[n:], int64(v.headerCount))
	copy(buf[n:], v.headers)
}

// begin allocates space for a record whose headers take headerBytes, and writes the
// fields before the headers. It returns the record's bytes and the position of the
// headers.
func (b *Builder) begin(delta int32, ts int64, key, value []byte, headerBytes int) ([]byte, int) {
	if b.count == 0 {
		b.firstTS, b.maxTS = ts, ts
		b.buf = slices.Grow(b.buf[:0], HeaderSize)[:HeaderSize]
	}
	b.maxTS = max(b.maxTS, ts)
	b.count++
	b.next = delta + 1

	tsDelta := ts - b.firstTS
	body := 1 + varintLen(tsDelta) + varintLen(int64(delta)) + bytesLen(key) + bytesLen(value) + headerBytes
	start := len(b.buf)
	size := varintLen(int64(body)) + body
	b.buf = slices.Grow(b.buf, size)[:start+size]

	buf := b.buf[start:]
	n := putVarint(buf, int64(body))
	buf[n] = 0 // record attributes: unused by the format
	n++
	n += putVarint(buf[n:], tsDelta)
	n += putVarint(buf[n:], int64(delta))
	n += putBytes(buf[n:], key)
	n += putBytes(buf[n:], value)
	return buf, n
}

// Bytes completes the batch and returns it, with base offset 0, leader epoch 0 and a
// valid CRC. The slice is valid until the next Append or Reset. Bytes returns nil if
// there are no records.
func (b *Builder) Bytes() []byte {
	if b.count == 0 {
		return nil
	}

	h := b.buf[:HeaderSize]
	clear(h)
	id := int64(-1)
	epoch := int16(-1)
	seq := int32(-1)
	if b.producer {
		id = b.producerID
		epoch = b.producerEpoch
		seq = b.baseSequence
	}

	binary.BigEndian.PutUint32(h[posLength:], uint32(len(b.buf)-lengthOverhead))
	h[posMagic] = Magic
	binary.BigEndian.PutUint16(h[posAttributes:], uint16(b.attributes))
	binary.BigEndian.PutUint32(h[posLastDelta:], uint32(b.next-1))
	binary.BigEndian.PutUint64(h[posFirstTime:], uint64(b.firstTS))
	binary.BigEndian.PutUint64(h[posMaxTime:], uint64(b.maxTS))
	binary.BigEndian.PutUint64(h[posProducerID:], uint64(id))
	binary.BigEndian.PutUint16(h[posProducerEpoch:], uint16(epoch))
	binary.BigEndian.PutUint32(h[posBaseSequence:], uint32(seq))
	binary.BigEndian.PutUint32(h[posCount:], uint32(b.count))
	binary.BigEndian.PutUint32(h[posCRC:], crc32.Checksum(b.buf[posAttributes:], castagnoli))
	return b.buf
}

// Finish completes the batch as Bytes does and appends it to dst.
func (b *Builder) Finish(dst []byte) []byte { return append(dst, b.Bytes()...) }

// EncodedSize returns an upper bound, exact to a few bytes, on the size that Append adds
// for r.
func EncodedSize(r *Record) int {
	const fixed = 5 /* length */ + 1 /* attributes */ + 10 /* time */ + 5 /* offset */
	n := fixed + bytesLen(r.Key) + bytesLen(r.Value) + varintLen(int64(len(r.Headers)))
	for i := range r.Headers {
		h := &r.Headers[i]
		n += varintLen(int64(len(h.Key))) + len(h.Key) + bytesLen(h.Value)
	}
	return n
}

// bytesLen returns the encoded size of a byte string. Null is encoded as length -1.
func bytesLen(p []byte) int {
	if p == nil {
		return 1
	}
	return varintLen(int64(len(p))) + len(p)
}

func putBytes(b, p []byte) int {
	if p == nil {
		return putVarint(b, -1)
	}
	n := putVarint(b, int64(len(p)))
	return n + copy(b[n:], p)
}
