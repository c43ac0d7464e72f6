// Package envelope is the format of a delayed message while it waits. Package publish writes it, and
// package delay reads it. See docs/internals/formats/delayed.md.
package envelope

import (
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/codec"
)

// Header is the first header of a waiting message and holds its Envelope.
const Header = kernel.HeaderReserved + "delayed"

// Envelope is the schedule and address of a waiting message. Times are those
// of kernel.Millis.
type Envelope struct {
	Leave    int64 // when it leaves its current level
	Due      int64
	Exchange string
	Created  uint64   // kernel.Exchange.Created
	Keys     []string // routing keys; at least one
	TTL      int64    // milliseconds from due; negative if there is none
	// The publisher and its client ID, whose permissions decide where the message may cross to MQTT.
	Owner      kernel.Owner
	Client     string
	DeadLetter bool
	Authors    []kernel.Owner // topology.Sender.Authors
	// Denied counts how often permissions left the dead letter without a target.
	Denied uint64
	// Origin is the position at which the message first waited. It is zero while the message is still there. The copies
	// that a failover makes of a message have the same Origin, so they can be deduplicated.
	Origin Origin
	// Logged names the topics of the exchange logs that the message reached before it was held.
	Logged []string
	// Publisher and PublisherClient are the user and client ID for binding options. Either may be empty.
	Publisher, PublisherClient string
}

// Origin identifies a message in its tenant's delay topic.
type Origin struct {
	Due    int64 // as first planned; it keeps apart the offsets that are used again after a restore
	Level  int64
	Offset int64
}

// DedupID returns the deduplication ID with which the message is released from a delay topic.
func (o Origin) DedupID(topic kernel.TopicID) kernel.DedupID {
	return kernel.NewDedupID(o.appendTo(append([]byte(Header), topic[:]...)))
}

func (o Origin) appendTo(b []byte) []byte {
	return codec.AppendInt(codec.AppendInt(codec.AppendInt(b, o.Due), o.Level), o.Offset)
}

// Encode returns the value of Header.
func (e *Envelope) Encode() []byte {
	b := codec.AppendInt(codec.AppendInt(codec.AppendInt(nil, e.Leave), e.Due), e.TTL)
	b = codec.AppendFlags(codec.AppendString(codec.AppendString(b, e.Owner.Encode()), e.Client), e.DeadLetter)
	b = codec.AppendUint(codec.AppendUint(b, e.Denied), e.Created)
	b = e.Origin.appendTo(b)
	b = codec.AppendUint(codec.AppendString(b, e.Exchange), uint64(len(e.Keys)))
	for _, key := range e.Keys {
		b = codec.AppendString(b, key)
	}

	b = codec.AppendUint(b, uint64(len(e.Authors)))
	for _, author := range e.Authors {
		b = codec.AppendString(b, author.Encode())
	}

	b = codec.AppendUint(b, uint64(len(e.Logged)))
	for _, topic := range e.Logged {
		b = codec.AppendString(b, topic)
	}

	if e.Publisher != "" || e.PublisherClient != "" {
		b = codec.AppendString(codec.AppendString(b, e.Publisher), e.PublisherClient)
	}
	return b
}

// Read returns the envelope of a waiting message. ok is false if it has no valid one.
func Read(v *kernel.View) (e Envelope, ok bool) {
	headers := v.Headers()
	name, value, _ := headers.Next()
	r := codec.Reader{B: value}
	e.Leave = r.Int()
	e.Due = r.Int()
	e.TTL = r.Int()
	e.Owner = kernel.DecodeOwner(r.String())
	e.Client = r.String()
	r.Flags(&e.DeadLetter)
	e.Denied = r.Uint()
	e.Created = r.Uint()
	e.Origin = Origin{Due: r.Int(), Level: r.Int(), Offset: r.Int()}
	e.Exchange = r.String()
	for range r.Count() {
		e.Keys = append(e.Keys, r.String())
	}

	for range r.Count() {
		e.Authors = append(e.Authors, kernel.DecodeOwner(r.String()))
	}
	for range r.Count() {
		e.Logged = append(e.Logged, r.String())
	}

	if len(r.B) > 0 {
		e.Publisher = r.String()
		e.PublisherClient = r.String()
	}
	return e, string(name) == Header && r.Done() == nil && len(e.Keys) > 0
}

// Enter schedules the message's next level, counted from the given time, and returns
// it. The last level is rounded up, so a message is never early.
func (e *Envelope) Enter(from int64) (level int) {
	level, exact := slices.BinarySearch(routing.DelayLevels, e.Due-from)
	if !exact && level > 0 {
		level--
	}
	e.Leave = from + routing.DelayLevels[level]
	return level
}

// Strip returns the headers with which a message waits for delay milliseconds from now. The first element is left empty
// for the envelope. Strip removes the expiry header and sets e.TTL instead. The values alias those of headers.
func (e *Envelope) Strip(headers []kernel.Header, now, delay int64) []kernel.Header {
	held := make([]kernel.Header, 1, 1+len(headers))
	e.TTL = -1
	for _, h := range headers {
		switch h.Key {
		case kernel.HeaderDelay: // negated, as in RabbitMQ, so that it is not delayed again
			h.Value = strconv.AppendInt(nil, -delay, 10)
		case kernel.HeaderTable:
			h.Value = fieldtable.WithInteger(h.Value, kernel.HeaderDelay, -delay)
		case kernel.HeaderExpiresAt: // the TTL starts when the message reaches its queue
			at, _ := strconv.ParseInt(string(h.Value), 10, 64)
			e.TTL = max(at-now, 0)
			continue
		}
		held = append(held, h)
	}
	return held
}

// Release returns the record to publish for the waiting record held, which is now due. The result aliases held, which
// is not changed.
func (e *Envelope) Release(held *kernel.Record, now int64) *kernel.Record {
	r := *held
	r.Headers = slices.Clip(r.Headers[1:])
	index := func(name string) int {
		return slices.IndexFunc(r.Headers, func(h kernel.Header) bool { return h.Key == name })
	}
	r.Timestamp = now

	if e.TTL >= 0 {
		// The deadline must precede HeaderTTL, which overrides it in AMQP deliveries.
		at := index(kernel.HeaderTTL)
		if at < 0 {
			at = len(r.Headers)
		}
		r.Headers = slices.Insert(r.Headers, at, kernel.Header{
			Key:   kernel.HeaderExpiresAt,
			Value: strconv.AppendInt(nil, now+e.TTL, 10),
		})
	}
	return &r
}
