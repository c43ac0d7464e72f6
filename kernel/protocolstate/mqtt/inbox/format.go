package inbox

import (
	"encoding/binary"
	"slices"
	"unsafe"

	"github.com/trivium-mq/trivium/kernel"
)

// The formats are described in docs/internals/formats/inbox.md.

const keyPrefix = "i/"

// keys is the prefix of the keys of one inbox topic.
type keys []byte

func keysOf(topic kernel.TopicID) keys { return append([]byte(keyPrefix), topic[:]...) }

func (k keys) kind(kind byte, room int) []byte {
	return append(append(make([]byte, 0, len(k)+1+room), k...), kind)
}

func (k keys) watermark() []byte { return k.kind('w', 0) }
func (k keys) sessions() []byte  { return k.kind('s', 0) }
func (k keys) blocks() []byte    { return k.kind('b', 0) }
func (k keys) allPassed() []byte { return k.kind('u', 0) }

func (k keys) passed(last int64) []byte {
	return binary.BigEndian.AppendUint64(k.kind('u', 8), uint64(last))
}

// cursor returns the key of a session's cursor. It is also the prefix of the keys of the session's subscriptions.
func (k keys) cursor(clientID string) []byte {
	return append(append(k.kind('s', len(clientID)+5), clientID...), 0)
}

func (k keys) subscription(clientID string, number int32) []byte {
	return binary.BigEndian.AppendUint32(k.cursor(clientID), uint32(number))
}

func (k keys) list(f filterKey) []byte { return append(k.kind('b', len(f)+8), f[:]...) }

func (k keys) block(f filterKey, last int64) []byte {
	return binary.BigEndian.AppendUint64(k.list(f), uint64(last))
}

var errMalformed = &kernel.Error{Code: kernel.CodeCorrupt, Detail: "malformed state of a session inbox"}

// decoder reads unsigned varints. After an error it returns zeros.
type decoder struct {
	rest []byte
	err  error
}

func (d *decoder) int() int64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.rest = nil
		d.err = errMalformed
		return 0
	}
	d.rest = d.rest[n:]
	return int64(v)
}

// text reads a length and that many bytes.
func (d *decoder) text() string {
	n := uint64(d.int())
	if n > uint64(len(d.rest)) {
		d.rest = nil
		d.err = errMalformed
		return ""
	}
	text := string(d.rest[:n])
	d.rest = d.rest[n:]
	return text
}

func appendInts(dst []byte, values ...int64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, uint64(v))
	}
	return dst
}

func bit(set bool) int64 {
	if set {
		return 1
	}
	return 0
}

// appendNames encodes the value of kernel.InboxHeader.
func appendNames(dst []byte, names []kernel.InboxName) []byte {
	for _, n := range names {
		dst = appendInts(dst, int64(len(n.Name))<<1|bit(n.Plain))
		dst = append(dst, n.Name...)
	}
	return dst
}

// decodeNames appends the names in a header to dst. An empty value stands for the record's key. The
// names alias value or key, which must not change.
func decodeNames(dst []kernel.InboxName, value, key []byte) []kernel.InboxName {
	if len(value) == 0 {
		return append(dst, kernel.InboxName{Name: unsafe.String(unsafe.SliceData(key), len(key))})
	}
	for d := (decoder{rest: value}); len(d.rest) > 0; {
		head := uint64(d.int())
		length := head >> 1
		if d.err != nil || length > uint64(len(d.rest)) {
			break
		}
		dst = append(dst, kernel.InboxName{Name: unsafe.String(unsafe.SliceData(d.rest), length), Plain: head&1 != 0})
		d.rest = d.rest[length:]
	}
	return dst
}

// The flags of a stored subscription.
const (
	flagLinked = 1 << iota
	flagScopes
)

// encodeSubscription encodes the versions of a subscription; see session.versions.
func encodeSubscription(versions []*subscription) []byte {
	s := versions[0]
	hasScopes := s.Scope != "" || len(versions) > 1
	flags := bit(s.Linked)*flagLinked | bit(hasScopes)*flagScopes
	value := make([]byte, 0, 16+len(s.Filter)+len(s.Scope))
	value = appendInts(value, s.start, s.queuedEnd, int64(s.QoS), int64(s.Options), int64(s.Identifier), flags)

	if hasScopes {
		value = append(appendInts(value, int64(len(s.Scope))), s.Scope...)
		value = appendInts(value, int64(len(versions)-1))
		for _, former := range versions[1:] {
			value = append(appendInts(value, former.start, former.end, former.queuedEnd, int64(len(former.Scope))),
				former.Scope...)
		}
	}
	return append(value, s.Filter...)
}

// decodeSubscription returns the versions of a subscription, of which there is at least one.
func decodeSubscription(number int32, value []byte) ([]*subscription, error) {
	d := decoder{rest: value}
	s := &subscription{start: d.int(), end: never, queuedEnd: d.int()}
	s.Number = number
	s.QoS = byte(d.int())
	s.Options = byte(d.int())
	s.Identifier = uint32(d.int())
	flags := d.int()
	s.Linked = flags&flagLinked != 0

	versions := []*subscription{s}
	if flags&flagScopes != 0 {
		s.Scope = d.text()
		for n := d.int(); n > 0 && d.err == nil; n-- {
			former := &subscription{Subscription: s.Subscription, start: d.int(), end: d.int(), queuedEnd: d.int()}
			former.Scope = d.text()
			versions = append(versions, former)
		}
	}

	filter := string(d.rest)
	for _, version := range versions {
		version.Filter = filter
	}
	return versions, d.err
}

// encodeBlock encodes entries, of which there is at least one.
func encodeBlock(entries []entry) []byte {
	value := make([]byte, 0, 16+6*len(entries))
	var previous entry
	for _, e := range entries {
		e.time = max(e.time, previous.time)
		value = appendInts(value, e.offset-previous.offset, e.time-previous.time,
			e.expires, int64(e.size)<<2|bit(e.plain)<<1|bit(e.qos0))
		previous = e
	}
	return value
}

func decodeBlock(dst []entry, value []byte) ([]entry, error) {
	d := decoder{rest: value}
	for e := (entry{}); len(d.rest) > 0; {
		e.offset += d.int()
		e.time += d.int()
		e.expires = d.int()
		flags := d.int()
		e.size = int32(flags >> 2)
		e.plain = flags&2 != 0
		e.qos0 = flags&1 != 0
		dst = append(dst, e)
	}

	if len(value) == 0 {
		return dst, errMalformed
	}
	return dst, d.err
}

func (c *cursor) encode() []byte {
	value := make([]byte, 0, 32+3*len(c.pending))
	value = appendInts(value, int64(c.epoch), bit(c.attached), c.since, c.sentEnd,
		int64(c.lastNumber), c.next.offset, int64(c.next.number))
	value = appendInts(value, int64(len(c.flows)))
	for _, f := range c.sortedFlows() {
		value = appendInts(value, int64(f.PacketID), int64(f.Count), bit(f.Received), f.Offset, int64(f.Partition))
	}

	var previous int64
	for _, d := range c.pending {
		if d.state != settled || !d.before(c.next) {
			value = appendInts(value, d.offset-previous,
				int64(d.number), bit(d.plain)<<4|int64(d.state)<<2|bit(d.sent)<<1|bit(d.qos0))
			previous = d.offset
		}
	}
	return value
}

// decodeCursor returns a cursor whose deliveries are not held.
func decodeCursor(value []byte) (cursor, error) {
	d := decoder{rest: value}
	c := cursor{epoch: uint64(d.int()), attached: d.int() != 0, since: d.int(), sentEnd: d.int(), lastNumber: int32(d.int())}
	c.next = position{d.int(), int32(d.int())}
	for n := d.int(); n > 0 && d.err == nil; n-- {
		id := kernel.QoS2ID{PacketID: uint16(d.int()), Count: uint64(d.int())}
		c.putFlow(kernel.QoS2Delivery{QoS2ID: id, Received: d.int() != 0, Offset: d.int(), Partition: int32(d.int())})
	}

	for offset := int64(0); len(d.rest) > 0; {
		offset += d.int()
		at := position{offset, int32(d.int())}
		flags := d.int()
		state := deliveryState(flags >> 2 & 3)
		c.pending = append(c.pending, delivery{
			position: at,
			state:    state,
			sent:     flags&2 != 0,
			qos0:     flags&1 != 0,
			plain:    flags&16 != 0,
		})
		c.counts[state]++
	}

	c.pending = slices.Clip(c.pending)
	c.releaseAll()
	return c, d.err
}
