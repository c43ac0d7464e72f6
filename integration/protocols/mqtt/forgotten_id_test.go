package mqtt

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// sendQoS2 sends one message for each payload, with the packet IDs from 1 on, and waits for their PUBRECs.
func (p *peer) sendQoS2(topic string, payloads []string, properties ...byte) {
	p.T.Helper()
	for i, payload := range payloads {
		p.Send(packet(p.Version, 2, uint16(i+1), topic, payload, properties...))
	}
	p.wantAcks(wire.Pubrec, len(payloads))
}

// releaseIDs releases the packet IDs from 1 to count.
func (p *peer) releaseIDs(count int) {
	p.T.Helper()
	for i := range uint16(count) {
		p.Send(wire.AppendAck(nil, wire.Pubrel, p.Version, i+1, wire.Success))
	}
	p.wantAcks(wire.Pubcomp, count)
}

func (p *peer) wantAcks(packetType byte, count int) {
	p.T.Helper()
	for i := range uint16(count) {
		p.WantRaw(string(wire.AppendAck(nil, packetType, p.Version, i+1, wire.Success)))
	}
}

// Paho for Python keeps its packet IDs in memory, and counts from 1 again after a restart. Mosquitto 2.0.11 delivers
// all 30 new messages of such a publisher.
func TestPublisherThatHasForgottenItsPacketIDsLosesNoMessage(t *testing.T) {
	t.Parallel()
	onNodeAndFollower(t, func(t *testing.T, leader, follower harness.Addresses) {
		wiretest.InBothVersions(t, func(t *testing.T, version byte) {
			for _, reader := range []string{"clean", "persistent", "shared"} {
				for _, restart := range []string{"none", "disconnect", "takeover"} {
					t.Run(fmt.Sprintf("%s reader/%s", reader, restart), func(t *testing.T) {
						testForgottenPacketIDs(t, leader, follower, version, reader, restart)
					})
				}
			}
		})
	})
}

func testForgottenPacketIDs(t *testing.T, leader, follower harness.Addresses, version byte, reader, restart string) {
	topic := name("meter")
	req, filter := clean(version), topic
	switch reader {
	case "persistent":
		req = persistent(version, name("reader"))
	case "shared":
		filter = "$share/readers/" + topic
	}
	subscriber := open(t, leader, req)
	subscriber.mustSubscribe(filter, 1)
	meter := open(t, follower, persistent(version, topic))
	meter.sendQoS2(topic, series(0, 10))

	if restart == "disconnect" {
		meter.Disconnect()
	}
	if restart != "none" {
		meter = open(t, leader, persistent(version, topic))
	}
	meter.sendQoS2(topic, series(10, 40))
	meter.releaseIDs(30)

	subscriber.WantMessages(true, series(0, 40)...)
	subscriber.Ping()
}

func TestSamePayloadOnAnotherTopicIsANewMessage(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		root := name("lamps")
		subscriber := open(t, shared, persistent(version, root+"-reader"))
		subscriber.mustSubscribe(root+"/#", 1)
		meter := open(t, shared, persistent(version, root))

		// The second publish arrives while the first is still being stored.
		meter.Send(append(packet(version, 2, 1, root+"/1", "on"), packet(version, 2, 1, root+"/2", "on")...))
		meter.wantAcks(wire.Pubrec, 1)
		meter.wantAcks(wire.Pubrec, 1)
		meter.releaseIDs(1)

		subscriber.WantMessages(true, "on", "on")
		subscriber.Ping()
	})
}

func TestSamePayloadWithAnotherRetainFlagOrCorrelationDataIsANewMessage(t *testing.T) {
	topic := name("requests")
	subscriber := open(t, shared, v5(topic+"-reader"))
	subscriber.mustSubscribe(topic, 1)
	correlated := func(data string) []byte {
		return packet(wire.V5, 2, 1, topic, "get", wire.AppendText(nil, wire.PropCorrelationData, data)...)
	}
	retained := correlated("b")
	retained[0] |= 1

	for _, publish := range [][]byte{correlated("a"), correlated("b"), retained} {
		client := open(t, shared, v5(topic))
		client.Send(publish)
		client.wantAcks(wire.Pubrec, 1)
	}

	subscriber.WantMessages(true, "get", "get", "get")
	wantRetained(t, shared, topic, "get")
}

// The node of the publisher crashes twice, so only the data groups know what the packet IDs held. The queues are in
// different data groups, and the new messages of the last round go to only one of them.
func TestRepeatsAndNewMessagesAreToldApartAfterAFailover(t *testing.T) {
	t.Parallel()
	const count = 20
	nodes := startCluster(t).Nodes
	_, ch := nodes[2].DialAMQP(t)
	bindings := map[string]string{"all": "#", "all too": "#", "only first": "first", "only first too": "first"}
	for queue, key := range bindings {
		harness.Declare(t, ch, queue)
		must(t, ch.QueueBind(queue, key, "amq.topic", false, nil))
	}
	expiry := func(seconds uint32) []byte { return wire.AppendFour(nil, wire.PropMessageExpiry, seconds) }
	alias := wiretest.AppendTwo(nil, wire.PropTopicAlias, 1)

	open(t, nodes[0].Addresses, v5("meter")).sendQoS2("first", series(0, count), expiry(3600)...)
	nodes[0].Kill()

	meter := open(t, nodes[1].Addresses, v5("meter"))
	meter.sendQoS2("first", series(0, 1), alias...)
	meter.sendQoS2("", series(0, count), append(expiry(3500), alias...)...)
	meter.sendQoS2("second", series(count, 2*count))
	must(t, nodes[0].Run())
	nodes[1].Kill()

	meter = open(t, nodes[2].Addresses, v5("meter"))
	meter.sendQoS2("second", series(count, 2*count))
	meter.sendQoS2("first", series(2*count, 3*count))
	meter.releaseIDs(count)
	meter.Publish("first", "end")

	for queue, key := range bindings {
		want := series(0, 3*count)
		if key == "first" {
			want = append(series(0, count), series(2*count, 3*count)...)
		}
		reader := open(t, nodes[2].Addresses, clean(wire.V5))
		reader.mustSubscribe("$queue/"+queue, 1)
		reader.WantMessages(true, append(want, "end")...)
	}
}

// Mosquitto 2.0.11 delivers and retains such messages, without the property.
func TestExpiryOfZeroMeansNoExpiry(t *testing.T) {
	t.Parallel()
	onNodeAndFollower(t, func(t *testing.T, leader, follower harness.Addresses) {
		root, never := name("meter"), wire.AppendFour(nil, wire.PropMessageExpiry, 0)
		reader := open(t, leader, v5(root))
		reader.mustSubscribe(root+"/#", 1)
		reader.Disconnect()
		req := clean(wire.V5)
		req.Will = &wire.Will{Topic: root + "/state", Payload: []byte("offline"), QoS: 1, Retain: true, RawProperties: never}
		meter := open(t, follower, req)

		meter.retain(1, root+"/reading", "21", never...)
		must(t, meter.Close())

		for _, m := range open(t, leader, v5(root)).WantMessages(true, "21", "offline") {
			if got := props(t, m); got != "" {
				t.Errorf("properties of %q = %q, want none", m.Payload, got)
			}
		}
		wantRetained(t, leader, root+"/reading", "21")
	})
}

// Mosquitto 2.0.11 accepts both packets.
func TestCarelessPacketsAreAccepted(t *testing.T) {
	topic := name("meter")
	subscriber := open(t, shared, clean(wire.V5))
	subscriber.mustSubscribe(topic, 1)
	legacy := clean(wire.V311)
	legacy.Legacy = true
	meter := open(t, shared, legacy)

	open(t, shared, clean(wire.V5)).Publish(topic, "with a subscription identifier", wire.AppendIdentifier(nil, 1)...)
	meter.sendQoS2(topic, []string{"released without flags"})
	meter.SendRaw(wiretest.Packet(wire.Pubrel<<4, "\x00\x01"))

	meter.wantAcks(wire.Pubcomp, 1)
	relayed := subscriber.WantMessages(true, "with a subscription identifier", "released without flags")[0]
	if got := props(t, relayed); got != "" {
		t.Errorf("properties = %q, want none", got)
	}
}
