package mqtt

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// connectRaw sends a CONNECT with the given body and returns the body of the CONNACK.
func connectRaw(t *testing.T, body string) (*peer, []byte) {
	t.Helper()
	p := dial(t, shared)
	p.Version = wire.V311
	p.Send(append(wire.AppendVarint([]byte{wire.Connect << 4}, len(body)), body...))
	return p, p.Want(wire.Connack)
}

func TestMQTT31(t *testing.T) {
	const connect = "\x00\x06MQIsdp\x03\x00\x00\x3c\x00\x06legacy"
	p, _ := connectRaw(t, connect)

	subscribe := (&wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "legacy/t", QoS: 1}}}).Append(nil, wire.V311)
	subscribe[0] |= 8 // MQTT 3.1 allows DUP on SUBSCRIBE
	p.Send(subscribe)
	p.Want(wire.Suback)

	p.Disconnect()
	open(t, shared, clean(wire.V5)).Publish("legacy/t", "queued")
	p, connack := connectRaw(t, connect)
	if !bytes.Equal(connack, []byte{0, 0}) {
		t.Errorf("CONNACK: got % x, want 00 00, since MQTT 3.1 has no Session Present flag", connack)
	}
	p.WantMessages(true, "queued")
}

// Dart's mqtt_client speaks MQTT 3.1, and many Flutter applications set a will's QoS but no will. Later versions forbid
// that (MQTT-3.1.2-11).
func TestOnlyMQTT31IgnoresTheFlagsOfAMissingWill(t *testing.T) {
	for _, flags := range []string{"\x0a", "\x12", "\x1a", "\x22"} {
		rest := flags + "\x00\x3c" + wiretest.Text(name("app"))

		legacy, connack := connectRaw(t, "\x00\x06MQIsdp\x03"+rest)
		if connack[1] != 0 {
			t.Errorf("flags %#x: got return code %d, want 0", flags, connack[1])
		}
		legacy.Ping()

		current := dial(t, shared)
		current.SendRaw(wiretest.Packet(wire.Connect<<4, "\x00\x04MQTT\x04"+rest))
		current.WantEnd(0)
	}
}

func TestEmptyUserNameIsAnonymous(t *testing.T) {
	for name, body := range map[string]string{
		"user":              "\x00\x04MQTT\x04\x82\x00\x3c\x00\x00\x00\x00",
		"user and password": "\x00\x04MQTT\x04\xc2\x00\x3c\x00\x00\x00\x00\x00\x00",
	} {
		if _, connack := connectRaw(t, body); connack[1] != 0 {
			t.Errorf("empty %s: got return code %d, want 0", name, connack[1])
		}
	}
}

// A bridge with default settings forwards in both directions, without loops, and reports
// its state.
func TestMosquittoBridge(t *testing.T) {
	harness.NeedProgram(t, "mosquitto")
	here := open(t, shared, clean(wire.V5))
	here.Subscribe(wire.Filter{Name: "$SYS/broker/connection/+/state", QoS: 1})
	there := open(t, harness.StartMosquitto(t, "connection edge", "address "+shared.MQTT, "topic bridged/# both 1").Addresses,
		clean(wire.V5))
	here.WantMessages(true, "1")
	here.Subscribe(wire.Filter{Name: "bridged/#", QoS: 1})
	there.Subscribe(wire.Filter{Name: "bridged/down", QoS: 1, Options: wire.OptionRetainAsPublished})

	there.Publish("bridged/up", "up") // follows the bridge's SUBSCRIBE
	here.WantMessages(true, "up")
	open(t, shared, clean(wire.V5)).retain(1, "bridged/down", "down")
	here.WantMessages(true, "down")
	if m := there.WantMessages(true, "down")[0]; !m.Retain {
		t.Error("RETAIN across the bridge: got false, want true")
	}

	there.Publish("bridged/up", "last")
	here.WantMessages(true, "last")
	here.Ping()
	open(t, shared, clean(wire.V5)).retain(1, "bridged/down", "")
}

// 3.3.2.3.4: the server uses at most the client's Topic Alias Maximum.
func TestServerTopicAliases(t *testing.T) {
	var subscribers []*peer
	for i, expiry := range []uint32{0, 0, 60} { // first and later subscribers of a fan-out, and the log
		req := v5(fmt.Sprint("aliases", i))
		req.TopicAliasMaximum, req.SessionExpiry = 2, expiry
		p := open(t, shared, req)
		p.Subscribe(wire.Filter{Name: "alias/#", QoS: 1})
		subscribers = append(subscribers, p)
	}

	publisher := open(t, shared, clean(wire.V5))
	for _, topic := range []string{"a", "b", "c", "b", "a", "c"} {
		publisher.Publish("alias/"+topic, topic, wire.PropMessageExpiry, 0, 0, 1, 0)
	}
	want := []string{"alias/a 1 a", "alias/b 2 b", "alias/c 0 c", " 2 b", " 1 a", "alias/c 0 c"}
	for i, p := range subscribers {
		var got []string
		for range want {
			m, alias := p.Message(), 0
			for m.Properties.Next() {
				switch v := &m.Properties; {
				case v.ID == wire.PropTopicAlias:
					alias = int(v.Num)
				case v.ID == wire.PropMessageExpiry && (v.Num > 256 || v.Num < 200):
					t.Errorf("subscriber %d: got expiry %d, want at most 256", i, v.Num)
				}
			}
			got = append(got, fmt.Sprintf("%s %d %s", m.Topic, alias, m.Payload))
		}
		if !slices.Equal(got, want) {
			t.Errorf("subscriber %d: got topic, alias and payload %q, want %q", i, got, want)
		}
	}
}

// 4.6.0-6: a retained value precedes newer messages on its topic, also those of another
// subscription.
func TestRetainedValuePrecedesNewerMessages(t *testing.T) {
	for _, expiry := range []uint32{0, 60} {
		for qos := range byte(2) {
			prefix := fmt.Sprintf("precedes/%d/%d/", expiry, qos)
			publisher := open(t, shared, clean(wire.V5))

			for _, name := range []string{"a", "b", "c"} {
				publisher.retain(1, prefix+name, "old "+name)
			}
			req := v5(prefix)
			req.ReceiveMaximum, req.SessionExpiry = 1, expiry
			p := open(t, shared, req)
			p.Subscribe(wire.Filter{Name: prefix + "c", QoS: qos, Options: 2 << 4})
			p.Subscribe(wire.Filter{Name: prefix + "#", QoS: 1})
			first := p.WantMessages(false, "old a")[0]
			publisher.Publish(prefix+"c", "new c")
			p.Puback(first, wire.Success)

			p.WantMessages(true, "old b", "old c", "new c", "new c")
			for _, name := range []string{"a", "b", "c"} {
				publisher.retain(1, prefix+name, "")
			}
		}
	}
}

// 3.3.1-6, 4.1: pending retained messages are session state.
func TestRetainedDeliveryResumesWithSession(t *testing.T) {
	wiretest.InBothVersions(t, testRetainedDeliveryResumesWithSession)
}

func testRetainedDeliveryResumesWithSession(t *testing.T, version byte) {
	at := nodeWithWindow(t, version, 1)
	publisher := open(t, at, clean(version))
	for _, name := range series(0, 5) {
		publisher.retain(1, "resumes/"+name, name)
		defer publisher.retain(1, "resumes/"+name, "")
	}

	req := persistent(version, "retained-resumes")
	req.ReceiveMaximum = 1
	req.SessionExpiry = 60
	req.Clean = false
	p := open(t, at, req)
	p.Subscribe(wire.Filter{Name: "resumes/#", QoS: 1})
	all := series(0, 5)

	p.WantMessages(true, all[0])
	p.WantMessages(false, all[1])
	p.Disconnect()
	publisher.Publish("resumes/"+all[4], "newer")
	p = open(t, at, req)
	p.WantMessages(true, append(all[1:], "newer")...)
	p.Ping()
}

// 3.8.4-3: replacing a subscription does not interrupt the flow of messages.
func TestResubscribeKeepsQueuedMessages(t *testing.T) {
	wiretest.InBothVersions(t, testResubscribeKeepsQueuedMessages)
}

func testResubscribeKeepsQueuedMessages(t *testing.T, version byte) {
	at := nodeWithWindow(t, version, 1)
	for _, expiry := range []uint32{0, 60} {
		topic := fmt.Sprint("resubscribe/", expiry)
		req := persistent(version, topic)
		req.ReceiveMaximum, req.SessionExpiry = 1, expiry
		req.Clean = expiry == 0
		p := open(t, at, req)
		p.Subscribe(wire.Filter{Name: topic, QoS: 1})
		publisher := open(t, at, clean(version))
		all := series(0, 5)
		for _, payload := range all {
			publisher.Publish(topic, payload)
		}
		first := p.WantMessages(false, all[0])[0]
		p.Subscribe(wire.Filter{Name: topic, QoS: 1})
		p.Puback(first, wire.Success)

		p.WantMessages(true, all[1:]...)
		p.Ping()
	}
}

// A connection that has released its buffers and goroutines still reads, writes and
// enforces the keep alive.
func TestIdleConnectionWakesUp(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	wiretest.InBothVersions(t, testIdleConnectionWakesUp)
}

func testIdleConnectionWakesUp(t *testing.T, version byte) {
	req := persistent(version, name("idle"))
	req.KeepAlive = 2
	p, publisher := open(t, shared, req), open(t, shared, clean(version))
	p.Subscribe(wire.Filter{Name: "idle/t", QoS: 1})
	idle := func() {
		must(t, p.SetReadDeadline(time.Now().Add(700*time.Millisecond)))
		if _, err := p.Read(make([]byte, 1)); err == nil || !err.(net.Error).Timeout() {
			t.Fatalf("read on an idle connection: got %v, want a timeout", err)
		}
	}

	idle()
	publisher.Publish("idle/t", "wake")
	p.WantMessages(true, "wake")

	idle()
	ping := wiretest.AppendPingreq(nil)
	p.Send(ping[:1])
	idle()
	p.Send(ping[1:])
	p.Want(wire.Pingresp)
	p.WantEnd(wire.KeepAliveTimeout)
}
