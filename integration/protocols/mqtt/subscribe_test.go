package mqtt

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func splitWords(s string) []string { return strings.Fields(s) }

// 4.7: filter matching for durable and non-durable subscriptions.
func TestFiltersMatchNames(t *testing.T) {
	wiretest.InBothVersions(t, testFiltersMatchNames)
}

func testFiltersMatchNames(t *testing.T, version byte) {
	root := name("f")
	cases := map[string]string{ // filter: names it matches
		"R/a":     "R/a",
		"R/+":     "R/a R/",
		"R/#":     "R R/a R/a/b R/ R//a",
		"R/+/b":   "R/a/b",
		"R//+":    "R//a",
		"+/R":     "/R x/R",
		"R/+/#":   "R/a R/a/b R/ R//a",
		"$R/#":    "$R/a",
		"+/R/sys": "x/R/sys",
	}

	published := splitWords("R R/a R/a/b R/ R//a /R x/R $R/a $x/R x/R/sys $x/R/sys")
	for _, durable := range []bool{false, true} {
		for filter, matches := range cases {
			req := clean(version)
			if durable {
				req = persistent(version, name("c"))
			}
			p := open(t, shared, req)
			r := name(root)
			p.Subscribe(wire.Filter{Name: strings.ReplaceAll(filter, "R", r), QoS: 1})
			pub := open(t, shared, clean(version))

			for _, n := range published {
				pub.Publish(strings.ReplaceAll(n, "R", r), n)
			}
			p.WantMessages(true, splitWords(matches)...)
			p.Ping()
		}
	}
}

// 3.8.4: SUBACK codes in order; a subscription again replaces the first, loses
// nothing, and its options count from then on.
func TestResubscribe(t *testing.T) {
	topic := name("t")
	p := open(t, shared, v5(name("c")))

	got := p.SubscribeID(1, wire.Filter{Name: topic, QoS: 1},
		wire.Filter{Name: topic + "/#", QoS: 0}, wire.Filter{Name: "$queue/" + name("none"), QoS: 1})
	if !slices.Equal(got, []byte{1, 0, 0x80}) {
		t.Errorf("SUBACK % x, want 01 00 80", got)
	}

	pub := open(t, shared, clean(wire.V5))
	pub.Publish(topic, "1")
	a, b := p.Message(), p.Message() // overlapping: a copy for each
	if string(a.Payload) != "1" || string(b.Payload) != "1" || a.QoS+b.QoS != 1 {
		t.Errorf("got %+v and %+v, want one copy each at QoS 0 and 1", a, b)
	}

	held := a
	if b.QoS == 1 {
		held = b
	}
	p.Unsubscribe(topic + "/#")
	p.SubscribeID(2, wire.Filter{Name: topic, QoS: 1})
	pub.Publish(topic, "2")

	if m := p.WantMessages(true, "2")[0]; props(t, m) != "11:2" {
		t.Errorf("properties = %q, want subscription ID 2", props(t, m))
	}

	p.Puback(held, wire.Success) // of the replaced subscription
	if got := p.Unsubscribe(topic, topic); !slices.Equal(got, []byte{0, 0x11}) {
		t.Errorf("UNSUBACK % x, want 00 11", got)
	}

	pub.Publish(topic, "3")
	p.Ping()
}

// 3.8.3-3: No Local for durable and non-durable subscriptions.
func TestNoLocal(t *testing.T) {
	topic := name("t")
	for _, req := range []wiretest.ConnectRequest{clean(wire.V5), v5(name("c"))} {
		p := open(t, shared, req)
		p.Subscribe(wire.Filter{Name: topic, QoS: 1, Options: wire.OptionNoLocal})
		p.Publish(topic, "mine")
		open(t, shared, clean(wire.V5)).Publish(topic, "other")
		p.WantMessages(true, "other")
		p.Ping()
	}
}

// 4.8.2: each message goes to one shared subscriber. It is redelivered if that
// subscriber disconnects, but not if it rejects the message.
func TestSharedSubscription(t *testing.T) {
	topic := name("t")
	var members []*peer
	for i := range 3 {
		req := clean(wire.V5)
		if i == 2 {
			req = clean(wire.V311)
		}
		m := open(t, shared, req)
		if got := m.Subscribe(wire.Filter{Name: "$share/workers/" + topic + "/#", QoS: 1}); !slices.Equal(got, []byte{1}) {
			t.Fatalf("SUBACK % x, want 01", got)
		}
		members = append(members, m)
	}

	pub := open(t, shared, clean(wire.V5))
	for _, s := range series(0, 30) {
		if code := pub.Publish(topic+"/x", s); code != 0 {
			t.Fatalf("PUBACK 0x%02x, want success", code)
		}
	}

	seen := map[string]int{}
	for i, m := range members {
		for range 10 { // equal credit, equal share
			msg := m.Message()
			seen[string(msg.Payload)]++
			switch {
			case i == 0: // holds all
			case i == 1 && len(seen) == 11:
				m.Puback(msg, wire.UnspecifiedError)
			default:
				m.Puback(msg, wire.Success)
			}
		}
		m.Ping()
	}

	if len(seen) != 30 {
		t.Errorf("%d different messages", len(seen))
	}

	_ = members[0].Close()
	again := map[string]int{}
	for i, n := range []int{5, 5} {
		for range n {
			msg := members[i+1].Message()
			again[string(msg.Payload)]++
			if !msg.Dup {
				t.Error("DUP not set")
			}
			members[i+1].Puback(msg, wire.Success)
		}
	}

	if len(again) != 10 {
		t.Errorf("redelivered %v, want 10 messages", again)
	}

	members[1].Ping()
	members[2].Ping()
}

// $queue/q consumes from an existing queue and never creates one.
func TestQueueAddress(t *testing.T) {
	wiretest.InBothVersions(t, testQueueAddress)
}

func testQueueAddress(t *testing.T, version byte) {
	queue := name("queue")
	p := open(t, shared, persistent(version, name("c")))

	p.Send((&wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "$queue/" + queue, QoS: 1}}}).Append(nil, version))
	body := p.Want(wire.Suback)
	lacksReason := version == wire.V5 && !strings.Contains(string(body), queue)
	if lacksReason || body[len(body)-1] != 0x80 {
		t.Errorf("SUBACK %q, want 0x80, in MQTT 5 with the queue's name", body)
	}

	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, queue)
	for i := range 20 {
		must(t, ch.Publish("", queue, false, false, amqp091.Publishing{Body: fmt.Append(nil, i), DeliveryMode: 2}))
	}
	if got := p.Subscribe(wire.Filter{Name: "$queue/" + queue, QoS: 1}); !slices.Equal(got, []byte{1}) {
		t.Fatalf("SUBACK % x, want 01", got)
	}

	for _, m := range p.WantMessages(true, series(0, 20)...) {
		if string(m.Topic) != queue {
			t.Errorf("topic = %s, want the queue name", m.Topic)
		}
	}

	_, err := ch.QueueDelete(queue, false, false, false)
	must(t, err)
	p.WantEnd(wire.AdministrativeAction)
}

// 3.10.4: in-flight messages can be acked after UNSUBSCRIBE.
func TestUnsubscribeWithMessagesInFlight(t *testing.T) {
	wiretest.InBothVersions(t, testUnsubscribeWithMessagesInFlight)
}

func testUnsubscribeWithMessagesInFlight(t *testing.T, version byte) {
	topic := name("t")
	p := open(t, shared, persistent(version, name("c")))

	p.Subscribe(wire.Filter{Name: topic, QoS: 1})
	open(t, shared, clean(version)).Publish(topic, "1")
	m := p.WantMessages(false, "1")[0]
	if got := p.Unsubscribe(topic); version == wire.V5 && !slices.Equal(got, []byte{0}) {
		t.Errorf("UNSUBACK % x, want 00", got)
	}

	p.Puback(m, wire.Success)
	p.Ping()
}

func TestOnlyFiltersThatOverlapAreLimited(t *testing.T) {
	wiretest.InBothVersions(t, testOnlyFiltersThatOverlapAreLimited)
}

func testOnlyFiltersThatOverlapAreLimited(t *testing.T, version byte) {
	const limit = 64
	root := name("overlap")
	var overlapping, disjoint []wire.Filter
	for i := range 2 * limit {
		levels := strings.NewReplacer("0", "/a", "1", "/+").Replace(fmt.Sprintf("%07b1", i))
		overlapping = append(overlapping, wire.Filter{Name: root + levels, QoS: 1})
		disjoint = append(disjoint, wire.Filter{Name: fmt.Sprint(root, i, levels), QoS: 1})
	}

	p := open(t, shared, persistent(version, name("c")))
	if got := p.SubscribeID(1, disjoint...); !slices.Equal(got, slices.Repeat([]byte{1}, 2*limit)) {
		t.Errorf("SUBACK for filters that do not overlap: got % x, want all granted", got)
	}

	want := append(slices.Repeat([]byte{1}, limit), slices.Repeat([]byte{refusal(version, wire.QuotaExceeded)}, limit)...)
	if got := p.SubscribeID(1, overlapping...); !slices.Equal(got, want) {
		t.Errorf("SUBACK for filters that match one topic: got % x, want % x", got, want)
	}

	p.Unsubscribe(overlapping[0].Name)
	if got := p.SubscribeID(1, overlapping[limit:limit+2]...); !slices.Equal(got, []byte{1, refusal(version, wire.QuotaExceeded)}) {
		t.Errorf("SUBACK after UNSUBSCRIBE: got % x, want one filter granted and one refused", got)
	}
}
