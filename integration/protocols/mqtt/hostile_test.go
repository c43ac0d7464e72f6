package mqtt

import (
	"bytes"
	"fmt"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// heap returns the heap in use, including the in-process node.
func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// An announced packet length allocates no memory until the data arrives, before or after
// CONNECT.
func TestAnnouncedLengths(t *testing.T) {
	wiretest.InBothVersions(t, testAnnouncedLengths)
}

func testAnnouncedLengths(t *testing.T, version byte) {
	n := inProcess(t, mqtt.Limits{})
	topic := name("t")
	sub := open(t, n, clean(version))
	sub.Subscribe(wire.Filter{Name: topic, QoS: 1})
	before := heap()
	for range 100 {
		c, err := net.Dial("tcp", n.MQTT)
		must(t, err)
		defer c.Close()
		_, err = c.Write([]byte{0x10, 0x80, 0x80, 0x03}) // 48 KiB of CONNECT to come
		must(t, err)
	}

	for range 100 {
		p := open(t, n, clean(version))
		p.Send([]byte{0x32, 0xF0, 0xFF, 0xFF, 0x07, 0, 1, 't', 0, 1}) // 16 MiB of PUBLISH to come
	}

	open(t, n, clean(version)).Publish(topic, "x")
	sub.WantMessages(true, "x")
	if grown := heap() - before; grown > 20<<20 {
		t.Errorf("heap grew by %d bytes", grown)
	}

	c := dial(t, n)
	c.Send([]byte{0x10, 0x80, 0x80, 0x20}) // 512 KiB of CONNECT, which exceeds the limit
	c.WantEnd(0)
}

// Bytes that are not MQTT end their own connection only.
func TestGarbageEndsItsConnectionOnly(t *testing.T) {
	topic := name("t")
	sub := open(t, shared, clean(wire.V5))

	sub.Subscribe(wire.Filter{Name: topic, QoS: 1})
	for _, s := range []string{
		"GET / HTTP/1.1\r\n\r\n",
		"\x16\x03\x01\x02\x00\x01\x00",
		"AMQP\x00\x00\x09\x01",
		"\x00\x00",
		"\xff\xff\xff\xff\xff\xff",
	} {
		c := dial(t, shared)
		c.Send([]byte(s))
		c.WantEnd(0)
	}

	section := bytes.Repeat([]byte{0x26, 0, 0, 0, 0}, 200_000)
	c := open(t, shared, clean(wire.V5))
	go func() { _, _ = c.Write(packet(wire.V5, 1, 1, "t", "x", section...)) }()
	c.WantEnd(wire.PacketTooLarge)

	c = open(t, shared, clean(wire.V5))
	c.Send([]byte{0x82, 6, 0, 1, 0, 0, 1, 'a'}) // options missing
	c.WantEnd(wire.MalformedPacket)

	open(t, shared, clean(wire.V5)).Publish(topic, "x")
	sub.WantMessages(true, "x")
}

// A stalled subscriber uses bounded memory and does not block other clients.
func TestSubscriberThatDoesNotRead(t *testing.T) {
	slow.Skip(t)
	wiretest.InBothVersions(t, testSubscriberThatDoesNotRead)
}

func testSubscriberThatDoesNotRead(t *testing.T, version byte) {
	n := inProcess(t, mqtt.Limits{})
	topic := name("t")
	stuck := open(t, n, clean(version))
	stuck.Subscribe(wire.Filter{Name: topic, QoS: 0})
	held := open(t, n, persistent(version, name("held")))
	held.Subscribe(wire.Filter{Name: topic, QoS: 1})
	good := open(t, n, clean(version))
	good.Subscribe(wire.Filter{Name: topic, QoS: 1})
	pub := open(t, n, clean(version))
	payload := string(bytes.Repeat([]byte("x"), 100_000))
	before := heap()
	for range 300 {
		pub.Publish(topic, payload)
		good.WantMessages(true, payload)
	}

	// Allow for the log cache: 30 MB were published.
	if grown := heap() - before; grown > 100<<20 {
		t.Errorf("heap grew by %d bytes", grown)
	}

	for range 300 { // nothing of the durable one is lost
		held.Puback(held.Message(), wire.Success)
	}
}

// Two clients that keep taking the same client id from each other do not lose
// the session, nor its messages.
func TestTakeoverStorm(t *testing.T) {
	slow.Skip(t)
	wiretest.InBothVersions(t, testTakeoverStorm)
}

func testTakeoverStorm(t *testing.T, version byte) {
	req, topic := persistent(version, name("storm")), name("t")
	open(t, shared, req).Subscribe(wire.Filter{Name: topic, QoS: 1})
	pub := open(t, shared, clean(version))
	var storm sync.WaitGroup
	for range 4 {
		storm.Go(func() {
			for range 25 {
				c, err := net.Dial("tcp", shared.MQTT)
				if err != nil {
					t.Error(err)
					return
				}
				defer func() {
					// A CONNECT that is still unanswered could take the session from the client below.
					c.SetReadDeadline(time.Now().Add(harness.Timeout))
					_, _ = c.Read(make([]byte, 1))
					c.Close()
				}()

				if _, err := c.Write(req.Append(nil)); err != nil {
					t.Error(err)
				}
			}
		})
	}

	for _, s := range series(0, 50) {
		pub.Publish(topic, s)
	}
	storm.Wait()
	p, a := connect(t, shared, req)
	if !a.SessionPresent {
		t.Error("session lost")
	}

	seen := map[string]bool{}
	for len(seen) < 50 {
		m := p.Message()
		if want := fmt.Sprint(len(seen)); string(m.Payload) != want {
			t.Fatalf("got %s, want %s", m.Payload, want)
		}
		seen[string(m.Payload)] = true
		p.Puback(m, wire.Success)
	}
}
