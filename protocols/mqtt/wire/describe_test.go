package wire

import (
	"fmt"
	"strings"
	"testing"
)

// words implements Describer.
type words struct{ strings.Builder }

func (w *words) Value(name string, value any)    { fmt.Fprintf(w, " %s=%v", name, value) }
func (w *words) Bytes(name string, value []byte) { fmt.Fprintf(w, " %s=%s", name, value) }
func (w *words) Flag(name string, set bool) {
	if set {
		w.WriteString(" " + name)
	}
}

func TestDescribeSeparatesContentAndOmitsCredentials(t *testing.T) {
	for _, c := range []struct{ packet, fields, content string }{
		{
			"\x10\x33\x00\x04MQTT\x05\xc6\x00\x3c\x11\x16\x00\x03key\x26\x00\x01t\x00\x05token\x00\x01c\x00\x00\x01w\x00\x03bye\x00\x01u\x00\x06secret",
			"CONNECT protocol_level=5 clean keep_alive=60 auth_data=(hidden) user_property=(hidden) client_id=c will_topic=w will_qos=0 with_user_name with_password",
			" will_payload=bye",
		},
		{"\x33\x0f\x00\x01t\x00\x07\x07\x26\x00\x01k\x00\x01vhi",
			"PUBLISH topic=t qos=1 id=7 retain payload_size=2", " k=v payload=hi"},
		{"\x82\x07\x00\x01\x00\x00\x01#\x05", "SUBSCRIBE id=1 filter=# qos=1 no_local", ""},
		{"\x90\x04\x00\x01\x00\x87", "SUBACK id=1 code=0x87", ""},
		{"\x40\x01\x00", "PUBACK id=0 (malformed)", ""},
	} {
		first, body, rest, ok := CutPacket([]byte(c.packet))
		if !ok || len(rest) > 0 {
			t.Fatalf("CutPacket(%q): got ok = %v and %d further bytes, want a whole packet", c.packet, ok, len(rest))
		}

		var fields, content words
		name := Describe(V5, first, body, &fields, &content)
		if got := name + fields.String(); got != c.fields || content.String() != c.content {
			t.Errorf("got %q and %q, want %q and %q", got, content.String(), c.fields, c.content)
		}
	}
}

func FuzzDescribe(f *testing.F) {
	f.Add(byte(0x10), []byte("\x00\x04MQTT\x05\xc6\x00\x3c\x00\x00\x01c"))
	f.Add(byte(0x82), []byte("\x00\x01\x00\x00"))
	f.Fuzz(func(_ *testing.T, first byte, body []byte) {
		Describe(V311, first, body, &words{}, &words{})
		Describe(V5, first, body, &words{}, &words{})
	})
}
