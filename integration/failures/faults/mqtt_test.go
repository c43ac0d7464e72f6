package faults

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// versions are the protocol levels that each row is tried in.
var versions = []byte{wire.V311, wire.V5}

// device is an MQTT client that can send anything.
func (s *fixture) device(version byte) *wiretest.Client {
	s.t.Helper()
	d := wiretest.Dial(s.t, s.MQTT, version)
	d.Timeout = 3 * harness.Timeout
	return d
}

// connected is a device with a session of its own.
func (s *fixture) connected(req wiretest.ConnectRequest) *wiretest.Client {
	s.t.Helper()
	d := wiretest.Open(s.t, s.MQTT, req)
	d.Timeout = 3 * harness.Timeout
	return d
}

func fresh(version byte) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{Version: version, ClientID: harness.Name("device"), Clean: true}
}

// malformed is an invalid packet and its expected disconnect reason.
type malformed struct {
	name string
	only byte
	send func(version byte) []byte
	code wire.Code
}

// ends sends each on a connection of its own, followed by a good publish that must
// not be read any more.
func (s *fixture) ends(cases ...malformed) {
	s.t.Helper()
	watch := s.connected(fresh(wire.V5))

	watch.Subscribe(wire.Filter{Name: "#", QoS: 0})
	for _, c := range cases {
		for _, version := range versions {
			if c.only != 0 && c.only != version {
				continue
			}
			s.t.Run(fmt.Sprintf("%s/%d", c.name, version), func(t *testing.T) {
				d := s.connected(fresh(version))
				d.T = t
				// may be cut off half way
				go func() { _, _ = d.Write(append(c.send(version), packet(version, 0, 0, "after", "x")...)) }()
				d.WantEnd(c.code)
			})
		}
	}

	watch.Send(wiretest.AppendPingreq(nil))
	watch.Want(wire.Pingresp) // and no message
}

// packet makes a PUBLISH; properties are encoded ones.
func packet(version, qos byte, id uint16, topic, payload string, properties ...byte) []byte {
	b := append(binary.BigEndian.AppendUint16(nil, uint16(len(topic))), topic...)
	if qos > 0 {
		b = binary.BigEndian.AppendUint16(b, id)
	}
	if version == wire.V5 {
		b = append(wire.AppendVarint(b, len(properties)), properties...)
	}
	b = append(b, payload...)
	return append(wire.AppendVarint([]byte{0x30 | qos<<1}, len(b)), b...)
}

func fixed(b ...byte) func(byte) []byte { return func(byte) []byte { return b } }

func topic(name string) func(byte) []byte {
	return func(v byte) []byte { return packet(v, 0, 0, name, "x") }
}

// Invalid, non-minimal and oversized lengths are refused before and after CONNECT.
func TestMQTTLengths(t *testing.T) {
	s := newFixture(t, 64<<20)
	s.ends(
		malformed{"five bytes", 0, fixed(0x30, 0xFF, 0xFF, 0xFF, 0xFF, 1), wire.MalformedPacket},
		malformed{"five bytes with the highest bit", 0, fixed(0x30, 0x80, 0x80, 0x80, 0x80, 0x80), wire.MalformedPacket},
		malformed{"not minimal", 0, fixed(0x30, 0x80, 0), wire.MalformedPacket},
		malformed{"not minimal in three bytes", 0, fixed(0x30, 0x87, 0x80, 0), wire.MalformedPacket},
		malformed{"256 MiB", 0, fixed(0x30, 0xFF, 0xFF, 0xFF, 0x7F), wire.PacketTooLarge},
		malformed{"one byte more than 16 MiB", 0, func(byte) []byte {
			return wire.AppendVarint([]byte{0x30}, 16<<20)
		}, wire.PacketTooLarge},
	)

	for _, length := range []int{256 << 10, 1 << 20, 256<<20 - 1} { // of CONNECT: with its header more than 256 KiB
		d := s.device(0)
		d.Send(wire.AppendVarint([]byte{0x10}, length))
		if first, body := d.Next(); first != 0 {
			t.Errorf("CONNECT of %d bytes: packet %d % x", length, first>>4, body)
		}
	}

	for range 200 { // announced, and silent
		s.device(0).Send(wire.AppendVarint([]byte{0x10}, 60_000))
		s.connected(fresh(wire.V5)).Send(wire.AppendVarint([]byte{0x32}, 16<<20-10))
	}
}

// Malformed PUBLISH packets are refused.
func TestMalformedMQTTPublish(t *testing.T) {
	s := newFixture(t, 32<<20)
	flags := func(set byte, qos byte, id uint16) func(byte) []byte {
		return func(v byte) []byte { b := packet(v, qos, id, "t", "x"); b[0] |= set; return b }
	}
	s.ends(
		malformed{"QoS 3", 0, flags(6, 1, 1), wire.MalformedPacket},
		malformed{"DUP with QoS 0", 0, flags(8, 0, 0), wire.MalformedPacket},
		malformed{"packet id 0", 0, flags(0, 1, 0), wire.ProtocolError},
		malformed{"packet id 0 with QoS 2", 0, flags(0, 2, 0), wire.ProtocolError},
		malformed{"no packet id", 0, fixed(0x32, 3, 0, 1, 't'), wire.MalformedPacket},
		malformed{"half a packet id", 0, fixed(0x34, 4, 0, 1, 't', 0), wire.MalformedPacket},
		malformed{"topic past the end", 0, fixed(0x30, 3, 0xff, 0xff, 't'), wire.MalformedPacket},
		malformed{"no topic", 0, fixed(0x30, 1, 0), wire.MalformedPacket},
		malformed{"nothing", 0, fixed(0x30, 0), wire.MalformedPacket},
		malformed{"empty topic without alias", wire.V5, topic(""), wire.ProtocolError},
		malformed{"empty topic", wire.V311, topic(""), wire.MalformedPacket},
		malformed{"wildcard +", 0, topic("a/+/b"), wire.TopicNameInvalid},
		malformed{"wildcard #", 0, topic("#"), wire.TopicNameInvalid},
		malformed{"NUL in the topic", 0, topic("a\x00b"), wire.MalformedPacket},
		malformed{"surrogate in the topic", 0, topic("a\xed\xa0\x80"), wire.MalformedPacket},
		malformed{"topic not UTF-8", 0, topic("a\xff"), wire.MalformedPacket},
		malformed{"overlong UTF-8", 0, topic("a\xc0\xaf"), wire.MalformedPacket},
	)
}

// Malformed or oversized SUBSCRIBE and UNSUBSCRIBE packets are refused.
func TestMalformedMQTTSubscribe(t *testing.T) {
	s := newFixture(t, 64<<20)
	to := func(filters ...wire.Filter) func(byte) []byte {
		return func(v byte) []byte { return (&wiretest.SubscribeRequest{ID: 1, Filters: filters}).Append(nil, v) }
	}
	var bad []malformed
	for _, f := range []string{
		"", "a#", "a/#/b", "#a", "a+", "+a/b", "a/b+/c", "$share//x",
		"$share/g", "$share/g/", "$share/+/x", "$share/g#/x", "$share/g/a#",
	} {
		bad = append(bad, malformed{
			"filter " + strings.ReplaceAll(f, "/", "."),
			0,
			to(wire.Filter{Name: f, QoS: 1}),
			wire.TopicFilterInvalid,
		})
	}

	s.ends(append(bad,
		malformed{"no filter", wire.V311, fixed(0x82, 2, 0, 1), wire.ProtocolError},
		malformed{"no filter", wire.V5, fixed(0x82, 3, 0, 1, 0), wire.ProtocolError},
		malformed{"nothing to unsubscribe", wire.V5, fixed(0xA2, 3, 0, 1, 0), wire.ProtocolError},
		malformed{"reserved bits", 0, fixed(0x80, 2, 0, 1), wire.MalformedPacket},
		malformed{"reserved bits of UNSUBSCRIBE", 0, fixed(0xA0, 2, 0, 1), wire.MalformedPacket},
		malformed{"reserved bits of PUBREL", 0, fixed(0x60, 2, 0, 1), wire.MalformedPacket},
		malformed{"packet id 0", wire.V5, fixed(0x82, 7, 0, 0, 0, 0, 1, 'a', 1), wire.ProtocolError},
		malformed{"reserved options", wire.V5, fixed(0x82, 7, 0, 1, 0, 0, 1, 'a', 0x41), wire.MalformedPacket},
		malformed{"retain handling 3", wire.V5, fixed(0x82, 7, 0, 1, 0, 0, 1, 'a', 0x31), wire.ProtocolError},
		malformed{"NUL in a filter", 0, to(wire.Filter{Name: "a\x00", QoS: 1}), wire.MalformedPacket},
		malformed{
			"No Local on a share",
			wire.V5,
			to(wire.Filter{Name: "$share/g/x", Options: wire.OptionNoLocal}),
			wire.ProtocolError,
		},
		malformed{"100,000 filters", 0, to(slices.Repeat([]wire.Filter{{Name: "a"}}, 100_000)...), wire.QuotaExceeded},
		malformed{
			"2,000,000 filters",
			wire.V311,
			to(slices.Repeat([]wire.Filter{{Name: "a"}}, 2_000_000)...),
			wire.QuotaExceeded,
		},
	)...)
}

// TestMalformedMQTTProperties sends misplaced, duplicate and very numerous properties.
func TestMalformedMQTTProperties(t *testing.T) {
	s := newFixture(t, 96<<20)
	with := func(properties ...byte) func(byte) []byte {
		return func(v byte) []byte { return packet(v, 0, 0, "t", "x", properties...) }
	}
	million := bytes.Repeat([]byte{0x26, 0, 1, 'k', 0, 1, 'v'}, 1_000_000)
	s.ends(
		malformed{"twice", wire.V5, with(1, 1, 1, 1), wire.ProtocolError},
		malformed{"of another packet", wire.V5, with(0x21, 0, 1), wire.ProtocolError},
		malformed{"unknown", wire.V5, with(0x7F, 0, 1), wire.MalformedPacket},
		malformed{"past the end", wire.V5, with(0x26, 0, 1, 'k', 0, 9, 'v'), wire.MalformedPacket},
		malformed{"length past the end", wire.V5, fixed(0x30, 4, 0, 1, 't', 9), wire.MalformedPacket},
		malformed{"alias 0", wire.V5, with(0x23, 0, 0), wire.TopicAliasInvalid},
		malformed{"alias above the maximum", wire.V5, with(0x23, 0xff, 0xff), wire.TopicAliasInvalid},
		malformed{"subscription identifier 0", wire.V5, with(0x0B, 0), wire.ProtocolError},
		malformed{"payload format 2", wire.V5, with(1, 2), wire.ProtocolError},
		malformed{"a million user properties", wire.V5, with(million...), wire.PacketTooLarge},
		malformed{"a million in SUBSCRIBE", wire.V5, func(v byte) []byte {
			b := wire.AppendVarint([]byte{0, 1}, len(million))
			b = append(append(b, million...), 0, 1, 'a', 0)
			return append(wire.AppendVarint([]byte{0x82}, len(b)), b...)
		}, wire.PacketTooLarge},
	)

	connect := func(properties ...byte) []byte {
		b := append([]byte{0, 4, 'M', 'Q', 'T', 'T', 5, 2, 0, 60}, wire.AppendVarint(nil, len(properties))...)
		b = append(append(b, properties...), 0, 1, 'a')
		return append(wire.AppendVarint([]byte{0x10}, len(b)), b...)
	}

	for name, c := range map[string]struct {
		send []byte
		code byte
	}{
		"receive maximum 0":      {connect(0x21, 0, 0), 0x82},
		"receive maximum twice":  {connect(0x21, 0, 1, 0x21, 0, 1), 0x82},
		"of PUBLISH":             {connect(0x23, 0, 1), 0x82},
		"many user properties":   {connect(bytes.Repeat([]byte{0x26, 0, 0, 0, 0}, 5000)...), 0x95},
		"maximum packet size 0":  {connect(0x27, 0, 0, 0, 0), 0x82},
		"problem information 2":  {connect(0x17, 2), 0x82},
		"authentication, no way": {connect(0x15, 0, 1, 'x'), 0x8C},
	} {
		d := s.device(wire.V5)
		d.Send(c.send)
		if body := d.Want(wire.Connack); body[1] != c.code {
			t.Errorf("%s: CONNACK 0x%02x, want 0x%02x", name, body[1], c.code)
		}
		if first, _ := d.Next(); first != 0 {
			t.Errorf("%s: not closed", name)
		}
	}
}

// Exceeding Receive Maximum closes the connection without losing acked messages.
func TestReceiveMaximum(t *testing.T) {
	s := newFixture(t, 64<<20)
	d := s.device(wire.V5)
	req := fresh(wire.V5)
	d.Send(req.Append(nil))
	a, err := wiretest.ParseConnack(wire.V5, d.Want(wire.Connack))
	must(t, err)
	watch := s.connected(wiretest.ConnectRequest{Version: wire.V5, ClientID: "watch", SessionExpiry: 60})
	watch.Subscribe(wire.Filter{Name: "flows", QoS: 1})
	flows := int(a.ReceiveMaximum)
	const step = 128
	for first := 0; first < flows; first += step { // a flow that was not released counts
		var all []byte
		for id := first; id < min(first+step, flows); id++ {
			all = append(all, packet(wire.V5, 2, uint16(id+1), "flows", fmt.Sprint(id))...)
		}
		d.Send(all)
		for id := first; id < min(first+step, flows); id++ {
			if n, code, err := wire.ParseAck(wire.Pubrec, wire.V5, d.Want(wire.Pubrec)); err != nil ||
				int(n) != id+1 || code >= wire.UnspecifiedError {
				t.Fatalf("PUBREC %d 0x%02x %v", n, code, err)
			}
			watch.WantMessages(true, fmt.Sprint(id))
		}
	}

	d.Send(packet(wire.V5, 2, uint16(flows+1), "flows", "one more"))
	d.WantEnd(wire.ReceiveMaximumExceeded)
	// The last one was not taken, and nothing was lost.
	watch.Send(wiretest.AppendPingreq(nil))
	watch.Want(wire.Pingresp)
}

// TestTextIsKept: a byte order mark is a character like others (1.5.4-3), names are
// not normalised (4.7.3-4), and lengths inside a packet are minimal, too (1.5.5-1).
func TestTextIsKept(t *testing.T) {
	s := newFixture(t, 32<<20)
	names := []string{"\ufeffbom", "a\ufeff/b", "/a", "a", "a//b", "\u00c5", "A\u030a"}
	d := s.connected(fresh(wire.V5))
	d.Subscribe(wire.Filter{Name: "#", QoS: 0})
	pub := s.connected(fresh(wire.V5))

	for _, name := range names {
		pub.Send(packet(wire.V5, 0, 0, name, "x"))
		first, body := d.Next()
		var m wire.Message
		if err := m.Parse(wire.V5, first, body); err != nil || string(m.Topic) != name {
			t.Errorf("%q came as %q, %v", name, m.Topic, err)
		}
	}

	pub.Send([]byte{0x30, 6, 0, 1, 't', 0x80, 0, 'x'}) // a length of properties in two bytes
	pub.WantEnd(wire.MalformedPacket)
}
