package mqtt

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// longest pads prefix to the longest string that MQTT can carry.
func longest(prefix string) string { return prefix + strings.Repeat("x", 65535-len(prefix)) }

func (p *peer) wantOn(topic, payload string) {
	p.T.Helper()
	if m := p.WantMessages(true, payload)[0]; string(m.Topic) != topic {
		p.T.Fatalf("topic: got %.40q of %d bytes, want %.40q of %d", m.Topic, len(m.Topic), topic, len(topic))
	}
}

func (p *peer) mustSubscribe(filter string, qos byte) {
	p.T.Helper()
	if codes := p.Subscribe(wire.Filter{Name: filter, QoS: qos}); codes[0] != qos {
		p.T.Fatalf("SUBACK for %.40q: got 0x%02x, want %d", filter, codes[0], qos)
	}
}

func TestLongestNamesSurviveRestart(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testLongestNamesSurviveRestart)
}

func testLongestNamesSurviveRestart(t *testing.T, version byte) {
	b := harness.Start(t)

	exact := longest("exact/")
	kept := longest("kept/")
	cleared := longest("cleared/")
	last := longest("will/")
	wildcard, share := longest("wild/")[:65533]+"/#", longest("$share/g/shared/")
	topics := []string{exact, wildcard[:65534] + "a", strings.TrimPrefix(share, "$share/g/")}
	session := persistent(version, strings.Repeat("c", 8192))
	p := open(t, b.Addresses, session)

	for _, filter := range []string{exact, wildcard, share} {
		p.mustSubscribe(filter, 1)
	}
	p.Disconnect()
	device := persistent(version, "device")
	device.Will = &wire.Will{Topic: last, Payload: bytes.Repeat([]byte("w"), 65535), QoS: 1, Retain: true}
	pub := open(t, b.Addresses, device)
	pub.retain(1, kept, "small")
	pub.retain(1, cleared, "old")
	pub.retain(1, cleared, "")
	for _, topic := range topics {
		pub.Publish(topic, "queued")
	}
	b.Kill()
	b.Run()

	p = open(t, b.Addresses, session)
	got := map[string]bool{}
	for _, m := range p.WantMessages(true, "queued", "queued", "queued") {
		got[string(m.Topic)] = true
	}
	for _, topic := range topics {
		if !got[topic] {
			t.Errorf("no message on %.20q after the restart", topic)
		}
	}

	if codes := p.Unsubscribe(exact, wildcard, share); version == wire.V5 && !bytes.Equal(codes, []byte{0, 0, 0}) {
		t.Errorf("UNSUBACK: got % x, want 00 00 00", codes)
	}

	fresh := open(t, b.Addresses, clean(version))
	fresh.mustSubscribe(kept, 1)
	fresh.wantOn(kept, "small")

	fresh.mustSubscribe(last, 1)
	fresh.wantOn(last, string(device.Will.Payload))
	open(t, b.Addresses, clean(version)).retain(1, kept, "")
	fresh.wantOn(kept, "")

	fresh.mustSubscribe("cleared/#", 1)
	fresh.mustSubscribe("kept/#", 1)
	fresh.Ping()
}

func TestTenThousandSubscriptions(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	wiretest.InBothVersions(t, testTenThousandSubscriptions)
}

func testTenThousandSubscriptions(t *testing.T, version byte) {
	onNodeAndFollower(t, func(t *testing.T, pubAt, subAt harness.Addresses) {
		const n = 10_000
		filters := make([]wire.Filter, n)
		for i := range filters {
			filters[i] = wire.Filter{Name: fmt.Sprintf("many/%d/+", i)}
			if i%30 == 0 {
				filters[i].QoS = 1 // durable
			}
		}

		// One request changes all filters and shows no progress. It takes seconds on an idle machine.
		const bulkTimeout = 6 * harness.Timeout
		p := open(t, subAt, persistent(version, "many"))
		p.Timeout = bulkTimeout
		for i, code := range p.Subscribe(filters...) {
			if code != filters[i].QoS {
				t.Fatalf("SUBACK code %d: got 0x%02x, want %d", i, code, filters[i].QoS)
			}
		}

		p.Disconnect()
		pub := open(t, pubAt, clean(wire.V5))
		pub.Publish("many/9990/a", "queued")
		p = open(t, subAt, persistent(version, "many"))
		p.Timeout = bulkTimeout
		p.wantOn("many/9990/a", "queued")

		pub.Publish("many/9999/a", "live")
		p.wantOn("many/9999/a", "live")
		names := []string{"many/0/+"} // twice
		for _, f := range filters {
			names = append(names, f.Name)
		}
		want := make([]byte, n+1)
		want[1] = byte(wire.NoSubscriptionExisted)

		if codes := p.Unsubscribe(names...); version == wire.V5 && !bytes.Equal(codes, want) {
			t.Errorf("UNSUBACK: got % .20x, want success except for the repeated filter", codes)
		}
		if code := pub.Publish("many/9990/a", "late"); code != 0x10 {
			t.Errorf("PUBACK after UNSUBSCRIBE: got 0x%02x, want 0x10", code)
		}
	})
}

// A limit that a client reaches is refused with the name of its setting and logged.
func TestLimitsNameTheirSetting(t *testing.T) {
	t.Parallel()
	settings := map[string]string{
		"max_subscriptions":      "2",
		"max_subscription_bytes": "100",
		"max_filter_levels":      "3",
		"max_client_id":          "64",
		"max_user_properties":    "1",
		"max_packet":             "2048",
		"max_connect_packet":     "1024",
		"max_awaiting_pubrel":    "1",
		"max_takeovers":          "1",
	}

	var args []string
	for key, value := range settings {
		args = append(args, "--mqtt-"+strings.ReplaceAll(key, "_", "-"), value)
	}
	b := harness.Start(t, args...)
	client := func() *peer { return open(t, b.Addresses, clean(wire.V5)) }

	p := client()
	for _, filter := range []string{"a/b/c/d", strings.Repeat("x", 101)} {
		if code := wire.Code(p.Subscribe(wire.Filter{Name: filter})[0]); code != wire.QuotaExceeded {
			t.Errorf("SUBACK for %q: got 0x%02x, want 0x97", filter, code)
		}
	}

	p.Subscribe(wire.Filter{Name: "a/b/c"}, wire.Filter{Name: "b"})
	if code := wire.Code(p.Subscribe(wire.Filter{Name: "c"})[0]); code != wire.QuotaExceeded {
		t.Errorf("SUBACK for a third subscription: got 0x%02x, want 0x97", code)
	}

	p.Send(packet(wire.V5, 0, 0, "t", "", 0x26, 0, 0, 0, 0, 0x26, 0, 0, 0, 0))
	p.WantEnd(wire.PacketTooLarge)
	p = client()
	for id := range uint16(2) {
		p.Send(packet(wire.V5, 2, id+1, "t", ""))
		p.Want(wire.Pubrec)
	}

	p.Send(packet(wire.V5, 0, 0, "t", strings.Repeat("x", 2048)))
	p.WantEnd(wire.PacketTooLarge)
	if _, a := connect(t, b.Addresses, v5(strings.Repeat("c", 65))); a.Code != wire.ClientIDNotValid ||
		!strings.Contains(a.Reason, "mqtt.max_client_id") {
		t.Errorf("CONNACK for a long client ID: got 0x%02x %q, want 0x85 and the setting", a.Code, a.Reason)
	}

	large := v5(strings.Repeat("c", 1024))
	dial(t, b.Addresses).Send(large.Append(nil))

	device := clean(wire.V5)
	device.Will = &wire.Will{Topic: "t", RawProperties: []byte{0x26, 0, 0, 0, 0, 0x26, 0, 0, 0, 0}}
	if _, a := connect(t, b.Addresses, device); a.Code != wire.PacketTooLarge {
		t.Errorf("CONNACK for a will with two user properties: got 0x%02x %q, want 0x95", a.Code, a.Reason)
	}

	for range 11 { // the first is no takeover
		open(t, b.Addresses, v5("twin"))
	}
	if _, a := connect(t, b.Addresses, v5("twin")); a.Code != wire.QuotaExceeded {
		t.Errorf("CONNACK for the eleventh takeover: got 0x%02x %q, want 0x97", a.Code, a.Reason)
	}

	for key := range settings {
		wait.Contains(t, "a warning that names mqtt."+key, "mqtt."+key+")", func() string { return b.Output() })
	}
}

// The limits on what a connection keeps for resending refuse nothing, and are only logged.
func TestLimitsOnResendingAreLogged(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	wantWarning := func(text string) {
		t.Helper()
		wait.Contains(t, "the warning "+text, text, func() string { return b.Output() })
	}

	p, pub := open(t, b.Addresses, v5("slow")), open(t, b.Addresses, clean(wire.V5))
	for range 257 {
		p.mustSubscribe("$share/g/a", 1)
		p.Unsubscribe("$share/g/a")
	}
	wantWarning("too many removed shared subscriptions")

	p.mustSubscribe("removed", 1)
	pub.Publish("removed", strings.Repeat("x", 5<<20))
	p.Message()
	p.Unsubscribe("removed")
	wantWarning("too many bytes in flight at UNSUBSCRIBE")

	const retained = 150 // the resume state holds their names
	for i := range retained {
		pub.retain(1, fmt.Sprint("kept/", i, strings.Repeat("x", 60_000)), "m")
	}
	p.mustSubscribe("kept/#", 1)
	for range retained {
		p.Message()
	}
	p.Disconnect()
	wantWarning("session resume state is too large")
}

func TestLevelsOfPublishesAndWillsAreLimited(t *testing.T) {
	t.Parallel()
	b := harness.Start(t, "--mqtt-max-filter-levels", "3")
	p := open(t, b.Addresses, clean(wire.V5))

	for topic, want := range map[string]wire.Code{
		"a/b/c":            0x10,
		"a/b.c":            0x10,
		"$delayed/9/a/b/c": 0,
		"a/b/c/d":          wire.QuotaExceeded,
		"a.b.c.d":          wire.QuotaExceeded,
		"a/b.c/d":          wire.QuotaExceeded,
	} {
		if got := wire.Code(p.Publish(topic, "x")); got != want {
			t.Errorf("PUBACK for %q: got 0x%02x, want 0x%02x", topic, got, want)
		}
	}
	wait.Contains(t, "a warning that names the setting", "mqtt.max_filter_levels)", func() string { return b.Output() })

	device := clean(wire.V5)
	device.Will = &wire.Will{Topic: "a/b/c/d"}
	if _, a := connect(t, b.Addresses, device); a.Code != wire.QuotaExceeded {
		t.Errorf("CONNACK for a will with four levels: got 0x%02x %q, want 0x97", a.Code, a.Reason)
	}
}
