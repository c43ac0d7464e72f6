package mqtt

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// both runs a test against Trivium and Mosquitto.
func both(t *testing.T, script func(t *testing.T, at harness.Addresses)) {
	t.Run("trivium", func(t *testing.T) { script(t, shared) })
	t.Run("mosquitto", func(t *testing.T) { script(t, harness.StartMosquitto(t).Addresses) })
}

// retain publishes a retained message and waits for the ack.
func (p *peer) retain(qos byte, topic, payload string, props ...byte) {
	p.T.Helper()
	b := packet(p.Version, qos, uint16(qos), topic, payload, props...)
	b[0] |= 1
	p.Send(b)
	switch qos {
	case 1:
		p.Want(wire.Puback)
	case 2:
		p.Want(wire.Pubrec)
		p.Send(wire.AppendAck(nil, wire.Pubrel, p.Version, 2, wire.Success))
		p.Want(wire.Pubcomp)
	default:
		p.Ping()
	}
}

// arrive reads n messages, acknowledges them, and returns them sorted, as
// topic=payload with r for RETAIN and the QoS.
func (p *peer) arrive(n int) (list []string) {
	p.T.Helper()
	for range n {
		m := p.Message()
		if m.QoS == 1 {
			p.Puback(m, wire.Success)
		}
		flag := ""
		if m.Retain {
			flag = "r"
		}
		list = append(list, fmt.Sprintf("%s=%s %s%d", m.Topic, m.Payload, flag, m.QoS))
	}

	slices.Sort(list)
	return list
}

func (p *peer) wantArrive(want ...string) {
	p.T.Helper()
	if got := p.arrive(len(want)); !slices.Equal(got, want) {
		p.T.Errorf("got %q, want %q", got, want)
	}
	p.Ping()
}

// 3.3.1.3: storing, replacing and deleting retained messages in both versions.
func TestRetained(t *testing.T) {
	both(t, func(t *testing.T, at harness.Addresses) {
		for _, version := range []byte{wire.V311, wire.V5} {
			base := name("r")
			p := open(t, at, clean(version))
			live := open(t, at, clean(version))

			live.Subscribe(wire.Filter{Name: base + "/#", QoS: 1})
			p.retain(0, base+"/a", "0")
			p.retain(1, base+"/b", "old")
			p.retain(1, base+"/b", "1")
			p.retain(2, base+"/c/d", "2")
			p.retain(1, base, "top")
			p.retain(1, base+"/gone", "x")
			p.retain(1, base+"/gone", "")
			p.Publish(base+"/b", "passes") // 3.3.1-8
			p.retain(0, "$x/"+base, "hidden")

			// 3.3.1-9: RETAIN is cleared for established subscriptions.
			live.wantArrive(base+"/a=0 0", base+"/b=1 1", base+"/b=old 1", base+"/b=passes 1",
				base+"/c/d=2 1", base+"/gone= 1", base+"/gone=x 1", base+"=top 1")

			q := open(t, at, clean(version))
			q.Subscribe(wire.Filter{Name: base + "/#", QoS: 1})
			q.wantArrive(base+"/a=0 r0", base+"/b=1 r1", base+"/c/d=2 r1", base+"=top r1")

			q.Subscribe(wire.Filter{Name: base + "/+", QoS: 0})
			q.wantArrive(base+"/a=0 r0", base+"/b=1 r0")
			q.Subscribe(wire.Filter{Name: base + "/+/d", QoS: 1})
			q.wantArrive(base + "/c/d=2 r1")

			q.Subscribe(wire.Filter{Name: "+/" + base, QoS: 1}) // 4.7.2-1
			q.Ping()
			q.Subscribe(wire.Filter{Name: "$x/" + base, QoS: 1})
			q.wantArrive("$x/" + base + "=hidden r0")

			q.Subscribe(wire.Filter{Name: base + "/b", QoS: 1}, wire.Filter{Name: base + "/a", QoS: 1})
			q.wantArrive(base+"/a=0 r0", base+"/b=1 r1")
			q.Subscribe(wire.Filter{Name: base + "/b", QoS: 1}) // again: 3.1.1, 3.8.4-3; 5.0, 3.8.4-4
			q.wantArrive(base + "/b=1 r1")
		}
	})
}

// 3.8.3.1: Retain Handling and Retain As Published; 4.8.2: not for shared ones.
func TestRetainHandling(t *testing.T) {
	both(t, func(t *testing.T, at harness.Addresses) {
		topic := name("r")
		p := open(t, at, clean(wire.V5))

		p.retain(1, topic, "x")
		q := open(t, at, clean(wire.V5))
		sub := func(o byte) { q.Subscribe(wire.Filter{Name: topic, QoS: 1, Options: o}) }
		sub(2 << 4)
		q.Ping()
		sub(1 << 4)
		q.Ping() // it was there
		q.Unsubscribe(topic)
		sub(1<<4 | wire.OptionRetainAsPublished)

		q.wantArrive(topic + "=x r1")
		p.retain(1, topic, "y")
		p.Publish(topic, "z")
		q.wantArrive(topic+"=y r1", topic+"=z 1")

		sub(0)
		q.wantArrive(topic + "=y r1")
		if at == shared { // mosquitto 2.0.11 keeps the old options, and forgets 4.8.2
			p.retain(1, topic, "w")
			q.wantArrive(topic + "=w 1")
			s := open(t, at, clean(wire.V5))
			s.Subscribe(wire.Filter{Name: "$share/g/" + topic, QoS: 1})
			s.Ping()
		}
	})
}

// 3.3.2-4 to -6, -15 to -20: the properties, in their order, and what remains of the
// expiry.
func TestRetainedProperties(t *testing.T) {
	slow.Skip(t)
	both(t, func(t *testing.T, at harness.Addresses) {
		topic := name("r")
		section := wire.AppendFlag(nil, wire.PropPayloadFormat, 1)
		section = wire.AppendText(section, wire.PropContentType, "text/x")
		section = wire.AppendText(section, wire.PropResponseTopic, "re")
		section = wire.AppendText(section, wire.PropCorrelationData, "c\x00")
		section = wire.AppendUser(wire.AppendUser(wire.AppendUser(section, "b", "1"), "a", "2"), "b", "3")
		p := open(t, at, clean(wire.V5))
		begin := time.Now()
		p.retain(1, topic, "x", section...)
		p.retain(1, topic+"/short", "x", wire.AppendFour(nil, wire.PropMessageExpiry, 1)...)
		p.retain(1, topic+"/long", "x", wire.AppendFour(nil, wire.PropMessageExpiry, 100)...)
		q := open(t, at, clean(wire.V5))
		q.Subscribe(wire.Filter{Name: topic, QoS: 1})
		m := q.Message()
		got := strings.Fields(strings.ReplaceAll(props(t, m), "9:c\x00", "9:c"))
		slices.SortStableFunc(got, func(a, b string) int { // only user properties have an order
			return strings.Compare(a[strings.IndexAny(a, ":=")-1:][:1], b[strings.IndexAny(b, ":=")-1:][:1])
		})

		if s := strings.Join(got, " "); s != "1:1 3:text/x 8:re 9:c a=2 b=1 b=3" {
			t.Errorf("retained properties changed: %q", s)
		}

		left := time.Now().Add(1500 * time.Millisecond)
		wait.For(t, "it is over", func() bool { return time.Now().After(left) })
		q = open(t, at, clean(wire.V5))
		q.Subscribe(wire.Filter{Name: topic + "/+", QoS: 1})
		m = q.Message()
		if string(m.Topic) != topic+"/long" {
			t.Errorf("got %s, want the unexpired message", m.Topic)
		}
		wantRemains(t, m, 100, begin)

		q.Puback(m, wire.Success)
		q.Ping()
	})
}

// docs/reference/properties.md: a publish over AMQP with x-mqtt-retain is retained.
func TestRetainedOverAMQP(t *testing.T) {
	base := name("amqp")
	_, ch := shared.DialAMQP(t)

	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "amq.topic", base+".a", amqp.Publishing{
		Body:         []byte("1"),
		DeliveryMode: 2,
		ContentType:  "text/x",
		Headers:      amqp.Table{"x-mqtt-retain": true, "k": "v"},
	})

	harness.PublishConfirmed(t, ch, "amq.topic", base+".b", amqp.Publishing{
		Body:    []byte("2"),
		Headers: amqp.Table{"x-mqtt-retain": "true"},
	})

	harness.PublishConfirmed(t, ch, "amq.topic", base+".c", amqp.Publishing{
		Body:    []byte("3"),
		Headers: amqp.Table{"x-mqtt-retain": false},
	})

	harness.PublishConfirmed(t, ch, "amq.topic", base+".b", amqp.Publishing{Headers: amqp.Table{"x-mqtt-retain": true}})
	p := open(t, shared, clean(wire.V5))
	p.Subscribe(wire.Filter{Name: base + "/+", QoS: 1})
	m := p.WantMessages(true, "1")[0]
	if s := props(t, m); string(m.Topic) != base+"/a" || !m.Retain || m.QoS != 1 || s != "3:text/x k=v" {
		t.Errorf("unexpected retained message %+v with properties %q", m, s)
	}

	p.Ping()
	// AMQP consumers also see the retain flag.
	queue := name("queue")
	harness.Declare(t, ch, queue, base+".*")
	open(t, shared, clean(wire.V5)).retain(1, base+"/d", "4")
	for {
		d, ok, err := ch.Get(queue, true)
		must(t, err)
		if !ok {
			continue
		}
		if d.Headers["x-original-mqtt-retain"] != true || string(d.Body) != "4" {
			t.Errorf("got %+v, want message 4 with x-original-mqtt-retain", d)
		}
		break
	}

	_, err := ch.QueueDelete(queue, false, false, false)
	must(t, err)
}

// 3.1.2.5, 3.1.3.2.2, 3.1.4-3, 3.14: when a will is published and when it is not.
func TestWillRules(t *testing.T) {
	both(t, func(t *testing.T, at harness.Addresses) {
		base := name("will")
		watch := open(t, at, clean(wire.V5))

		watch.Subscribe(wire.Filter{Name: base + "/#", QoS: 1})
		client := func(id string, first bool, expiry, delay uint32, payload string) *peer {
			req := wiretest.ConnectRequest{Version: wire.V5, ClientID: base + id, Clean: first, SessionExpiry: expiry}
			if payload != "" {
				req.Will = &wire.Will{Topic: base + "/" + id, Payload: []byte(payload), QoS: 1, Delay: delay}
			}
			return open(t, at, req)
		}

		shown := func(id, payload string) {
			t.Helper()
			watch.wantArrive(base + "/" + id + "=" + payload + " 1")
		}

		_ = client("lost", true, 0, 0, "1").Close()
		shown("lost", "1")
		_ = client("lost", true, 100, 0, "2").Close()
		shown("lost", "2")
		client("bye", true, 0, 0, "3").Disconnect()
		client("bye", true, 100, 100, "4").Disconnect()
		p := client("code4", true, 100, 0, "5")
		p.Send(wire.AppendDisconnect(nil, wire.V5, wire.DisconnectWithWill, ""))

		p.WantEnd(0)
		shown("code4", "5")
		// Resuming the session cancels a delayed will; ending the session publishes it.
		_ = client("delay", true, 100, 100, "6").Close()
		client("delay", false, 100, 100, "").Disconnect()
		_ = client("delay", false, 100, 100, "7").Close()
		watch.Ping()
		client("delay", true, 100, 100, "").Disconnect()
		if at == shared { // mosquitto 2.0.11 forgets it, against 3.1.2-8
			shown("delay", "7")
		}
		_ = client("ends", true, 1, 100, "8").Close()
		shown("ends", "8") // with the session
		if at == shared {  // Takeover. mosquitto 2.0.11 publishes none, against 3.1.4-3
			client("taken", true, 100, 0, "9")
			p = client("taken", false, 100, 100, "10")
			shown("taken", "9")
			q := client("taken", false, 100, 0, "")
			p.WantEnd(wire.SessionTakenOver)
			watch.Ping()
			q.Disconnect()
		}

		// A retained one is.
		req := clean(wire.V5)
		req.Will = &wire.Will{Topic: base + "/kept", Payload: []byte("11"), QoS: 1, Retain: true}
		_ = open(t, at, req).Close()
		shown("kept", "11")
		watch.Subscribe(wire.Filter{Name: base + "/kept", QoS: 1})
		watch.wantArrive(base + "/kept=11 r1")
	})
}

// wantFresh wants messages with these topics, and no others but redelivered ones:
// an acknowledgement may be lost with the node.
func (p *peer) wantFresh(topics ...string) {
	p.T.Helper()
	for len(topics) > 0 {
		m := p.Message()
		p.Puback(m, wire.Success)
		if i := slices.Index(topics, string(m.Topic)); i >= 0 {
			topics = slices.Delete(topics, i, i+1)
		} else if !m.Dup {
			p.T.Errorf("unexpected message on %s without DUP", m.Topic)
		}
	}

	p.Send(wiretest.AppendPingreq(nil))
	for first, body := p.Next(); first>>4 != wire.Pingresp; first, body = p.Next() {
		if first&8 == 0 {
			p.T.Errorf("unexpected packet % x without DUP", body)
		}
	}
}

// Acked updates and deletions of retained messages survive SIGKILL and checkpoints.
func TestRetainedSurvivesKill(t *testing.T) {
	wiretest.InBothVersions(t, testRetainedSurvivesKill)
}

func testRetainedSurvivesKill(t *testing.T, version byte) {
	n := harness.Start(t)
	p := open(t, n.Addresses, clean(version))

	const count = 200
	for i := range count {
		p.retain(1, fmt.Sprint("k/", i%50), fmt.Sprint(i))
	}
	p.retain(0, "zero", "0")
	p.retain(1, "removed", "x")
	p.retain(1, "removed", "")
	for round := range 2 {
		if round == 0 {
			n.Kill()
		} else {
			n.Stop()
		}

		n.Run()
		q := open(t, n.Addresses, clean(version))
		q.Subscribe(wire.Filter{Name: "#", QoS: 1})
		var want []string
		for i := count - 50; i < count; i++ {
			want = append(want, fmt.Sprintf("k/%d=%d r1", i%50, i))
		}
		want = append(want, "zero=0 r0")
		slices.Sort(want)
		q.wantArrive(want...)
	}
}

// After SIGKILL, a persistent session's will is published once, after its delay.
func TestWillsSurviveKill(t *testing.T) {
	slow.Skip(t)
	n := harness.Start(t)

	watch := v5(name("watch"))
	w := open(t, n.Addresses, watch)
	w.Subscribe(wire.Filter{Name: "will/#", QoS: 1})
	leave := func(id string, delay uint32) wiretest.ConnectRequest {
		req := v5(id)
		req.Will = &wire.Will{Topic: "will/" + id, Payload: []byte("x"), QoS: 1, Delay: delay, Retain: true}
		return req
	}

	open(t, n.Addresses, leave("now", 0))
	open(t, n.Addresses, leave("later", 1))
	open(t, n.Addresses, leave("back", 100))
	_ = open(t, n.Addresses, leave("pending", 3)).Close() // longer than the next steps take
	open(t, n.Addresses, leave("bye", 0)).Disconnect()
	_ = open(t, n.Addresses, leave("done", 0)).Close()

	w.wantFresh("will/done")
	n.Kill()
	n.Run()
	open(t, n.Addresses, leave("back", 100))
	w = open(t, n.Addresses, watch)
	w.wantFresh("will/now", "will/pending", "will/later")

	n.Kill()
	n.Run()
	w = open(t, n.Addresses, watch)
	w.wantFresh() // not again

	s := open(t, n.Addresses, clean(wire.V5))
	s.Subscribe(wire.Filter{Name: "will/#", QoS: 0})
	s.wantArrive("will/done=x r0", "will/later=x r0", "will/now=x r0", "will/pending=x r0")
}
