package mqtt

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// connectRaw sends a CONNECT with the given body and returns the body of the CONNACK.
func connectRaw(t *testing.T, body string) (*peer, []byte) {
	t.Helper()
	p := dial(t, shared)
	p.version = wire.V311
	p.send(append(wire.AppendVarint([]byte{wire.Connect << 4}, len(body)), body...))
	return p, p.want(wire.Connack)
}

func TestMQTT31(t *testing.T) {
	const connect = "\x00\x06MQIsdp\x03\x00\x00\x3c\x00\x06legacy"
	p, _ := connectRaw(t, connect)
	subscribe := (&wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "legacy/t", QoS: 1}}}).Append(nil, wire.V311)
	subscribe[0] |= 8 // MQTT 3.1 allows DUP on SUBSCRIBE
	p.send(subscribe)
	p.want(wire.Suback)
	p.bye()
	open(t, shared, clean(wire.V5)).publish("legacy/t", "queued")
	p, connack := connectRaw(t, connect)
	if !bytes.Equal(connack, []byte{0, 0}) {
		t.Errorf("CONNACK: got % x, want 00 00, since MQTT 3.1 has no Session Present flag", connack)
	}
	p.wantMessages(true, "queued")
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
	here.subscribe(wire.Filter{Name: "$SYS/broker/connection/+/state", QoS: 1})
	there := open(t, harness.StartMosquitto(t, "connection edge", "address "+shared.MQTT, "topic bridged/# both 1").Addresses, clean(wire.V5))
	here.wantMessages(true, "1")
	here.subscribe(wire.Filter{Name: "bridged/#", QoS: 1})
	there.subscribe(wire.Filter{Name: "bridged/down", QoS: 1, Options: wire.OptionRetainAsPublished})

	there.publish("bridged/up", "up") // follows the bridge's SUBSCRIBE
	here.wantMessages(true, "up")
	open(t, shared, clean(wire.V5)).retain(1, "bridged/down", "down")
	here.wantMessages(true, "down")
	if m := there.wantMessages(true, "down")[0]; !m.Retain {
		t.Error("RETAIN across the bridge: got false, want true")
	}
	there.publish("bridged/up", "last")
	here.wantMessages(true, "last")
	here.quiet()
	open(t, shared, clean(wire.V5)).retain(1, "bridged/down", "")
}

// 3.3.2.3.4: the server uses at most the client's Topic Alias Maximum.
func TestServerTopicAliases(t *testing.T) {
	var subscribers []*peer
	for i, expiry := range []uint32{0, 0, 60} { // first and later subscribers of a fan-out, and the log
		req := v5(fmt.Sprint("aliases", i))
		req.TopicAliasMaximum, req.SessionExpiry = 2, expiry
		p := open(t, shared, req)
		p.subscribe(wire.Filter{Name: "alias/#", QoS: 1})
		subscribers = append(subscribers, p)
	}
	publisher := open(t, shared, clean(wire.V5))
	for _, topic := range []string{"a", "b", "c", "b", "a", "c"} {
		publisher.publish("alias/"+topic, topic, wire.PropMessageExpiry, 0, 0, 1, 0)
	}
	want := []string{"alias/a 1 a", "alias/b 2 b", "alias/c 0 c", " 2 b", " 1 a", "alias/c 0 c"}
	for i, p := range subscribers {
		var got []string
		for range want {
			m, alias := p.message(), 0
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
			p.subscribe(wire.Filter{Name: prefix + "c", QoS: qos, Options: 2 << 4})
			p.subscribe(wire.Filter{Name: prefix + "#", QoS: 1})
			first := p.wantMessages(false, "old a")[0]
			publisher.publish(prefix+"c", "new c")
			p.puback(first, wire.Success)
			p.wantMessages(true, "old b", "old c", "new c", "new c")
			for _, name := range []string{"a", "b", "c"} {
				publisher.retain(1, prefix+name, "")
			}
		}
	}
}

// 3.3.1-6, 4.1: pending retained messages are session state.
func TestRetainedDeliveryResumesWithSession(t *testing.T) {
	publisher := open(t, shared, clean(wire.V5))
	for _, name := range series(0, 5) {
		publisher.retain(1, "resumes/"+name, name)
		defer publisher.retain(1, "resumes/"+name, "")
	}
	req := v5("retained-resumes")
	req.ReceiveMaximum = 1
	req.SessionExpiry = 60
	req.Clean = false
	p := open(t, shared, req)
	p.subscribe(wire.Filter{Name: "resumes/#", QoS: 1})
	all := series(0, 5)
	p.wantMessages(true, all[0])
	p.wantMessages(false, all[1])
	p.bye()
	publisher.publish("resumes/"+all[4], "newer")
	p = open(t, shared, req)
	p.wantMessages(true, append(all[1:], "newer")...)
	p.quiet()
}

// 3.8.4-3: replacing a subscription does not interrupt the flow of messages.
func TestResubscribeKeepsQueuedMessages(t *testing.T) {
	for _, expiry := range []uint32{0, 60} {
		topic := fmt.Sprint("resubscribe/", expiry)
		req := v5(topic)
		req.ReceiveMaximum, req.SessionExpiry = 1, expiry
		p := open(t, shared, req)
		p.subscribe(wire.Filter{Name: topic, QoS: 1})
		publisher := open(t, shared, clean(wire.V5))
		all := series(0, 5)
		for _, payload := range all {
			publisher.publish(topic, payload)
		}
		first := p.wantMessages(false, all[0])[0]
		p.subscribe(wire.Filter{Name: topic, QoS: 1})
		p.puback(first, wire.Success)
		p.wantMessages(true, all[1:]...)
		p.quiet()
	}
}

// A connection that has released its buffers and goroutines still reads, writes and
// enforces the keep alive.
func TestIdleConnectionWakesUp(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	req := v5("idle")
	req.KeepAlive = 2
	p, publisher := open(t, shared, req), open(t, shared, clean(wire.V5))
	p.subscribe(wire.Filter{Name: "idle/t", QoS: 1})
	idle := func() {
		must(t, p.c.SetReadDeadline(time.Now().Add(700*time.Millisecond)))
		if _, err := p.c.Read(make([]byte, 1)); err == nil || !err.(net.Error).Timeout() {
			t.Fatalf("read on an idle connection: got %v, want a timeout", err)
		}
	}
	idle()
	publisher.publish("idle/t", "wake")
	p.wantMessages(true, "wake")
	idle()
	ping := wiretest.AppendPingreq(nil)
	p.send(ping[:1])
	idle()
	p.send(ping[1:])
	p.want(wire.Pingresp)
	p.wantEnd(wire.KeepAliveTimeout)
}
