package mqtt

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// 3.1.3.1: an empty client identifier.
func TestEmptyClientID(t *testing.T) {
	_, a := connect(t, shared, wiretest.ConnectRequest{Version: wire.V5})
	if a.Code != 0 || a.AssignedClientID == "" {
		t.Errorf("CONNACK %+v, want an assigned client ID", a)
	}

	_, a = connect(t, shared, wiretest.ConnectRequest{Version: wire.V311, Clean: true})
	if a.Code != 0 {
		t.Errorf("CONNACK %+v, want success", a)
	}

	_, a = connect(t, shared, wiretest.ConnectRequest{Version: wire.V311})
	if a.Code != 2 {
		t.Errorf("CONNACK %+v, want code 2", a)
	}
}

func TestPasswordsAreChecked(t *testing.T) {
	for _, c := range []struct {
		version        byte
		user, password string
		want           wire.Code
	}{
		{wire.V5, "guest", "guest", 0},
		{wire.V5, "/:guest", "guest", 0},
		{wire.V5, "guest", "wrong", wire.BadCredentials},
		{wire.V311, "guest", "guest", 0},
		{wire.V311, "nobody", "x", 4},
	} {
		req := clean(c.version)
		req.HasUser = true
		req.User = c.user
		req.HasPassword = true
		req.Password = []byte(c.password)
		if _, a := connect(t, shared, req); a.Code != c.want {
			t.Errorf("version %d, user %s: unexpected CONNACK %+v", c.version, c.user, a)
		}
	}
}

// 3.1.2.11, 4.1: Session Present and session state in both versions.
func TestSessionKept(t *testing.T) {
	for _, version := range []byte{wire.V311, wire.V5} {
		id, topic := name("kept"), name("t")
		req := wiretest.ConnectRequest{Version: version, ClientID: id, SessionExpiry: 600}
		p, a := connect(t, shared, req)
		if a.SessionPresent {
			t.Error("session present the first time")
		}

		p.Subscribe(wire.Filter{Name: topic + "/#", QoS: 1}, wire.Filter{Name: topic, QoS: 1})
		p.Disconnect()
		pub := open(t, shared, clean(wire.V5))
		for _, s := range series(0, 50) {
			pub.Publish(topic+"/x", s)
		}
		pub.Publish(topic, "exact")
		p, a = connect(t, shared, req)

		if !a.SessionPresent {
			t.Error("session not present")
		}

		got := map[string]int{}
		next := 0
		copies := 1
		if version == wire.V5 {
			copies = 2 // topic/# matches topic too
		}
		for range 50 + copies {
			m := p.Message()
			p.Puback(m, wire.Success)
			got[string(m.Topic)]++
			if string(m.Topic) == topic+"/x" {
				if string(m.Payload) != series(next, next+1)[0] {
					t.Fatalf("got %q, want %d", m.Payload, next)
				}
				next++
			}
		}

		if got[topic] != copies || got[topic+"/x"] != 50 {
			t.Errorf("counts by topic = %v, want %d and 50", got, copies)
		}

		p.Ping()
		p.Disconnect()
		req.Clean = true
		p, a = connect(t, shared, req)
		if a.SessionPresent {
			t.Error("session present after a clean start")
		}

		pub.Publish(topic, "nobody")
		p.Ping()
	}
}

// 3.14.2.2.2: DISCONNECT may change how long the session is kept.
func TestDisconnectShortensExpiry(t *testing.T) {
	req := v5(name("short"))
	p := open(t, shared, req)
	p.Subscribe(wire.Filter{Name: name("t"), QoS: 1})
	p.Send([]byte{0xE0, 7, 0, 5, 0x11, 0, 0, 0, 0})
	p.WantEnd(0)
	if _, a := connect(t, shared, req); a.SessionPresent {
		t.Error("session present")
	}
}

// 3.1.4-3: takeover sends DISCONNECT to the old connection and keeps the session.
func TestTakeover(t *testing.T) {
	wiretest.InBothVersions(t, testTakeover)
}

func testTakeover(t *testing.T, version byte) {
	req := persistent(version, name("taken"))
	topic := name("t")
	p := open(t, shared, req)
	p.Subscribe(wire.Filter{Name: topic, QoS: 1})
	open(t, shared, clean(version)).Publish(topic, "held")
	p.WantMessages(false, "held")

	for range 10 {
		q, a := connect(t, shared, req)
		if !a.SessionPresent {
			t.Error("session not present")
		}
		p.WantEnd(wire.SessionTakenOver)
		if m := q.WantMessages(false, "held")[0]; !m.Dup {
			t.Error("redelivered without DUP")
		}
		p = q
	}
}

// 4.4.0-1, 4.6.0-1: unacked messages are resent only on reconnect, in order and with
// DUP.
func TestRedelivery(t *testing.T) {
	wiretest.InBothVersions(t, testRedelivery)
}

func testRedelivery(t *testing.T, version byte) {
	at := nodeWithWindow(t, version, 10)
	req := persistent(version, name("again"))
	req.ReceiveMaximum = 10
	topic := name("t")
	p := open(t, at, req)
	p.Subscribe(wire.Filter{Name: topic, QoS: 1})
	pub := open(t, at, clean(version))

	for _, s := range series(0, 20) {
		pub.Publish(topic, s)
	}
	ms := p.WantMessages(false, series(0, 10)...)
	p.Ping()
	for _, i := range []int{0, 1, 4} {
		p.Puback(ms[i], wire.Success)
	}

	p.WantMessages(false, series(10, 13)...)
	p.Ping()
	_ = p.Close()
	p = open(t, at, req)
	want := append([]string{"2", "3"}, append(series(5, 13), series(13, 20)...)...)
	for i, s := range want {
		m := p.Message()
		if string(m.Payload) != s || m.Dup != (i < 10) {
			t.Fatalf("%d: got %s (DUP %v), want %s", i, m.Payload, m.Dup, s)
		}
		p.Puback(m, wire.Success)
	}
	p.Ping()
}

// 3.3.1.1: after a restart or crash, DUP is set only on messages that may have been
// sent.
func TestRedeliveryAfterRestart(t *testing.T) {
	b := harness.Start(t)
	for name, restart := range map[string]func(){"killed": b.Kill, "stopped": func() { b.Stop() }} {
		t.Run(name, func(t *testing.T) {
			reqs := []wiretest.ConnectRequest{
				v5(name + "-five"),
				{Version: wire.V311, ClientID: name + "-four"},
				v5(name + "-shared"),
			}

			filters := []string{name + "/+", name + "/x", "$share/" + name + "/" + name + "/x"}
			pub := open(t, b.Addresses, clean(wire.V5))
			var sent []*peer
			for i, req := range reqs {
				sent = append(sent, open(t, b.Addresses, req))
				sent[i].Subscribe(wire.Filter{Name: filters[i], QoS: 1})
			}

			for _, s := range series(0, 5) {
				pub.Publish(name+"/x", s)
			}
			for _, p := range sent {
				p.WantMessages(false, series(0, 5)...)
				_ = p.Close()
			}

			for _, req := range reqs {
				p := open(t, b.Addresses, req)
				for _, m := range p.WantMessages(false, series(0, 5)...) {
					if !m.Dup {
						t.Errorf("%s: %s without DUP", req.ClientID, m.Payload)
					}
				}
				p.Disconnect()
			}

			for _, s := range series(5, 8) {
				pub.Publish(name+"/x", s)
			}
			restart()
			b.Run()
			for _, req := range reqs {
				// A share group records offsets as delivered in advance, so after a crash unsent messages may have DUP.
				mayFlagUnsent := req.ClientID == "killed-shared"
				p := open(t, b.Addresses, req)
				for i, m := range p.WantMessages(true, series(0, 8)...) {
					wasSent := i < 5
					if m.Dup != wasSent && (wasSent || !mayFlagUnsent) {
						t.Errorf("%s: %s after the restart: got DUP %v, want %v", req.ClientID, m.Payload, m.Dup, wasSent)
					}
				}
				p.Disconnect()
			}
		})
	}
}

// Sessions, subscriptions and queued messages outlive the node.
func TestRestart(t *testing.T) {
	b := harness.Start(t)
	reqs := []wiretest.ConnectRequest{v5("five"), {Version: wire.V311, ClientID: "four"}}
	for _, req := range reqs {
		p := open(t, b.Addresses, req)
		p.SubscribeID(0, wire.Filter{Name: "a/+", QoS: 1}, wire.Filter{Name: "$share/g/jobs", QoS: 1})
	}

	pub := open(t, b.Addresses, clean(wire.V5))
	watch := open(t, b.Addresses, v5("watch"))
	for _, s := range series(0, 100) {
		pub.Publish("a/x", s)
	}
	if code := b.Stop(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	pub.WantEnd(wire.Success)
	watch.WantEnd(wire.Success)

	b.Run()
	for _, req := range reqs {
		p, a := connect(t, b.Addresses, req)
		if !a.SessionPresent {
			t.Errorf("%s: session not present", req.ClientID)
		}
		p.WantMessages(true, series(0, 100)...)
		p.Ping()
	}
}

// 3.1.2.10: one and a half times the keep alive, then the will.
func TestKeepAlive(t *testing.T) {
	slow.Skip(t)
	wiretest.InBothVersions(t, testKeepAlive)
}

func testKeepAlive(t *testing.T, version byte) {
	topic := name("will")
	watch := open(t, shared, clean(version))

	watch.Subscribe(wire.Filter{Name: topic, QoS: 1})
	req := clean(version)
	req.KeepAlive = 1
	req.Will = &wire.Will{Topic: topic, Payload: []byte("gone"), QoS: 1}
	begin := time.Now()
	p := open(t, shared, req)

	p.WantEnd(wire.KeepAliveTimeout)
	// The tests of protocols/mqtt are exact; here the machine may be busy.
	if d := time.Since(begin); d < 1400*time.Millisecond || d > 8*time.Second {
		t.Errorf("ended after %v", d)
	}
	watch.WantMessages(true, "gone")
}

// 3.1.3.2: a lost connection or DISCONNECT 0x04 publishes the will with its properties,
// also to offline sessions. A normal DISCONNECT does not.
func TestWill(t *testing.T) {
	wiretest.InBothVersions(t, testWill)
}

func testWill(t *testing.T, version byte) {
	topic := name("will")
	away := v5(name("away"))
	p := open(t, shared, away)
	p.Subscribe(wire.Filter{Name: topic, QoS: 1})
	p.Disconnect()
	watch := open(t, shared, clean(wire.V5))
	watch.Subscribe(wire.Filter{Name: topic, QoS: 1})

	section := wire.AppendFlag(nil, wire.PropPayloadFormat, 1)
	section = wire.AppendText(section, wire.PropContentType, "text/x")
	section = wire.AppendText(section, wire.PropResponseTopic, "re")
	section = wire.AppendText(section, wire.PropCorrelationData, "c\x00")
	section = wire.AppendUser(wire.AppendUser(section, "b", "1"), "a", "2")
	willed := func() *peer {
		req := clean(version)
		req.Will = &wire.Will{Topic: topic, Payload: []byte("gone"), QoS: 1}
		req.Will.RawProperties = section
		return open(t, shared, req)
	}

	shown := ""
	if version == wire.V5 {
		shown = "1:1 3:text/x 8:re 9:c\x00 b=1 a=2"
	}
	willed().Disconnect()
	_ = willed().Close()
	if m := watch.WantMessages(true, "gone")[0]; props(t, m) != shown || m.Retain || m.QoS != 1 {
		t.Errorf("unexpected will %+v with properties %q", m, props(t, m))
	}

	q := willed()
	q.Send(wire.AppendDisconnect(nil, wire.V5, wire.DisconnectWithWill, "")) // malformed in MQTT 3, with the same effect
	q.WantEnd(0)
	watch.WantMessages(true, "gone")

	q = willed()
	q.Send([]byte{0, 0})
	q.WantEnd(wire.MalformedPacket)
	watch.WantMessages(true, "gone")

	watch.Ping()
	p = open(t, shared, away)
	for range 3 {
		if m := p.WantMessages(true, "gone")[0]; props(t, m) != shown {
			t.Errorf("will properties changed: %q", props(t, m))
		}
	}
	p.Ping()
}

// The broker repeats a will that a full queue has refused. The subscribers that have had it must not get it again.
func TestWillThatAFullQueueRefusesReachesSubscribersOnce(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		topic, full := name("will"), harness.Name("full")
		_, ch := shared.DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		_, err := ch.QueueDeclare(full, true, false, false, false, amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
		harness.Must(t, err)
		harness.Must(t, ch.QueueBind(full, topic, "amq.topic", false, nil))
		harness.PublishConfirmed(t, ch, "", full, amqp.Publishing{Body: []byte("first")})

		subscribers := []*peer{open(t, shared, clean(version)), open(t, shared, v5(name("persistent")))}
		for _, s := range subscribers {
			s.Subscribe(wire.Filter{Name: topic, QoS: 1})
		}

		req := clean(version)
		req.Will = &wire.Will{Topic: topic, Payload: []byte("gone"), QoS: 1}
		_ = open(t, shared, req).Close()
		for _, s := range subscribers {
			s.WantMessages(true, "gone")
		}

		for _, want := range []string{"first", "gone"} {
			wait.Equal(t, "the next message of the queue", want, func() string {
				got, _, err := ch.Get(full, true)
				harness.Must(t, err)
				return string(got.Body)
			})
		}

		harness.PublishConfirmed(t, ch, "amq.topic", topic, amqp.Publishing{Body: []byte("last"), DeliveryMode: amqp.Persistent})
		for _, s := range subscribers {
			s.WantMessages(true, "last")
		}
	})
}

// 3.1.3.2.2: Will Delay Interval.
func TestWillDelay(t *testing.T) {
	slow.Skip(t)
	topic := name("will")
	watch := open(t, shared, clean(wire.V5))
	watch.Subscribe(wire.Filter{Name: topic, QoS: 1})
	req := v5(name("delayed"))
	req.Will = &wire.Will{Topic: topic, Payload: []byte("late"), QoS: 1, Delay: 3}
	_ = open(t, shared, req).Close()
	p := open(t, shared, req) // in time
	begin := time.Now()
	_ = p.Close()

	watch.WantMessages(true, "late")
	if d := time.Since(begin); d < 2900*time.Millisecond {
		t.Errorf("published after %v", d)
	}
	watch.Ping()
}

// 3.1.2-24: a packet over the client's maximum size is discarded and treated as sent.
func TestMaximumPacketSizeOut(t *testing.T) {
	topic := name("t")
	req := v5(name("small"))
	req.MaximumPacketSize, req.ReceiveMaximum = 200, 2
	p := open(t, shared, req)
	p.Subscribe(wire.Filter{Name: topic, QoS: 1}, wire.Filter{Name: topic + "/live", QoS: 0})
	pub := open(t, shared, clean(wire.V5))

	for range 5 {
		pub.Publish(topic, string(bytes.Repeat([]byte("x"), 300)))
	}
	pub.Send(packet(wire.V5, 0, 0, topic+"/live", string(bytes.Repeat([]byte("x"), 300))))
	pub.Publish(topic, "small")
	p.WantMessages(true, "small")
	p.Ping()
}

// An acknowledgement counts although DISCONNECT comes right behind it.
func TestAckThenDisconnect(t *testing.T) {
	wiretest.InBothVersions(t, testAckThenDisconnect)
}

func testAckThenDisconnect(t *testing.T, version byte) {
	req, topic := persistent(version, name("last")), name("t")
	p := open(t, shared, req)

	p.Subscribe(wire.Filter{Name: topic, QoS: 1})
	pub := open(t, shared, clean(version))
	for _, s := range series(0, 5) {
		pub.Publish(topic, s)
	}
	var last []byte
	for _, m := range p.WantMessages(false, series(0, 5)...) {
		last = wire.AppendAck(last, wire.Puback, version, m.ID, wire.Success)
	}
	p.Send(wire.AppendDisconnect(last, version, wire.Success, ""))

	p.WantEnd(0)
	open(t, shared, req).Ping()
}

// 4.8.2-5: a message that was sent with QoS 2 goes to no other consumer. If the session ends before PUBREC, the queue has
// lost the message, which the counter must tell apart from a client's rejection.
func TestQoS2DeliveryOfAnEndedSessionIsCountedAsAbandoned(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	queue := name("jobs")
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, queue)

	worker := open(t, b.Addresses, clean(wire.V5))
	worker.mustSubscribe("$queue/"+queue, 2)
	pub := open(t, b.Addresses, clean(wire.V5))
	pub.publishAt(2, queue, "rejected")
	pub.publishAt(2, queue, "abandoned")
	sent := worker.WantMessages(false, "rejected", "abandoned")

	worker.ack(wire.Pubrec, sent[0].ID, wire.UnspecifiedError)
	worker.Disconnect()

	wait.Equal(t, "the discards are counted", "map[abandoned:1 rejected:1]", func() string { return fmt.Sprint(b.Discards(t)) })
}

// 3.1.3.2.4: a will is published with its Message Expiry Interval, also from a session that never expires.
func TestWillKeepsItsMessageExpiry(t *testing.T) {
	const interval = 3600
	topic := name("will")
	watcher := open(t, shared, clean(wire.V5))
	watcher.mustSubscribe(topic, 1)
	req := v5(name("device"))
	req.SessionExpiry = 1<<32 - 1
	req.Will = &wire.Will{Topic: topic, Payload: []byte("gone"), QoS: 1}
	req.Will.RawProperties = wire.AppendFour(nil, wire.PropMessageExpiry, interval)

	_ = open(t, shared, req).Close()

	got := watcher.WantMessages(true, "gone")[0].Properties
	if !got.Next() || got.ID != wire.PropMessageExpiry || got.Num > interval || got.Num < interval/2 {
		t.Errorf("the will's first property: got %d with the value %d, want an expiry of about %d", got.ID, got.Num, interval)
	}
}
