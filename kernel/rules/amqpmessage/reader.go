package amqpmessage

import (
	"bytes"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// Reader converts stored records to messages, reusing its buffers. The zero value is ready to use.
// It is not safe for concurrent use.
type Reader struct {
	// These describe the last record that was read. They alias it and the Reader's buffers.
	Exchange, Key string
	Properties    Properties

	table []byte // encoded header table
	spare []byte // swapped with table when that is rewritten
	text  []byte // storage for generated strings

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

// Trim frees buffers that a message with many headers enlarged.
func (e *Reader) Trim() {
	if cap(e.table) > keptText {
		e.table, e.Properties.Headers = nil, nil
	}
	if cap(e.spare) > keptText {
		e.spare = nil
	}
	if cap(e.text) > keptText {
		e.text = nil
	}
}

// Read converts a record of a topic.
func (e *Reader) Read(v *kernel.View, topic string) {
	e.Properties = Properties{Flags: HasDeliveryMode, DeliveryMode: deliveryPersistent}
	e.table, e.text = e.table[:0], e.text[:0]
	e.Exchange = ""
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
		e.table = fieldtable.AppendBoolField(e.table, headerTombstone, true)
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
		e.Properties.Flags |= HasHeaders
		e.Properties.Headers = e.rawTable
	case len(e.table) > 0:
		e.Properties.Flags |= HasHeaders
		e.Properties.Headers = e.table
	}
	e.renameDedupID()
}

// renameDedupID gives kernel.HeaderDedup the name kernel.HeaderOriginalDedup. It replaces a header
// of that name, which the publisher copied from an earlier delivery.
func (e *Reader) renameDedupID() {
	table := e.Properties.Headers
	if !bytes.Contains(table, bytesOf(kernel.HeaderDedup)) || !fieldtable.Has(table, kernel.HeaderDedup) {
		return
	}
	out, rest := e.spare[:0], table
	for w := fieldtable.WalkTable(table); w.Next(); rest = w.Rest() {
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
	e.Properties.Headers = e.table
	e.hasRawTable = false
}

// header converts one record header. Of several that map to a property, the first wins.
func (e *Reader) header(name string, value []byte) {
	switch name {
	case kernel.HeaderExchange:
		e.Exchange, e.hasExchange = alias(value), true
	case kernel.HeaderRoute:
		e.route, e.hasRoute = value, true
	case kernel.HeaderQoS:
		e.qos(value)
	case kernel.HeaderDeliveryMode:
		if n, err := strconv.ParseUint(alias(value), 10, 8); err == nil {
			e.Properties.DeliveryMode = uint8(n)
		}
	case kernel.HeaderExpiresAt:
		e.expiration(value)
	case kernel.HeaderTTL:
		// It follows HeaderExpiresAt and overrides it: an AMQP publisher's
		// expiration is delivered unchanged.
		if len(value) <= maxShort {
			e.Properties.Expiration = value
		}
	case kernel.HeaderRetain:
		e.table = fieldtable.AppendBoolField(e.table, headerRetain, true)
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
		e.identity = fieldtable.AppendLongstrField(e.identity, name, value)
	case kernel.HeaderFromKafka:
		e.fromKafka = true
	case kernel.HeaderPriority:
		if e.Properties.Has(HasPriority) {
			return
		}
		if n, err := strconv.ParseUint(alias(value), 10, 8); err == nil {
			e.Properties.Flags |= HasPriority
			e.Properties.Priority = uint8(n)
			return
		}
		e.field(name, value)
	case kernel.HeaderTimestamp:
		if e.Properties.Has(HasTimestamp) {
			return
		}
		if n, err := strconv.ParseUint(alias(value), 10, 64); err == nil {
			e.Properties.Flags |= HasTimestamp
			e.Properties.Timestamp = n
			return
		}
		e.field(name, value)
	default:
		e.namedHeader(name, value)
	}
}

// namedHeader converts a text property or an application header.
func (e *Reader) namedHeader(name string, value []byte) {
	if len(name) > len(kernel.HeaderReserved) && name[:len(kernel.HeaderReserved)] == kernel.HeaderReserved {
		if own, ok := bytes.CutPrefix(bytesOf(name), bytesOf(kernel.HeaderUser)); ok && !kernel.IsPublisherHeader(alias(own)) {
			e.field(alias(own), value)
		}
		return // other reserved headers are hidden
	}
	if isPropertyName(name) && len(value) <= maxShort && value != nil && (e.hasExchange || utf8.Valid(value)) {
		for i := range textProperties {
			if t := &textProperties[i]; t.name == name {
				if !e.Properties.Has(t.flag) {
					e.Properties.Flags |= t.flag
					*t.of(&e.Properties) = value
				}
				return
			}
		}
	}
	e.field(name, value)
}

const maxShort = 255 // bytes of a short string

// field adds an entry to the header table.
func (e *Reader) field(name string, value []byte) {
	switch {
	case value == nil:
		e.table = fieldtable.AppendVoidField(e.table, name)
	case utf8.Valid(value):
		e.table = fieldtable.AppendLongstrField(e.table, name, value)
	default:
		e.table = fieldtable.AppendBytesField(e.table, name, value)
	}
}

func (e *Reader) qos(value []byte) {
	e.hasQoS = true
	switch {
	case len(value) == 0:
		e.Properties.Flags &^= HasDeliveryMode
	case value[0] == '0':
		e.Properties.DeliveryMode = deliveryTransient
	}
}

// expiration sets the expiration property to the remaining time to live.
func (e *Reader) expiration(value []byte) {
	at, err := strconv.ParseInt(alias(value), 10, 64)
	if err != nil {
		return
	}
	start := len(e.text)
	e.text = strconv.AppendInt(e.text, max(at-kernel.Millis(), 0), 10)
	e.Properties.Flags |= HasExpiration
	e.Properties.Expiration = e.text[start:len(e.text):len(e.text)]
}

// address sets the exchange and routing key according to the publishing protocol.
func (e *Reader) address(v *kernel.View, topic string) {
	switch {
	case e.hasExchange && e.hasRoute:
		e.Key = alias(e.route)
		e.recordKey(v.Key)
	case e.hasExchange:
		e.Key = alias(v.Key)
	case e.hasQoS:
		name := v.Key
		if e.hasRoute {
			name = e.route
			e.recordKey(v.Key)
		}
		if bytes.Contains(e.table, bytesOf(headerTopic)) { // a user property must not pose as the topic name
			e.table = fieldtable.Keep(e.table, func(name, _ []byte) bool { return string(name) != headerTopic })
		}
		if queue, ok := bytes.CutPrefix(name, bytesOf(kernel.QueueAddressPrefix)); ok {
			e.Key, e.isReply = alias(queue), true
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
		e.Exchange, e.Key = kernel.ExchangeTopic, alias(made)
	default:
		e.Key = topic
		e.recordKey(v.Key)
	}
}

// recordKey exposes a record key that differs from the routing key as a header.
func (e *Reader) recordKey(key []byte) {
	if key == nil {
		return
	}
	if bytes.Contains(e.table, bytesOf(kernel.HeaderKey)) { // the key takes precedence over such a header
		e.table = fieldtable.Keep(e.table, func(name, _ []byte) bool { return string(name) != kernel.HeaderKey })
	}
	e.field(kernel.HeaderKey, key)
}

// headerTimestampMillis is the header in which RabbitMQ gives a timestamp in milliseconds.
const headerTimestampMillis = "timestamp_in_ms"

// recordTimestamp shows the timestamp of a Kafka record, unless it has none. Headers of
// the producer with the same names take precedence.
func (e *Reader) recordTimestamp(millis int64) {
	if millis < 0 {
		return
	}
	if !e.Properties.Has(HasTimestamp) {
		e.Properties.Flags |= HasTimestamp
		e.Properties.Timestamp = uint64(millis / 1000)
	}
	e.table = fieldtable.AppendLongField(e.table, headerTimestampMillis, millis)
}

// firstFields removes, in place, the entries of an encoded table whose name occurred
// before. Clients decode a table into a map, so they would see the last one.
func firstFields(table []byte) []byte {
	if !mayHaveDuplicates(table) {
		return table
	}
	seen := make(map[string]bool)
	return fieldtable.Keep(table, func(name, _ []byte) bool {
		first := !seen[string(name)]
		seen[string(name)] = true
		return first
	})
}

// mayHaveDuplicates checks a small table for duplicate names without allocating. It
// returns true for a large one.
func mayHaveDuplicates(table []byte) bool {
	names := make([]string, 0, 32)
	for w := fieldtable.WalkTable(table); w.Next(); {
		if len(names) == cap(names) || slices.Contains(names, alias(w.Name)) {
			return true
		}
		names = append(names, alias(w.Name))
	}
	return false
}

// setCorrelationID sets the correlation-id property. An ID from another protocol that
// is too long or not UTF-8 becomes a header instead.
func (e *Reader) setCorrelationID() {
	id := e.correlation
	if id == nil {
		return
	}
	if len(id) <= maxShort && (e.hasExchange || e.isReply || utf8.Valid(id)) {
		e.Properties.Flags |= HasCorrelationID
		e.Properties.CorrelationID = id
		return
	}
	e.field(headerCorrelation, id)
}

// Headers that the broker adds to deliveries.
const (
	HeaderDeliveryCount = "x-delivery-count"  // number of times a quorum queue message was requeued
	HeaderDropped       = "x-headers-dropped" // headers were dropped to fit frame_max

	// brokerHeadersSize is the encoded size of these headers and x-tombstone. The shorter
	// x-stream-offset can take the place of x-delivery-count.
	brokerHeadersSize = 1 + len(HeaderDeliveryCount) + 1 + 8 + 1 + len(HeaderDropped) + 1 + 1 + 1 + len(headerTombstone) + 1 + 1
)

// Counter is an integer header that the broker sets on a delivery. The zero value is none.
type Counter struct {
	Name  string
	Value int64
}

// ReplaceHeader removes the publisher's headers of that name and appends added.
func (e *Reader) ReplaceHeader(name string, added Counter) {
	p := &e.Properties
	present := bytes.Contains(p.Headers, bytesOf(name))
	if !present && added.Name == "" {
		return
	}
	if e.hasRawTable {
		e.table = append(e.table[:0], e.rawTable...)
	}
	if present {
		e.table = fieldtable.Keep(e.table, func(field, _ []byte) bool { return string(field) != name })
	}
	if added.Name != "" {
		e.table = fieldtable.AppendLongField(e.table, added.Name, added.Value)
	}
	p.Flags |= HasHeaders
	p.Headers = e.table
}

// truncateTable keeps the entries that fit into room bytes, leaving space for the
// broker's headers, which the caller adds again.
func truncateTable(table []byte, room int, added string) []byte {
	room -= brokerHeadersSize
	return fieldtable.Keep(table, func(name, entry []byte) bool {
		if len(entry) > room || string(name) == added || string(name) == headerTombstone {
			return false
		}
		room -= len(entry)
		return true
	})
}

// deathHeader is an x-first-death-* or x-last-death-* header.
type deathHeader struct {
	name  string
	value []byte
}

// takeDeathHeader consumes a dead-letter header and reports whether name is one. These
// headers are trusted only in records that the broker encoded.
func (e *Reader) takeDeathHeader(name string, value []byte) bool {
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
func (e *Reader) appendDeaths() {
	if e.hasRawTable {
		e.table = append(e.table[:0], e.rawTable...)
		e.hasRawTable = false
	}
	e.table = fieldtable.Keep(e.table, func(name, _ []byte) bool { return !kernel.IsDeathHeader(string(name)) })
	var list fieldtable.Array
	for _, d := range kernel.ReadDeaths(e.deaths) {
		keys := make(fieldtable.Array, len(d.RoutingKeys))
		for i, k := range d.RoutingKeys {
			keys[i] = k
		}
		t := fieldtable.Table{
			{Name: "count", Value: d.Count},
			{Name: "reason", Value: string(d.Reason)},
			{Name: "queue", Value: d.Queue},
			{Name: "time", Value: fieldtable.Timestamp(max(d.Time, 0))},
			{Name: "exchange", Value: d.Exchange},
			{Name: "routing-keys", Value: keys},
		}
		if d.Expiration != "" {
			t = append(t, fieldtable.Field{Name: "original-expiration", Value: d.Expiration})
		}
		list = append(list, t)
	}
	e.table = append(e.table, fieldtable.Encode(fieldtable.Table{{Name: kernel.HeaderDeath, Value: list}})...) // without its length
	for _, d := range e.deathHeaders {
		e.table = fieldtable.AppendLongstrField(e.table, d.name, d.value)
	}
}

// Truncate shrinks the headers of the last message by at least over bytes, keeps the added Counter and
// sets HeaderDropped. A message from another protocol loses only the headers that do not fit. An AMQP
// message loses its whole table, because the application may rely on all of it.
func (e *Reader) Truncate(over int, added Counter) {
	p := &e.Properties
	if e.hasExchange {
		e.table = e.table[:0]
	} else {
		e.table = truncateTable(append(e.table[:0], p.Headers...), len(p.Headers)-over, added.Name)
		if e.tombstone {
			e.table = fieldtable.AppendBoolField(e.table, headerTombstone, true)
		}
	}
	if added.Name != "" {
		e.table = fieldtable.AppendLongField(e.table, added.Name, added.Value)
	}
	e.table = fieldtable.AppendBoolField(e.table, HeaderDropped, true)
	p.Headers = e.table
}
