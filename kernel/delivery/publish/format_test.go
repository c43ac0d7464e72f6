package publish

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/formats"
	"github.com/trivium-mq/trivium/metasvc/version"
)

func TestFormatOfDelayedMessages(t *testing.T) {
	formats.Golden(t, "delayed", func(version.Number) map[string][]byte {
		e := delayEnvelope{
			leave: 1, due: 2, exchange: "x", created: 3, keys: []string{"k", "cc"}, ttl: 4, user: "u", client: "c",
			deadLetter: true, authors: []string{"a"}, denied: 5, logged: []string{"l"},
		}
		return map[string][]byte{headerDelayed: e.appendTo(nil)}
	})
}
