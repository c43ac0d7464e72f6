package mqtt

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// orderCase is one combination of nodes, session type and protocol version.
type orderCase struct {
	pub   *peer
	subAt harness.Addresses
	req   wiretest.ConnectRequest // of the subscriber
	topic string                  // prefix of the case's topics
}

type orderRule struct {
	name       string
	run        func(*testing.T, orderCase)
	persistent bool // only for persistent sessions
}

func TestOrder(t *testing.T) {
	t.Parallel()
	testOrderRules(t, []orderRule{
		{name: "overlapping filters never step back", run: testOverlappingFilters},
		{name: "subscriptions with different QoS", run: testMixedSubscriptions},
		{name: "messages with different QoS", run: testMixedMessages},
		{name: "pipelined requests are answered in order", run: testPipelinedSubscribes},
		{name: "QoS 0 is not queued offline", run: testQoS0Offline, persistent: true},
	}, "--mqtt-max-in-flight-v3", "1024") // as in MQTT 5; QoS 0 may overtake once the window is full
}

func TestOrderWithAFullWindow(t *testing.T) {
	t.Parallel()
	testOrderRules(t, []orderRule{
		{name: "QoS 0 overtakes an exhausted window", run: testQoS0Overtakes},
		{name: "QoS 0 overtakes retained messages of other topics", run: testQoS0AndRetained},
		{name: "unsent messages have no DUP", run: testUnsentHaveNoDup, persistent: true},
	}, "--mqtt-max-in-flight-v3", "1")
}

// testOrderRules checks rules for persistent and clean sessions of both versions, on one node and across nodes.
func testOrderRules(t *testing.T, rules []orderRule, args ...string) {
	onNodeAndFollower(t, func(t *testing.T, pubAt, subAt harness.Addresses) {
		for _, c := range rules {
			for _, version := range []byte{wire.V311, wire.V5} {
				for _, persistent := range []bool{false, true} {
					if c.persistent && !persistent {
						continue
					}
					t.Run(fmt.Sprintf("%s/level=%d/persistent=%t", c.name, version, persistent), func(t *testing.T) {
						req := clean(version)
						if persistent {
							req.Clean = false
							req.SessionExpiry = 600
						}
						c.run(t, orderCase{open(t, pubAt, clean(wire.V5)), subAt, req, name("order")})
					})
				}
			}
		}
	}, args...)
}

// inOrder reads n messages, completes their flows and returns their payloads as numbers.
func (p *peer) inOrder(n int) (got []int) {
	p.T.Helper()
	for open := 0; len(got) < n || open > 0; {
		first, body := p.Next()
		if first>>4 == wire.Pubrel {
			id, _, err := wire.ParseAck(wire.Pubrel, p.Version, body)
			must(p.T, err)
			p.ack(wire.Pubcomp, id, wire.Success)
			open--
			continue
		}

		m := p.parse(first, body)
		switch m.QoS {
		case 1:
			p.Puback(m, wire.Success)
		case 2:
			p.ack(wire.Pubrec, m.ID, wire.Success)
			open++
		}

		i, err := strconv.Atoi(string(m.Payload))
		must(p.T, err)
		got = append(got, i)
	}
	return got
}

// wantSeries wants the payloads 0 to n-1 in order, each of them copies times.
func (p *peer) wantSeries(n, copies int) {
	p.T.Helper()
	got := p.inOrder(n * copies)
	for i := range got {
		if got[i] != i/copies {
			p.T.Fatalf("got %d, want 0 to %d in order, %d times each", got, n-1, copies)
		}
	}
}

// burst publishes the payloads 0 to n-1 with one write.
func (p *peer) burst(n int, message func(i int) (topic string, qos byte)) {
	var b []byte
	for i := range n {
		topic, qos := message(i)
		b = append(b, packet(p.Version, qos, uint16(i+1), topic, strconv.Itoa(i))...)
	}
	p.Send(b)
}

func testOverlappingFilters(t *testing.T, c orderCase) {
	sub := open(t, c.subAt, c.req)
	sub.Subscribe(wire.Filter{Name: c.topic + "/a", QoS: 1},
		wire.Filter{Name: c.topic + "/#", QoS: 1}, wire.Filter{Name: c.topic + "/+"})
	c.pub.burst(50, func(int) (string, byte) { return c.topic + "/a", 1 })
	if sub.Version == wire.V5 {
		sub.wantSeries(50, 3)
		return
	}

	sub.wantSeries(50, 1)
	open(t, c.subAt, clean(wire.V5)).Publish(c.topic+"/b", "last")
	if m := sub.Message(); string(m.Payload) != "last" || m.QoS != 1 {
		t.Errorf("the only copy: got %q with QoS %d, want the next message with the highest QoS, 1", m.Payload, m.QoS)
	}
}

func testMixedSubscriptions(t *testing.T, c orderCase) {
	sub := open(t, c.subAt, c.req)
	for qos := range byte(3) {
		sub.Subscribe(wire.Filter{Name: fmt.Sprint(c.topic, "/", qos), QoS: qos})
	}
	c.pub.burst(90, func(i int) (string, byte) { return fmt.Sprint(c.topic, "/", 2-i%3), byte(2 - i%3) })
	sub.wantSeries(90, 1)
}

func testMixedMessages(t *testing.T, c orderCase) {
	sub := open(t, c.subAt, c.req)
	sub.Subscribe(wire.Filter{Name: c.topic, QoS: 2})
	c.pub.burst(90, func(i int) (string, byte) { return c.topic, byte(i % 3) })
	sub.wantSeries(90, 1)
}

func testPipelinedSubscribes(t *testing.T, c orderCase) {
	const n = 2000
	sub := open(t, c.subAt, c.req)

	var subscribes, unsubscribes []byte
	for i := range n {
		filter := fmt.Sprint(c.topic, "/", i)
		subscribes = (&wiretest.SubscribeRequest{
			ID:      uint16(i + 1),
			Filters: []wire.Filter{{Name: filter, QoS: 1}},
		}).Append(subscribes, sub.Version)
		unsubscribes = (&wiretest.UnsubscribeRequest{
			ID:      uint16(i + 1),
			Filters: []string{filter},
		}).Append(unsubscribes, sub.Version)
	}

	wantAnswers := func(pt byte) {
		for i := range n {
			if id, _, err := wiretest.ParseSuback(pt, sub.Version, sub.Want(pt)); err != nil || int(id) != i+1 {
				t.Fatalf("got the answer to packet %d (%v), want %d", id, err, i+1)
			}
		}
	}

	sub.Send(subscribes)
	wantAnswers(wire.Suback)
	c.pub.Publish(fmt.Sprint(c.topic, "/", n-1), "last")
	sub.WantMessages(true, "last")

	sub.Send(unsubscribes)
	wantAnswers(wire.Unsuback)
	sub.Ping()
}

func testQoS0Offline(t *testing.T, c orderCase) {
	sub := open(t, c.subAt, c.req)
	sub.Subscribe(wire.Filter{Name: c.topic, QoS: 1})
	sub.Disconnect()
	c.pub.burst(2000, func(int) (string, byte) { return c.topic, 0 })
	c.pub.Publish(c.topic, "kept")
	open(t, c.subAt, c.req).WantMessages(true, "kept")
}

func testQoS0Overtakes(t *testing.T, c orderCase) {
	c.req.ReceiveMaximum = 1
	sub := open(t, c.subAt, c.req)
	sub.Subscribe(wire.Filter{Name: c.topic, QoS: 1})
	c.pub.burst(101, func(i int) (string, byte) { return c.topic, byte(1 - i/100) })
	first := sub.WantMessages(false, "0", "100")[0]
	sub.Puback(first, wire.Success)
	sub.WantMessages(true, series(1, 100)...)
}

func testQoS0AndRetained(t *testing.T, c orderCase) {
	for _, level := range []string{"a", "b", "c"} {
		c.pub.retain(1, c.topic+"/state/"+level, "old "+level)
	}
	c.req.ReceiveMaximum = 1
	sub := open(t, c.subAt, c.req)
	sub.Subscribe(wire.Filter{Name: c.topic + "/state/#", QoS: 1})
	first := sub.WantMessages(false, "old a")[0]
	sub.Subscribe(wire.Filter{Name: c.topic + "/alarm"})
	for _, topic := range []string{"/state/c", "/state/a", "/state/z", "/alarm"} {
		c.pub.Send(packet(wire.V5, 0, 0, c.topic+topic, topic))
	}

	sub.WantMessages(false, "/state/a", "/state/z", "/alarm")
	sub.Puback(first, wire.Success)
	sub.WantMessages(true, "old b", "old c", "/state/c")
}

func testUnsentHaveNoDup(t *testing.T, c orderCase) {
	c.req.ReceiveMaximum = 1
	sub := open(t, c.subAt, c.req)

	sub.Subscribe(wire.Filter{Name: c.topic, QoS: 1})
	c.pub.burst(6, func(i int) (string, byte) { return c.topic, byte(1 - i/5) })
	sub.WantMessages(false, "0", "5")

	sub.Disconnect()
	for i, m := range open(t, c.subAt, c.req).WantMessages(true, series(0, 5)...) {
		if m.Dup != (i == 0) {
			t.Errorf("message %d has DUP %t, want it only on the first", i, m.Dup)
		}
	}
}
