package amqp

import (
	"bytes"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// encoder converts stored records to AMQP messages, reusing its buffers. It is guarded
// by conn.out.mu.
type encoder struct {
	props   wire.Properties
	deliver wire.BasicDeliver
	getOk   wire.BasicGetOk
	table   []byte // encoded header table
	spare   []byte // swapped with table when that is rewritten
	text    []byte // storage for generated strings

	exchange, key string
	route         []byte // routing key, if it differs from the record key
	correlation   []byte
	responseTopic []byte        // MQTT Response Topic
	identity      []byte        // encoded identity headers
	isReply       bool          // an MQTT reply to a queue
	rawTable      []byte        // the header table as published
	deaths        []byte        // value of x-death
	deathHeaders  []deathHeader // the other dead-letter headers
	hasExchange   bool
	hasQoS        bool
	hasRoute      bool
	hasRawTable   bool
	fromKafka     bool // the record, or the original of this dead letter, came from a Kafka producer
	tombstone     bool
}

// appendDelivery appends all frames of a delivery.
func (e *encoder) appendDelivery(b []byte, k *consumer, tag uint64, d *kernel.Delivery) []byte {
	e.read(d.Record, k.topic)
	e.finish(k, d)
	e.deliver = wire.BasicDeliver{
		ConsumerTag: k.tag, DeliveryTag: tag, Redelivered: d.Redelivered, Exchange: e.exchange, RoutingKey: e.key,
	}
	b = wire.AppendMethod(b, k.ch.id, &e.deliver)
	b = wire.AppendContent(b, k.ch.id, &e.props, d.Record.Value, k.ch.c.frameMax)
	e.trim()
	return b
}

// appendGetOk appends basic.get-ok and its content frames.
func (e *encoder) appendGetOk(b []byte, k *consumer, tag uint64, d *kernel.Delivery, ready int64) []byte {
	e.read(d.Record, k.topic)
	e.finish(k, d)
	e.getOk = wire.BasicGetOk{
		DeliveryTag: tag, Redelivered: d.Redelivered, Exchange: e.exchange, RoutingKey: e.key, MessageCount: count32(ready),
	}
	b = wire.AppendMethod(b, k.ch.id, &e.getOk)
	b = wire.AppendContent(b, k.ch.id, &e.props, d.Record.Value, k.ch.c.frameMax)
	e.trim()
	return b
}

// trim frees buffers that a message with many headers enlarged.
func (e *encoder) trim() {
	if cap(e.table) > keptText {
		e.table, e.props.Headers = nil, nil
	}
	if cap(e.spare) > keptText {
		e.spare = nil
	}
	if cap(e.text) > keptText {
		e.text = nil
	}
}

// read fills props, exchange and key from a record. They alias the record.
func (e *encoder) read(v *kernel.View, topic string) {
	e.props = wire.Properties{Flags: wire.HasDeliveryMode, DeliveryMode: deliveryPersistent}
	e.table, e.text = e.table[:0], e.text[:0]
	e.exchange = ""
	e.route = nil
	e.correlation = nil
	e.rawTable = nil
	e.deaths = nil
	e.deathHeaders = e.deathHeaders[:0]
	e.responseTopic = nil
	e.identity = e.identity[:0]
	e.isReply = false
	e.hasExchange = false
	e.hasQoS = false
	e.hasRoute = false
	e.hasRawTable = false

	it := v.Headers()
	own := v.IsBrokerEncoded()
	e.fromKafka = !own
	for name, value, ok := it.Next(); ok; name, value, ok = it.Next() {
		switch {
		case own && e.takeDeathHeader(alias(name), value):
		case !own && alias(name) == kernel.HeaderUserID:
			// The property is validated at publish; a Kafka producer's header is not.
			e.field(kernel.HeaderUserID, value)
		case own || !bytes.HasPrefix(name, bytesOf(kernel.HeaderReserved)):
			e.header(alias(name), value)
		}
	}
	e.address(v, topic)
	if !e.offerReply() {
		e.setCorrelationID()
	}
	e.tombstone = v.Value == nil
	if e.tombstone {
		e.table = wire.AppendBoolField(e.table, headerTombstone, true)
	}
	if e.fromKafka {
		e.recordTimestamp(v.Timestamp)
	}
	if !e.hasExchange || e.deaths != nil { // only an AMQP publisher's own duplicates are kept
		e.table = firstFields(e.table)
	}
	if e.deaths != nil {
		e.appendDeaths()
	}
	if len(e.identity) > 0 {
		if e.hasRawTable {
			e.table, e.hasRawTable = append(e.table[:0], e.rawTable...), false
		}
		e.table = append(e.table, e.identity...)
	}
	switch {
	case e.hasRawTable:
		e.props.Flags |= wire.HasHeaders
		e.props.Headers = e.rawTable
	case len(e.table) > 0:
		e.props.Flags |= wire.HasHeaders
		e.props.Headers = e.table
	}
	e.renameDedupID()
}

// renameDedupID gives kernel.HeaderDedup the name kernel.HeaderOriginalDedup. It replaces a header
// of that name, which the publisher copied from an earlier delivery.
func (e *encoder) renameDedupID() {
	table := e.props.Headers
	if !bytes.Contains(table, bytesOf(kernel.HeaderDedup)) || !hasField(table, kernel.HeaderDedup) {
		return
	}
	out, rest := e.spare[:0], table
	for w := wire.WalkTable(table); w.Next(); rest = w.Rest() {
		entry := rest[:len(rest)-len(w.Rest())]
		switch alias(w.Name) {
		case kernel.HeaderOriginalDedup:
		case kernel.HeaderDedup:
			out = append(out, byte(len(kernel.HeaderOriginalDedup)))
			out = append(out, kernel.HeaderOriginalDedup...)
			out = append(out, entry[1+len(w.Name):]...)
		default:
			out = append(out, entry...)
		}
	}
	e.table, e.spare = out, e.table
	e.props.Headers = e.table
	e.hasRawTable = false
}

// hasField reports whether an encoded table has an entry of that name.
func hasField(table []byte, name string) bool {
	for w := wire.WalkTable(table); w.Next(); {
		if alias(w.Name) == name {
			return true
		}
	}
	return false
}

// header converts one record header. Of several that map to a property, the first wins.
func (e *encoder) header(name string, value []byte) {
	switch name {
	case kernel.HeaderExchange:
		e.exchange, e.hasExchange = alias(value), true
	case kernel.HeaderRoute:
		e.route, e.hasRoute = value, true
	case kernel.HeaderQoS:
		e.qos(value)
	case kernel.HeaderDeliveryMode:
		if n, err := strconv.ParseUint(alias(value), 10, 8); err == nil {
			e.props.DeliveryMode = uint8(n)
		}
	case kernel.HeaderExpiresAt:
		e.expiration(value)
	case kernel.HeaderTTL:
		// It follows HeaderExpiresAt and overrides it: an AMQP publisher's
		// expiration is delivered unchanged.
		if len(value) <= maxShort {
			e.props.Expiration = value
		}
	case kernel.HeaderRetain:
		e.table = wire.AppendBoolField(e.table, headerRetain, true)
	case kernel.HeaderTable:
		e.rawTable, e.hasRawTable = value, true
	case kernel.HeaderCorrelationID:
		if e.correlation == nil {
			e.correlation = value
		}
	case kernel.HeaderReplyToTopic:
		if e.responseTopic == nil {
			e.responseTopic = value
		}
		e.field(name, value)
	case kernel.HeaderPublisherUser, kernel.HeaderPublisherClient:
		e.identity = wire.AppendLongstrField(e.identity, name, value)
	case kernel.HeaderFromKafka:
		e.fromKafka = true
	case kernel.HeaderPriority:
		if e.props.Has(wire.HasPriority) {
			return
		}
		if n, err := strconv.ParseUint(alias(value), 10, 8); err == nil {
			e.props.Flags |= wire.HasPriority
			e.props.Priority = uint8(n)
			return
		}
		e.field(name, value)
	case kernel.HeaderTimestamp:
		if e.props.Has(wire.HasTimestamp) {
			return
		}
		if n, err := strconv.ParseUint(alias(value), 10, 64); err == nil {
			e.props.Flags |= wire.HasTimestamp
			e.props.Timestamp = n
			return
		}
		e.field(name, value)
	default:
		e.namedHeader(name, value)
	}
}

// namedHeader converts a text property or an application header.
func (e *encoder) namedHeader(name string, value []byte) {
	if len(name) > len(kernel.HeaderReserved) && name[:len(kernel.HeaderReserved)] == kernel.HeaderReserved {
		if own, ok := bytes.CutPrefix(bytesOf(name), bytesOf(kernel.HeaderUser)); ok && !kernel.IsPublisherHeader(alias(own)) {
			e.field(alias(own), value)
		}
		return // other reserved headers are hidden
	}
	if isPropertyName(name) && len(value) <= maxShort && value != nil && (e.hasExchange || utf8.Valid(value)) {
		for i := range textProperties {
			if t := &textProperties[i]; t.name == name {
				if !e.props.Has(t.flag) {
					e.props.Flags |= t.flag
					*t.of(&e.props) = value
				}
				return
			}
		}
	}
	e.field(name, value)
}

const maxShort = 255 // bytes of a short string

// field adds an entry to the header table.
func (e *encoder) field(name string, value []byte) {
	switch {
	case value == nil:
		e.table = wire.AppendVoidField(e.table, name)
	case utf8.Valid(value):
		e.table = wire.AppendLongstrField(e.table, name, value)
	default:
		e.table = wire.AppendBytesField(e.table, name, value)
	}
}

func (e *encoder) qos(value []byte) {
	e.hasQoS = true
	switch {
	case len(value) == 0:
		e.props.Flags &^= wire.HasDeliveryMode
	case value[0] == '0':
		e.props.DeliveryMode = deliveryTransient
	}
}

// expiration sets the expiration property to the remaining time to live.
func (e *encoder) expiration(value []byte) {
	at, err := strconv.ParseInt(alias(value), 10, 64)
	if err != nil {
		return
	}
	start := len(e.text)
	e.text = strconv.AppendInt(e.text, max(at-kernel.Millis(), 0), 10)
	e.props.Flags |= wire.HasExpiration
	e.props.Expiration = e.text[start:len(e.text):len(e.text)]
}

// address sets the exchange and routing key according to the publishing protocol.
func (e *encoder) address(v *kernel.View, topic string) {
	switch {
	case e.hasExchange && e.hasRoute:
		e.key = alias(e.route)
		e.recordKey(v.Key)
	case e.hasExchange:
		e.key = alias(v.Key)
	case e.hasQoS:
		name := v.Key
		if e.hasRoute {
			name = e.route
			e.recordKey(v.Key)
		}
		if bytes.Contains(e.table, bytesOf(headerTopic)) { // a user property must not pose as the topic name
			e.table = keepFields(e.table, func(name, _ []byte) bool { return string(name) != headerTopic })
		}
		if queue, ok := bytes.CutPrefix(name, bytesOf(kernel.QueueAddressPrefix)); ok {
			e.key, e.isReply = alias(queue), true
			return
		}
		// The routing key may be truncated, and does not show which dots were separators.
		if len(name) > maxShort || bytes.IndexByte(name, '.') >= 0 {
			e.field(headerTopic, name)
		}
		start := len(e.text)
		e.text = append(e.text, name...)
		made := e.text[start:]
		for i := range made {
			if made[i] == '/' {
				made[i] = '.'
			}
		}
		e.exchange, e.key = kernel.ExchangeTopic, alias(made)
	default:
		e.key = topic
		e.recordKey(v.Key)
	}
}

// recordKey exposes a record key that differs from the routing key as a header.
func (e *encoder) recordKey(key []byte) {
	if key == nil {
		return
	}
	if bytes.Contains(e.table, bytesOf(kernel.HeaderKey)) { // the key takes precedence over such a header
		e.table = keepFields(e.table, func(name, _ []byte) bool { return string(name) != kernel.HeaderKey })
	}
	e.field(kernel.HeaderKey, key)
}

// headerTimestampMillis is the header in which RabbitMQ gives a timestamp in milliseconds.
const headerTimestampMillis = "timestamp_in_ms"

// recordTimestamp shows the timestamp of a Kafka record, unless it has none. Headers of
// the producer with the same names take precedence.
func (e *encoder) recordTimestamp(millis int64) {
	if millis < 0 {
		return
	}
	if !e.props.Has(wire.HasTimestamp) {
		e.props.Flags |= wire.HasTimestamp
		e.props.Timestamp = uint64(millis / 1000)
	}
	e.table = wire.AppendLongField(e.table, headerTimestampMillis, millis)
}

// firstFields removes, in place, the entries of an encoded table whose name occurred
// before. Clients decode a table into a map, so they would see the last one.
func firstFields(table []byte) []byte {
	if !mayHaveDuplicates(table) {
		return table
	}
	seen := make(map[string]bool)
	return keepFields(table, func(name, _ []byte) bool {
		first := !seen[string(name)]
		seen[string(name)] = true
		return first
	})
}

// mayHaveDuplicates checks a small table for duplicate names without allocating. It
// returns true for a large one.
func mayHaveDuplicates(table []byte) bool {
	names := make([]string, 0, 32)
	for w := wire.WalkTable(table); w.Next(); {
		if len(names) == cap(names) || slices.Contains(names, alias(w.Name)) {
			return true
		}
		names = append(names, alias(w.Name))
	}
	return false
}

// setCorrelationID sets the correlation-id property. An ID from another protocol that
// is too long or not UTF-8 becomes a header instead.
func (e *encoder) setCorrelationID() {
	id := e.correlation
	if id == nil {
		return
	}
	if len(id) <= maxShort && (e.hasExchange || e.isReply || utf8.Valid(id)) {
		e.props.Flags |= wire.HasCorrelationID
		e.props.CorrelationID = id
		return
	}
	e.field(headerCorrelation, id)
}

// Headers that the broker adds to deliveries.
const (
	headerDeliveryCount = "x-delivery-count"  // number of times a quorum queue message was requeued
	headerDropped       = "x-headers-dropped" // headers were dropped to fit frame_max

	// brokerHeadersSize is the encoded size of these headers and x-tombstone. The shorter
	// x-stream-offset can take the place of x-delivery-count.
	brokerHeadersSize = 1 + len(headerDeliveryCount) + 1 + 8 + 1 + len(headerDropped) + 1 + 1 + 1 + len(headerTombstone) + 1 + 1
)

// counter is an integer header that the broker sets on a delivery. The zero value is none.
type counter struct {
	name  string
	value int64
}

// finish applies the consumer-specific changes to the message decoded by read.
func (e *encoder) finish(k *consumer, d *kernel.Delivery) {
	var added counter
	switch {
	case k.replay:
		added = counter{argStreamOffset, d.Offset}
		e.replaceHeader(argStreamOffset, added)
	case k.m != nil && k.m.Type() == kernel.Quorum:
		if d.Failed > 0 {
			added = counter{headerDeliveryCount, int64(d.Failed)}
		}
		e.replaceHeader(headerDeliveryCount, added)
	}
	e.truncateHeaders(&e.props, k.ch.c, !e.hasExchange, added)
}

// replaceHeader removes the publisher's headers of that name and appends added.
func (e *encoder) replaceHeader(name string, added counter) {
	p := &e.props
	present := bytes.Contains(p.Headers, bytesOf(name))
	if !present && added.name == "" {
		return
	}
	if e.hasRawTable {
		e.table = append(e.table[:0], e.rawTable...)
	}
	if present {
		e.table = keepFields(e.table, func(field, _ []byte) bool { return string(field) != name })
	}
	if added.name != "" {
		e.table = wire.AppendLongField(e.table, added.name, added.value)
	}
	p.Flags |= wire.HasHeaders
	p.Headers = e.table
}

// truncateHeaders shrinks the header frame to the connection's frame_max. A header
// frame cannot be split, and clients disconnect on an oversized one. A message from
// another protocol loses only the headers that do not fit. An AMQP message loses its
// whole table, because the application may rely on all of it. Properties always fit:
// each is at most 255 bytes. The caller holds out.mu.
func (e *encoder) truncateHeaders(p *wire.Properties, c *conn, foreign bool, added counter) {
	over := p.HeaderFrameSize() - c.frameMax
	if over <= 0 {
		return
	}
	if foreign {
		e.table = truncateTable(append(e.table[:0], p.Headers...), len(p.Headers)-over, added.name)
	} else {
		e.table = e.table[:0]
	}
	if foreign && e.tombstone {
		e.table = wire.AppendBoolField(e.table, headerTombstone, true)
	}
	if added.name != "" {
		e.table = wire.AppendLongField(e.table, added.name, added.value)
	}
	e.table = wire.AppendBoolField(e.table, headerDropped, true)
	p.Headers = e.table
	c.counters.HeadersDropped.Add(1)
	if !c.loggedTruncation {
		c.loggedTruncation = true
		c.log.Warn().Stringer("peer", c.nc.RemoteAddr()).Str("user", c.user).Int("frame_max", c.frameMax).
			Msg("message headers exceed the frame_max of an AMQP client; delivering without them")
	}
}

// truncateTable keeps the entries that fit into room bytes, leaving space for the
// broker's headers, which the caller adds again.
func truncateTable(table []byte, room int, added string) []byte {
	room -= brokerHeadersSize
	return keepFields(table, func(name, entry []byte) bool {
		if len(entry) > room || string(name) == added || string(name) == headerTombstone {
			return false
		}
		room -= len(entry)
		return true
	})
}

// keepFields filters the entries of an encoded table in place.
func keepFields(content []byte, keep func(name, entry []byte) bool) []byte {
	kept, rest := content[:0], content
	for w := wire.WalkTable(content); w.Next(); {
		entry := rest[:len(rest)-len(w.Rest())]
		rest = w.Rest()
		if keep(w.Name, entry) {
			kept = append(kept, entry...)
		}
	}
	return kept
}

// deathHeader is an x-first-death-* or x-last-death-* header.
type deathHeader struct {
	name  string
	value []byte
}

// takeDeathHeader consumes a dead-letter header and reports whether name is one. These
// headers are trusted only in records that the broker encoded.
func (e *encoder) takeDeathHeader(name string, value []byte) bool {
	if len(name) < len(kernel.HeaderDeath) || name[:2] != "x-" || !kernel.IsDeathHeader(name) {
		return false
	}
	if name == kernel.HeaderDeath {
		e.deaths = value
	} else {
		e.deathHeaders = append(e.deathHeaders, deathHeader{name, value})
	}
	return true
}

// appendDeaths adds the dead-letter history to the header table in RabbitMQ's format,
// replacing any publisher headers of the same names.
func (e *encoder) appendDeaths() {
	if e.hasRawTable {
		e.table = append(e.table[:0], e.rawTable...)
		e.hasRawTable = false
	}
	e.table = keepFields(e.table, func(name, _ []byte) bool { return !kernel.IsDeathHeader(string(name)) })
	var list wire.Array
	for _, d := range kernel.ReadDeaths(e.deaths) {
		keys := make(wire.Array, len(d.RoutingKeys))
		for i, k := range d.RoutingKeys {
			keys[i] = k
		}
		t := wire.Table{
			{Name: "count", Value: d.Count},
			{Name: "reason", Value: string(d.Reason)},
			{Name: "queue", Value: d.Queue},
			{Name: "time", Value: wire.Timestamp(max(d.Time, 0))},
			{Name: "exchange", Value: d.Exchange},
			{Name: "routing-keys", Value: keys},
		}
		if d.Expiration != "" {
			t = append(t, wire.Field{Name: "original-expiration", Value: d.Expiration})
		}
		list = append(list, t)
	}
	e.table = append(e.table, wire.AppendTable(nil, wire.Table{{Name: kernel.HeaderDeath, Value: list}})[4:]...) // without its length
	for _, d := range e.deathHeaders {
		e.table = wire.AppendLongstrField(e.table, d.name, d.value)
	}
}
