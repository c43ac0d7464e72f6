package coordinator

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/metasvc/version"
)

func TestFormatOfGroupMetadata(t *testing.T) {
	formats.RoundTripKV(t, "m/", func(_ version.Number, _, value []byte) ([]byte, error) {
		if isConsumerMetadata(value) {
			g, err := decodeConsumerGroup(value)
			if err != nil {
				return nil, err
			}
			return g.appendMetadata(nil), nil
		}

		m, err := decodeMetadata(value)
		if err != nil {
			return nil, err
		}
		g := group{
			generation:   m.generation,
			protocolType: m.protocolType,
			protocol:     m.protocol,
			leader:       m.leader,
			members:      m.members,
		}
		return g.appendMetadata(nil), nil
	})
}
