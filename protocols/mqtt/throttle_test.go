package mqtt

import (
	"testing"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

func TestPeekedTopicFollowsAliases(t *testing.T) {
	c := &conn{server: &Server{}, readerState: &readerState{}, version: wire.V5, aliases: []string{"", "old"}}
	for name, test := range map[string]struct{ body, want string }{
		"topic":           {"\x00\x01a\x00", "a"},
		"alias":           {"\x00\x00\x03\x23\x00\x01", "old"},
		"redefined alias": {"\x00\x03new\x03\x23\x00\x01", "new"},
		"undefined alias": {"\x00\x00\x03\x23\x00\x02", ""},
		"cut short":       {"\x00\x05a", ""},
	} {
		if got := c.peekTopic(wire.Publish<<4, []byte(test.body)); got != test.want {
			t.Errorf("%s: got topic %q, want %q", name, got, test.want)
		}
	}
}
