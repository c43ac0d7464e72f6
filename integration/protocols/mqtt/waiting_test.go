package mqtt

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// withFullWindow returns a clean subscriber of a topic, whose window of one message is full, and that message.
func withFullWindow(t *testing.T, version byte, topic string) (publisher, subscriber *peer, held wire.Message) {
	at := nodeWithWindow(t, version, 1)
	req := clean(version)
	req.ReceiveMaximum = 1
	publisher, subscriber = open(t, at, clean(wire.V5)), open(t, at, req)
	subscriber.mustSubscribe(topic, 1)
	publisher.Publish(topic, "held")
	return publisher, subscriber, subscriber.WantMessages(false, "held")[0]
}

// MQTT-3.3.2-5.
func TestMessageExpiresWhileItWaitsForTheWindow(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		t.Parallel()
		topic, large := name("t"), strings.Repeat("x", 1<<20)
		publisher, subscriber, held := withFullWindow(t, version, topic)
		publisher.Publish(topic, "expired", wire.AppendFour(nil, wire.PropMessageExpiry, 1)...)
		publisher.Publish(topic, large)

		<-time.After(1100 * time.Millisecond) // the interval began no later than the PUBACK
		subscriber.Puback(held, wire.Success)

		subscriber.WantMessages(true, large)
	})
}

func TestUnsubscribeKeepsTheWaitingMessagesOfOtherFilters(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		removed, kept := name("removed"), name("kept")
		publisher, subscriber, held := withFullWindow(t, version, removed)
		subscriber.mustSubscribe(kept, 1)
		publisher.Publish(removed, "unsubscribed")
		publisher.Publish(kept, "kept")

		subscriber.Unsubscribe(removed)
		subscriber.Puback(held, wire.Success)

		// An MQTT 3 client gets one copy for all its filters, so the other subscription might have needed this one.
		// The server may go on to deliver it (3.10.4).
		if version == wire.V311 {
			subscriber.WantMessages(true, "unsubscribed")
		}
		subscriber.WantMessages(true, "kept")
		subscriber.Ping()
	})
}

// MQTT-2.2.1-4: after 65,535 the packet IDs begin again, without 0 and without one that is in use.
func TestPacketIDsWrapAroundAnUnacknowledgedMessage(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		const burst = 1000
		topic := name("t")
		publisher, subscriber := open(t, shared, clean(version)), open(t, shared, clean(version))
		subscriber.mustSubscribe(topic, 1)
		publisher.Publish(topic, "held")
		held := subscriber.Message()

		for range math.MaxUint16/burst + 1 {
			publisher.burst(burst, func(int) (string, byte) { return topic, 1 })

			for _, m := range subscriber.WantMessages(true, series(0, burst)...) {
				publisher.Want(wire.Puback)
				if m.ID == held.ID {
					t.Fatalf("packet ID: got %d, want one that is not in use", m.ID)
				}
			}
		}
	})
}

// MQTT-3.1.2-24 holds for retained and resent messages, and for the Reason Strings of other packets.
func TestMaximumPacketSizeAppliesToEveryPacket(t *testing.T) {
	const limit = 60
	topic, large := name("t"), strings.Repeat("x", limit)
	publisher := open(t, shared, clean(wire.V5))
	publisher.retain(1, topic+"/retained", large)
	req := v5(name("small"))
	device := open(t, shared, req)
	device.mustSubscribe(topic, 1)
	publisher.Publish(topic, large)
	device.WantMessages(false, large)

	req.MaximumPacketSize = limit
	device = open(t, shared, req)
	device.mustSubscribe(topic+"/retained", 1)
	publisher.Publish(topic, "small")

	device.WantMessages(true, "small")
	missing := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "$queue/" + large}}}
	device.Send(missing.Append(nil, wire.V5))
	device.WantRaw(wiretest.Packet(wire.Suback<<4, "\x00\x01\x00\x80"))
	device.Send(packet(wire.V5, 0, 0, topic, "", wiretest.AppendTwo(nil, wire.PropTopicAlias, math.MaxUint16)...))
	if got := device.NextRaw(); got[0]>>4 != wire.Disconnect || len(got) > limit {
		t.Errorf("after an invalid alias: got %q, want a DISCONNECT of at most %d bytes", got, limit)
	}
}
