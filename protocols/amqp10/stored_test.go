package amqp10

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

func TestFormatOfStoredMessages(t *testing.T) {
	formats.Golden(t, "amqp10", func(version.Number) map[string][]byte {
		full := amqpmessage.AMQP10Form{
			Annotations: wire.Append(nil, wire.Map{{Key: wire.Symbol("x-a"), Value: "b"}}),
			Sections:    wire.Composite(wire.KindProperties, "id"),
			BodyPrefix:  wire.AppendDataHeader(nil, 300),
			ValueSize:   300,
			Footer:      wire.Append(wire.AppendKind(nil, wire.KindFooter), wire.Map{}),
		}
		var empty amqpmessage.AMQP10Form
		return map[string][]byte{"header": []byte(binaryheader.AMQP10), "empty": empty.Append(nil), "full": full.Append(nil)}
	})
}
