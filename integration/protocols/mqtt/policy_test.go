package mqtt

import (
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func setLimit(t *testing.T, at harness.Addresses, path, value string) {
	t.Helper()
	at.API().Must(t, http.MethodPut, path, `{"value": `+value+`}`)
}

func TestMaximumSessionExpiryAppliesToAllVersions(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t, "--mqtt-max-session-expiry", "2s", "--mqtt-max-sessions", "2")
	p, a := connect(t, b.Addresses, v5("five"))

	if a.SessionExpiry == nil || *a.SessionExpiry != 2 {
		t.Errorf("Session Expiry Interval in CONNACK: got %v, want 2", a.SessionExpiry)
	}

	p.Disconnect()
	open(t, b.Addresses, wiretest.ConnectRequest{Version: wire.V311, ClientID: "three"}).Disconnect()
	for _, id := range []string{"a", "b"} { // each needs the place of an expired session
		req := v5(id)
		req.SessionExpiry = 1
		wait.Equal(t, "a stored session expires", wire.Success, func() wire.Code {
			_, a := connect(t, b.Addresses, req)
			if a.SessionExpiry != nil {
				t.Errorf("CONNACK changes an interval below the maximum to %d", *a.SessionExpiry)
			}
			return a.Code
		})
	}
}

func TestSessionAndSubscriptionLimitsFromTheAPI(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	setLimit(t, b.Addresses, "vhost-limits/%2F/max-sessions", "1")
	setLimit(t, b.Addresses, "vhost-limits/%2F/max-queues", "0")
	setLimit(t, b.Addresses, "user-limits/guest/max-subscriptions", "1")
	p := open(t, b.Addresses, v5("first"))
	if codes := p.Subscribe(wire.Filter{Name: "a", QoS: 1}, wire.Filter{Name: "b", QoS: 1}); codes[0] != 1 ||
		wire.Code(codes[1]) != wire.QuotaExceeded {
		t.Errorf("SUBACK: got % x, want 01 97", codes)
	}

	p.Disconnect()
	if _, a := connect(t, b.Addresses, v5("second")); a.Code != wire.QuotaExceeded ||
		!strings.Contains(a.Reason, "max-sessions") {
		t.Errorf("CONNACK of a second session: got 0x%02x %q, want 0x97 with the limit's name", a.Code, a.Reason)
	}
	if _, a := connect(t, b.Addresses, v5("first")); !a.SessionPresent {
		t.Errorf("CONNACK of the existing session: got 0x%02x without a session", a.Code)
	}
}

func TestQueueQoS0KeepsMessagesForOfflineSessions(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testQueueQoS0KeepsMessagesForOfflineSessions)
}

func testQueueQoS0KeepsMessagesForOfflineSessions(t *testing.T, version byte) {
	b := harness.Start(t, "--mqtt-queue-qos0")
	p := open(t, b.Addresses, persistent(version, "device"))

	p.mustSubscribe("cmd", 1)
	p.Disconnect()
	pub := open(t, b.Addresses, clean(version))
	pub.Send(packet(version, 0, 0, "cmd", "zero"))
	pub.Publish("cmd", "one")
	open(t, b.Addresses, persistent(version, "device")).WantMessages(false, "zero", "one")
}

func TestMQTT3ClientsCanGetACopyForEachFilter(t *testing.T) {
	t.Parallel()
	b := harness.Start(t, "--mqtt-allow-duplicate-messages")
	p := open(t, b.Addresses, clean(wire.V311))
	p.Subscribe(wire.Filter{Name: "a"}, wire.Filter{Name: "a/#"})
	open(t, b.Addresses, clean(wire.V5)).Publish("a", "m")
	p.WantMessages(false, "m", "m")
}
