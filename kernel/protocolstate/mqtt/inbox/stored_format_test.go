package inbox

import (
	"bytes"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/version"
)

func TestFormatOfInboxes(t *testing.T) {
	k := keysOf(kernel.TopicID{1})
	formats.Golden(t, "inbox", func(version.Number) map[string][]byte {
		return map[string][]byte{
			"watermark key":    k.watermark(),
			"cursor key":       k.cursor("c"),
			"subscription key": k.subscription("c", 2),
			"block key":        k.block(filterKey{2}, 3),
			"block": encodeBlock([]entry{
				{offset: 1, time: 2, expires: 3, size: 4, plain: true},
				{offset: 5, time: 6, qos0: true},
			}),
			"names": appendNames(nil, []kernel.InboxName{{Name: "a", Plain: true}, {Name: "b"}}),
		}
	})
	formats.RoundTripKV(t, keyPrefix, func(_ version.Number, key, value []byte) ([]byte, error) {
		kind, rest := key[len(k)], key[len(k)+1:]
		if kind != 's' {
			return value, nil
		}
		if _, number, _ := bytes.Cut(rest, []byte{0}); len(number) > 0 {
			versions, err := decodeSubscription(0, value)
			return encodeSubscription(versions), err
		}

		c, err := decodeCursor(value)
		return c.encode(), err
	})
}
