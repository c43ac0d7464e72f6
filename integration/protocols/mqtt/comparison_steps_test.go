package mqtt

import (
	"fmt"
	"math/rand/v2"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

const stepsPerSequence = 50

// step is an action of one client, which is the same at both brokers.
type step struct {
	text string
	do   func(*fleet)
}

// plannedClient is what the steps so far have made of a client.
type plannedClient struct {
	id       string
	version  byte
	isLegacy bool // MQTT 3.1
	// qos is that of all its subscriptions if it speaks MQTT 3. With overlapping filters, Mosquitto would take any of their levels.
	qos byte
	// options are No Local and Retain As Published of all its subscriptions. Mosquitto 2.0.11 fails to change them in a
	// subscription that exists. A client with No Local has no will and retains nothing.
	options  byte
	isOnline bool
	hasWill  bool
	hasAlias bool // it has defined the topic alias 1 on this connection
}

func (c *plannedClient) hasNoLocal() bool { return c.options&wire.OptionNoLocal != 0 }

// stepDrawer draws the steps of one sequence.
type stepDrawer struct {
	*rand.Rand
	root     string
	payloads int
}

func pick[T any](d *stepDrawer, choices ...T) T { return choices[d.IntN(len(choices))] }

func (d *stepDrawer) oneIn(n int) bool { return d.IntN(n) == 0 }

func (d *stepDrawer) qos() byte { return byte(d.IntN(3)) }

func (d *stepDrawer) options() byte {
	return pick[byte](d, 0, 0, wire.OptionNoLocal) | pick[byte](d, 0, wire.OptionRetainAsPublished)
}

func drawSteps(r *rand.Rand, root string) (steps []step) {
	d := &stepDrawer{Rand: r, root: root}
	clients := []*plannedClient{
		{id: "a", version: wire.V5, options: d.options()},
		{id: "b", version: wire.V311, isLegacy: d.oneIn(3), qos: d.qos()},
		{id: "c", version: pick(d, wire.V311, wire.V5), qos: d.qos(), options: d.options()},
	}

	for len(steps) < stepsPerSequence {
		c := pick(d, clients...)
		switch n := d.IntN(20); {
		case !c.isOnline || n < 2:
			steps = append(steps, d.connect(c))
		case n < 4:
			steps = append(steps, d.disconnect(c))
		case n < 8:
			steps = append(steps, d.subscribe(c))
		case n < 9:
			steps = append(steps, d.unsubscribe(c))
		case n < 11:
			steps = append(steps, d.interruptedPublish())
		default:
			steps = append(steps, d.publish(c))
		}
	}
	return steps
}

func (d *stepDrawer) topic() string {
	return d.root + "/" + pick(d, "x", "x/y", "x/z", "x/", "/y", "x.y", "x/y.z", "x/ü", "x/*", "w/y/z")
}

func (d *stepDrawer) filter() string {
	if d.oneIn(3) {
		return d.topic()
	}
	return d.root + "/" + pick(d, "#", "+", "x/#", "x/+", "+/y", "+/+/z", "+/#")
}

func (d *stepDrawer) payload() []byte {
	if d.oneIn(6) {
		return nil
	}
	d.payloads++
	return fmt.Append(nil, d.payloads)
}

// properties draws those of a publish or a will. Many are zero or empty, as from a library that sends every field.
func (d *stepDrawer) properties(version byte) (p []byte) {
	if version != wire.V5 {
		return nil
	}

	for _, property := range [][]byte{
		wire.AppendFlag(nil, wire.PropPayloadFormat, pick[byte](d, 0, 1)),
		wire.AppendFour(nil, wire.PropMessageExpiry, pick[uint32](d, 0, 0, 3600, 360_000)),
		wire.AppendText(nil, wire.PropContentType, pick(d, "", "text/plain")),
		wire.AppendText(nil, wire.PropResponseTopic, pick(d, "reply", "reply/a.b")),
		wire.AppendText(nil, wire.PropCorrelationData, pick(d, "", "7", "\x00\xff")),
		wire.AppendUser(nil, pick(d, "", "unit", "content-type", "user-id", "x-death"), pick(d, "", "C")),
		wire.AppendUser(nil, pick(d, "", "unit", "priority", "expiration"), pick(d, "", "0", "F")),
	} {
		if d.oneIn(3) {
			p = append(p, property...)
		}
	}
	return p
}

// connect connects a client. If it is online, its connection first breaks, or is taken over.
func (d *stepDrawer) connect(c *plannedClient) step {
	req := wiretest.ConnectRequest{Version: c.version, Legacy: c.isLegacy, Clean: d.oneIn(3)}
	if c.version == wire.V5 {
		req.SessionExpiry = pick[uint32](d, 0, 3600, 3600, 1<<32-1)
	}
	if d.oneIn(2) && !c.hasNoLocal() {
		req.Will = &wire.Will{
			Topic:         d.topic(),
			Payload:       d.payload(),
			QoS:           d.qos(),
			Retain:        d.oneIn(3),
			RawProperties: d.properties(c.version),
		}
	}

	breaks := c.isOnline && (c.hasWill || d.oneIn(2))
	c.isOnline = true
	c.hasWill = req.Will != nil
	c.hasAlias = false
	text := fmt.Sprintf("%s connects in MQTT level %d (broken before: %t, clean: %t, expiry: %d, will: %+v)",
		c.id, c.version, breaks, req.Clean, req.SessionExpiry, req.Will)
	return step{text, func(f *fleet) {
		if breaks {
			f.online[c.id].end(nil)
		}
		f.connect(c.id, req)
	}}
}

func (d *stepDrawer) disconnect(c *plannedClient) step {
	c.isOnline = false
	return step{c.id + " disconnects", func(f *fleet) {
		f.online[c.id].end(wire.AppendDisconnect(nil, c.version, wire.Success, ""))
	}}
}

func (d *stepDrawer) subscribe(c *plannedClient) step {
	filter := wire.Filter{Name: d.filter(), QoS: c.qos}
	req := wiretest.SubscribeRequest{ID: 1}
	if c.version == wire.V5 {
		filter.QoS = d.qos()
		filter.Options = c.options | byte(d.IntN(3))<<4
		req.Identifier = pick[uint32](d, 0, 1, 300)
	}
	req.Filters = []wire.Filter{filter}

	return step{fmt.Sprintf("%s subscribes: %+v", c.id, req), func(f *fleet) {
		f.online[c.id].Send(req.Append(nil, c.version))
		body, _ := f.online[c.id].await(wire.Suback)
		f.note("SUBACK % x", body)
	}}
}

func (d *stepDrawer) unsubscribe(c *plannedClient) step {
	req := wiretest.UnsubscribeRequest{ID: 1, Filters: []string{d.filter()}}
	return step{fmt.Sprintf("%s unsubscribes: %+v", c.id, req), func(f *fleet) {
		f.online[c.id].Send(req.Append(nil, c.version))
		body, _ := f.online[c.id].await(wire.Unsuback)
		f.note("UNSUBACK % x", body)
	}}
}

func (d *stepDrawer) frame(version, qos byte) wire.Frame {
	return wire.Frame{
		Version:    version,
		QoS:        qos,
		ID:         pick[uint16](d, 1, 2, 65535),
		Retain:     d.oneIn(3),
		Topic:      []byte(d.topic()),
		Payload:    d.payload(),
		Properties: d.properties(version),
	}
}

func describeFrame(f wire.Frame) string {
	return fmt.Sprintf("%s %q, ID %d, QoS %d, retain %t, properties %q", f.Topic, f.Payload, f.ID, f.QoS, f.Retain, f.Properties)
}

func (d *stepDrawer) publish(c *plannedClient) step {
	frame := d.frame(c.version, d.qos())
	frame.Retain = frame.Retain && !c.hasNoLocal()
	if c.version == wire.V5 && d.oneIn(3) {
		frame.Properties = wiretest.AppendTwo(frame.Properties, wire.PropTopicAlias, 1)
		if c.hasAlias && d.oneIn(2) {
			frame.Topic = nil
		}
		c.hasAlias = true
	}
	return step{c.id + " publishes " + describeFrame(frame), func(f *fleet) { f.online[c.id].publish(frame) }}
}

// interruptedPublish lets a persistent client leave a QoS 2 publish without PUBREL, and then use its packet ID again.
// It either repeats the message, or has forgotten it and sends another.
func (d *stepDrawer) interruptedPublish() step {
	const id = "meter"
	req := wiretest.ConnectRequest{Version: pick(d, wire.V311, wire.V5), SessionExpiry: 3600}
	second := d.frame(req.Version, 2)
	first := second
	hasForgotten, reconnects := d.oneIn(2), !d.oneIn(4)
	if hasForgotten {
		first.Retain = false
		first.Payload = []byte(abandonedPayload)
	}
	second.Dup = !hasForgotten

	text := fmt.Sprintf("%s publishes in MQTT level %d after an unreleased attempt (forgotten: %t, reconnects: %t) %s",
		id, req.Version, hasForgotten, reconnects, describeFrame(second))
	return step{text, func(f *fleet) {
		meter := f.connect(id, req)
		packet, _, _ := first.Append(nil)
		meter.exchange(packet, wire.Pubrec)
		if reconnects {
			meter.end(nil)
			meter = f.connect(id, req)
		}
		meter.publish(second)
		meter.end(nil)
	}}
}
