package amqp10

import (
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// identityPrefix precedes the name of an identity header in an annotation. The bare message must not
// change, so the broker cannot add it to the application properties.
const identityPrefix = "x-opt-"

// encoder converts records to messages. A record from AMQP 1.0 has its bare message in its stored form.
// Any other is translated from the form of AMQP 0-9-1. It is guarded by the lock of the Outbox.
type encoder struct {
	amqpmessage.Reader
	stored storedForm
	parsed wire.Message

	head      []byte // the message up to the record's value
	bareStart int    // head[bareStart:bareEnd] are the properties and application properties
	bareEnd   int
	values    []byte // storage for the fields of the properties
	pairs     int    // in the map that is being appended to head
}

// encode returns the message for a delivery. It aliases the record and the encoder.
func (e *encoder) encode(d *kernel.Delivery, from *source) outgoing {
	v := d.Record
	e.Read(v, from.topic)
	hasStoredForm := e.stored.read(v)

	e.head = e.head[:0]
	e.appendHeader(d, from)
	e.appendAnnotations(d, from, hasStoredForm)
	e.bareStart = len(e.head)

	var footer []byte
	if hasStoredForm {
		e.head = append(e.head, e.stored.sections...)
		e.bareEnd = len(e.head)
		e.head = append(e.head, e.stored.bodyPrefix...)
		footer = e.stored.footer
	} else {
		e.appendProperties()
		e.appendApplicationProperties()
		e.bareEnd = len(e.head)
		if !e.isEncodedBody(v.Value) {
			e.head = wire.AppendDataHeader(e.head, len(v.Value))
		}
	}
	return outgoing{parts: [3][]byte{e.head, v.Value, footer}, record: kernel.RecordID{Partition: d.Partition, Offset: d.Offset}}
}

// bare returns the properties and application properties of the last message.
func (e *encoder) bare() *wire.Message {
	if err := e.parsed.Parse(e.head[e.bareStart:e.bareEnd]); err != nil {
		e.parsed = wire.Message{} // unreachable: they were checked when they were published
	}
	return &e.parsed
}

// Trim frees the buffers that a large message has enlarged.
func (e *encoder) Trim() {
	e.Reader.Trim()
	e.stored, e.parsed = storedForm{}, wire.Message{}
	trim(&e.head, &e.values)
}

// isEncodedBody reports whether value holds the body sections of a message that has passed through AMQP
// 0-9-1. Other sections are not accepted, because they could forge the user-id.
func (e *encoder) isEncodedBody(value []byte) bool {
	if string(e.Properties.Type) != typeEncodedBody || len(value) == 0 {
		return false
	}
	return e.parsed.Parse(value) == nil && len(e.parsed.Body) == len(value)
}

func (e *encoder) appendHeader(d *kernel.Delivery, from *source) {
	p := &e.Properties
	h := wire.Header{
		Durable:       p.Has(amqpmessage.HasDeliveryMode) && p.DeliveryMode == 2,
		Priority:      wire.Optional{Value: uint32(p.Priority), Set: p.Has(amqpmessage.HasPriority)},
		FirstAcquirer: !d.Redelivered && !from.replays,
		DeliveryCount: uint32(max(d.Failed, 0)),
	}

	if p.Has(amqpmessage.HasExpiration) {
		ttl, err := strconv.ParseUint(alias(p.Expiration), 10, 64)
		h.TTL = wire.Optional{Value: uint32(min(ttl, math.MaxUint32)), Set: err == nil}
	}
	e.head = h.Append(e.head)
}

// key appends the key of an annotation. The caller appends its value.
func (e *encoder) key(name string) []byte {
	e.pairs++
	return wire.AppendSymbol(e.head, name)
}

// isRewritten reports whether the kernel changes a header of that name after the publish.
func isRewritten(name string) bool {
	switch name {
	case kernel.HeaderDelay, kernel.HeaderDedup, kernel.HeaderOriginalDedup:
		return true
	}
	return false
}

func (e *encoder) appendAnnotations(d *kernel.Delivery, from *source, hasStoredForm bool) {
	var start int
	e.head, start = wire.Begin(wire.AppendKind(e.head, wire.KindMessageAnnotations))
	e.pairs = 0

	e.head = wire.AppendString(e.key(annotationExchange), e.Exchange)
	e.head = appendText(e.key(annotationKey), e.Key)
	if from.replays {
		e.head = wire.AppendLong(e.key(annotationOffset), d.Offset)
	} else if from.quorum && d.Failed > 0 {
		e.head = wire.AppendLong(e.key(amqpmessage.HeaderDeliveryCount), int64(d.Failed))
	}

	if hasStoredForm {
		e.appendStoredAnnotations()
	} else if p := &e.Properties; p.Has(amqpmessage.HasType) && string(p.Type) != typeEncodedBody {
		e.head = appendText(e.key(annotationType), alias(p.Type))
	}

	for name, value := range e.headers {
		isDeath := kernel.IsDeathHeader(name)
		isPublishers := strings.HasPrefix(name, annotationPrefix) && !isSetOnDelivery(name)
		switch {
		case name == kernel.HeaderDeath:
			e.appendDeaths(d.Record)
		case kernel.IsPublisherHeader(name):
			e.head = appendField(e.key(identityPrefix+name), value)
		case name == headerCC && !hasStoredForm:
			e.head = appendField(e.key(annotationCC), value)
		case isDeath, isRewritten(name), isPublishers && !hasStoredForm && name != annotationType:
			e.head = appendField(e.key(name), value)
		}
	}
	e.head = wire.EndMap(e.head, start, e.pairs)
}

func (e *encoder) appendStoredAnnotations() {
	for pairs := e.stored.annotations.Map(); pairs.More(); {
		key, value := pairs.Next(), pairs.Next()
		if name, _ := key.Text(); !isSetOnDelivery(alias(name)) && !isRewritten(alias(name)) {
			e.head = append(append(e.head, key...), value...)
			e.pairs++
		}
	}
}

// appendDeaths appends the dead-letter history of a record, the most recent first.
func (e *encoder) appendDeaths(v *kernel.View) {
	encoded, ok := v.Header(kernel.HeaderDeath)
	if !ok || !v.IsBrokerEncoded() {
		return
	}

	var deaths []wire.Map
	for _, d := range kernel.ReadDeaths(encoded) {
		at := wire.Timestamp(d.Time * 1000)
		deaths = append(deaths, wire.Map{
			{Key: wire.Symbol("queue"), Value: d.Queue},
			{Key: wire.Symbol("reason"), Value: wire.Symbol(d.Reason)},
			{Key: wire.Symbol("count"), Value: uint64(d.Count)},
			{Key: wire.Symbol("first-time"), Value: at},
			{Key: wire.Symbol("last-time"), Value: at},
			{Key: wire.Symbol("exchange"), Value: d.Exchange},
			{Key: wire.Symbol("routing-keys"), Value: d.RoutingKeys},
		})
	}
	e.head = wire.Append(e.key(annotationDeaths), deaths)
}

// header is an entry of a header table.
type header struct {
	tag          byte
	value, entry []byte
}

// headers iterates over the header table of the last record.
func (e *encoder) headers(yield func(string, header) bool) {
	rest := e.Properties.Headers
	for w := fieldtable.WalkTable(rest); w.Next(); rest = w.Rest() {
		if !yield(alias(w.Name), header{w.Tag, w.Value, rest[:len(rest)-len(w.Rest())]}) {
			return
		}
	}
}

func appendField(b []byte, h header) []byte {
	if h.tag == 'S' {
		return appendText(b, alias(h.value))
	}
	table, err := fieldtable.Read(h.entry)
	if err != nil || len(table) != 1 {
		return wire.AppendNull(b) // unreachable: the walk has checked it
	}
	return wire.Append(b, fromField(table[0].Value))
}

// appendText appends a string, or a binary if text is not UTF-8.
func appendText(b []byte, text string) []byte {
	if utf8.ValidString(text) {
		return wire.AppendString(b, text)
	}
	return wire.AppendBinary(b, []byte(text))
}

func (e *encoder) appendProperties() {
	p := &e.Properties
	var to wire.Properties
	e.values = e.values[:0]
	// set takes the buffer with one more value. Earlier values stay valid when it has grown.
	set := func(field int, grown []byte) {
		to[field], e.values = grown[len(e.values):], grown
	}

	if p.Has(amqpmessage.HasMessageID) {
		set(wire.MessageID, appendID(e.values, p.MessageID))
	}
	if p.Has(amqpmessage.HasCorrelationID) {
		set(wire.CorrelationID, appendID(e.values, p.CorrelationID))
	}
	if p.Has(amqpmessage.HasUserID) {
		set(wire.UserID, wire.AppendBinary(e.values, p.UserID))
	}
	if p.Has(amqpmessage.HasReplyTo) {
		set(wire.ReplyTo, wire.AppendString(e.values, appendQueueAddress(nil, alias(p.ReplyTo))))
	}
	if p.Has(amqpmessage.HasContentType) && utf8.Valid(p.ContentType) {
		set(wire.ContentType, wire.AppendSymbol(e.values, p.ContentType))
	}
	if p.Has(amqpmessage.HasContentEncoding) && utf8.Valid(p.ContentEncoding) {
		set(wire.ContentEncoding, wire.AppendSymbol(e.values, p.ContentEncoding))
	}
	if p.Has(amqpmessage.HasTimestamp) && p.Timestamp <= math.MaxInt64/1000 {
		set(wire.CreationTime, wire.AppendTimestamp(e.values, wire.Timestamp(p.Timestamp*1000)))
	}
	if p.Has(amqpmessage.HasAppID) && utf8.Valid(p.AppID) {
		set(wire.GroupID, wire.AppendString(e.values, p.AppID))
	}
	e.head = to.Append(e.head)
}

// appendID appends a message-id or correlation-id. The text of a UUID becomes a UUID again, so that a
// reply from another protocol matches its request.
func appendID(b, id []byte) []byte {
	if uuid, ok := parseUUID(alias(id)); ok {
		return wire.Append(b, uuid)
	}
	return appendText(b, alias(id))
}

// appendApplicationProperties appends the headers that are not annotations. The section cannot hold
// tables and arrays (section 3.2.5).
func (e *encoder) appendApplicationProperties() {
	b, start := wire.Begin(wire.AppendKind(e.head, wire.KindApplicationProperties))
	count := 0
	for name, h := range e.headers {
		isAnnotation := strings.HasPrefix(name, annotationPrefix) || kernel.IsPublisherHeader(name)
		if !isAnnotation && h.tag != 'F' && h.tag != 'A' && utf8.ValidString(name) {
			b = appendField(wire.AppendString(b, name), h)
			count++
		}
	}

	if count > 0 {
		e.head = wire.EndMap(b, start, count)
	}
}
