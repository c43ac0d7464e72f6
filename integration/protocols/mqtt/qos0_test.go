package mqtt

import (
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// wantPayloads reads the next messages and acknowledges them.
func (p *peer) wantPayloads(want ...string) {
	p.T.Helper()
	for _, payload := range want {
		m := p.Message()
		if string(m.Payload) != payload {
			p.T.Fatalf("next message: got %q on %s, want %q", m.Payload, m.Topic, payload)
		}
		if m.QoS == 1 {
			p.Puback(m, wire.Success)
		}
	}
}

func TestQoS0ReachesIdleSessionsWithoutBeingStored(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	pub := open(t, b.Addresses, clean(wire.V311))

	oneCopy := clean(wire.V311)
	oneCopy.Clean = false
	old, current := open(t, b.Addresses, oneCopy), open(t, b.Addresses, v5("current"))
	for _, p := range []*peer{old, current} {
		p.Subscribe(wire.Filter{Name: "s/#", QoS: 1}, wire.Filter{Name: "s/+"})
	}

	// A new leader stores messages until it knows which sessions are connected.
	wait.For(t, "20 messages in a row that are not stored", func() bool {
		before := b.Metric(t, "trivium_mqtt_session_stored_total")
		for _, payload := range series(0, 20) {
			pub.Send(packet(pub.Version, 0, 0, "s/a", payload))
			old.wantPayloads(payload)
			current.wantPayloads(payload, payload)
		}
		return b.Metric(t, "trivium_mqtt_session_stored_total") == before
	})

	// Messages from memory and from the log alternate.
	for round := range 50 {
		n := 2 + round%5
		pub.burst(n, func(i int) (string, byte) { return "s/a/b", byte((round >> i) & 1) })
		old.wantSeries(n, 1)
		current.wantSeries(n, 1)
	}

	// More messages than the sessions have credit for.
	pub.burst(5000, func(int) (string, byte) { return "s/a/b", 0 })
	old.wantSeries(5000, 1)
	current.wantSeries(5000, 1)
}

func TestRetainedQoS0ValuesShareCommits(t *testing.T) {
	harness.SingleNode(t, "a cluster commits each retained value")
	t.Parallel()
	wiretest.InBothVersions(t, testRetainedQoS0ValuesShareCommits)
}

func testRetainedQoS0ValuesShareCommits(t *testing.T, version byte) {
	b := harness.Start(t)
	pub := open(t, b.Addresses, clean(version))

	wantRetained := func(want string) {
		t.Helper()
		sub := open(t, b.Addresses, clean(version))
		sub.Subscribe(wire.Filter{Name: "state"})
		if want != "" {
			sub.wantPayloads(want)
		}
		sub.Ping()
	}

	pub.retain(1, "state", "first")
	before := b.Metric(t, "trivium_wal_syncs_total")
	const count = 200
	for i := range count {
		pub.retain(0, "state", strconv.Itoa(i))
	}

	if got := b.Metric(t, "trivium_wal_syncs_total") - before; got > count/10 {
		t.Errorf("fsyncs for %d values: got %v, want at most %d", count, got, count/10)
	}
	wantRetained(strconv.Itoa(count - 1))

	pub.retain(0, "state", "older")
	open(t, b.Addresses, clean(version)).retain(1, "state", "newer")
	wantRetained("newer")

	pub.retain(0, "state", "deleted")
	pub.retain(0, "state", "")
	wantRetained("")

	pub.retain(1, "state", "first")
	pub.retain(0, "state", "before the stop")
	b.Stop()
	b.Run()
	wantRetained("before the stop")
}
