package laws

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// stateKeys are MQTT topics that nothing is bound to, so that an empty message can clear them.
var stateKeys = []string{"state/a", "state/a/b", "state/c"}

// drawRetained sets or clears a retained message, and may then read all of them.
func drawRetained(g *generator) {
	p := publication{
		node:     g.IntN(3),
		user:     "device",
		protocol: pick(g, mqtt5, mqtt3),
		to:       address{mqttExchange, pick(g, stateKeys...)},
		count:    1,
		qos:      pick[byte](g, 1, 2),
		retain:   true,
	}
	if g.oneIn(3) {
		g.add(step{
			command: p.command("''"),
			needs:   p.needs(),
			act:     func(r *run, _ *step) outcome { return r.publish(r.clients, p, "") },
		})
	} else {
		g.publish(p)
	}

	if g.oneIn(2) {
		g.add(step{
			command: shell("mosquitto_sub", "--retained-only", "-t", "#", "-u", "device", "-P", password("device")),
			needs:   p.needs(),
			act:     func(r *run, s *step) outcome { return verdict(r.checkRetained(s.node)) },
		})
	}
}

// checkRetained checks that a new subscriber gets the last acknowledged message of each topic, or one that may be later.
func (r *run) checkRetained(node int) *violation {
	if !r.has([]string{"device"}) {
		return nil
	}

	r.bursts.Wait()
	var stored map[string]string
	found := r.await(progress, "the retained messages cannot be read", func() (err error) {
		stored, err = r.readRetained(node)
		return err
	})

	if found != nil {
		return found
	}

	// Routes and shovels retain messages on the command topics at any time, so those are not checked.
	messages := r.journal.snapshot().messages
	for _, key := range slices.Concat(sensorKeys, stateKeys) {
		isHidden := key == "sensors/b/temp" && r.isDenied("device", readSensorsB, since(r.now), period.overlaps)
		candidates := r.mayBeRetained(messages, key)
		switch {
		case isHidden && stored[key] != "":
			return broken(access, "a retained message passes a denial", "at step %d, the device has read %s", r.now, key)
		case !isHidden && !slices.Contains(candidates, stored[key]):
			return broken(accounting, "a retained message is wrong", "at step %d, %s retains %q, want one of %q",
				r.now, key, stored[key], candidates)
		}
	}
	return nil
}

// mayBeRetained returns the IDs of the messages that no later one has certainly replaced. The empty ID stands for none.
func (in *installation) mayBeRetained(messages []*message, key string) (ids []string) {
	candidates := []*message{{}}
	for _, m := range messages {
		if m.retain && m.to.key == key && !in.mayNotWrite(m, nil, period.covers) {
			candidates = append(candidates, m)
		}
	}

	for _, m := range candidates {
		replaces := func(other *message) bool {
			isLater := other.order.from > m.order.to && m.during.to != forever
			return isLater && other.isAcknowledged() && !in.mayNotWrite(other, nil, period.overlaps)
		}
		if !slices.ContainsFunc(candidates, replaces) {
			ids = append(ids, m.id)
		}
	}
	return ids
}

// readRetained returns the IDs of the retained messages by topic. They precede any newer message, so the subscriber reads
// until its own publish comes back.
func (r *run) readRetained(node int) (map[string]string, error) {
	s := newSockets(r.ctx)
	defer s.drop()
	s.profile.topicAliases = 0 // it needs the topic of each message
	l := login{at: r.node(node).Addresses, user: "device", protocol: mqtt5}
	c, err := dialMQTT(s, l, hello(l, ""))
	if err != nil {
		return nil, err
	}

	const end = "state/end"
	subscribe := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "sensors/+/+"}, {Name: "state/#"}}}
	if err := c.send(subscribe.Append(nil, wire.V5)); err != nil {
		return nil, err
	}

	stored := map[string]string{}
	for {
		first, body, err := c.readPacket(harness.Timeout)
		if err != nil {
			return nil, err
		}

		var m wire.Message
		switch first >> 4 {
		case wire.Suback:
			packet, _, _ := (&wire.Frame{Version: wire.V5, Topic: []byte(end)}).Append(nil)
			err = c.send(packet)
		case wire.Publish:
			err = m.Parse(wire.V5, first, body)
		default:
			err = fmt.Errorf("got the packet %d (%q)", first>>4, body)
		}

		if err != nil || string(m.Topic) == end {
			return stored, err
		}
		if m.Retain {
			stored[string(m.Topic)] = idOf(string(m.Payload))
		}
	}
}
