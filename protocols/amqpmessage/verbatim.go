package amqpmessage

import (
	"math"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
)

// Strict clients, such as aio-pika, close their connection if a text property is not UTF-8, or if the timestamp is too
// large to be in seconds. A record header therefore becomes a property only if it is valid as one, and otherwise stays
// a header.
//
// The properties of an AMQP publisher are the exception: they are delivered as published, as in RabbitMQ. The address
// of a record does not show who has published it, because dead letters, routes and shovels replace the address. So
// Builder marks a record that has an invalid property, and every copy keeps the mark among its other headers.

// headerVerbatim is that mark. It precedes the headers that hold the properties.
const headerVerbatim = kernel.HeaderReserved + "verbatim"

// maxTimestamp is the largest timestamp that is taken for Unix seconds. It is in the year 2106.
const maxTimestamp = math.MaxUint32

// hasInvalidProperty reports whether a record needs headerVerbatim to keep all the properties in p.
func hasInvalidProperty(p *Properties) bool {
	for i := range textProperties {
		if t := &textProperties[i]; p.Has(t.flag) && !utf8.Valid(*t.of(p)) {
			return true
		}
	}
	return p.Has(HasTimestamp) && p.Timestamp > maxTimestamp
}
