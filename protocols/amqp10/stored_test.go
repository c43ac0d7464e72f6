package amqp10

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

func TestFormatOfStoredMessages(t *testing.T) {
	formats.Golden(t, "amqp10", func(version.Number) map[string][]byte {
		full := storedForm{
			annotations: wire.Append(nil, wire.Map{{Key: wire.Symbol("x-a"), Value: "b"}}),
			sections:    wire.Composite(wire.KindProperties, "id"),
			bodyPrefix:  wire.AppendDataHeader(nil, 300),
			valueSize:   300,
			footer:      wire.Append(wire.AppendKind(nil, wire.KindFooter), wire.Map{}),
		}
		return map[string][]byte{"header": []byte(binaryheader.AMQP10), "empty": new(storedForm).append(nil), "full": full.append(nil)}
	})
}
