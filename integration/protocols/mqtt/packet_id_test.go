package mqtt

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// rumqttc uses a packet ID again as soon as it has sent its PUBREL. Mosquitto 2.0.20 takes that publish for a new message.
func TestPacketIDThatIsReusedAfterPubrelIsANewMessage(t *testing.T) {
	t.Parallel()
	onNodeAndFollower(t, func(t *testing.T, leader, follower harness.Addresses) {
		wiretest.InBothVersions(t, func(t *testing.T, version byte) {
			for _, session := range []string{"clean", "persistent", "resumed"} {
				for _, qos := range []byte{1, 2} {
					t.Run(fmt.Sprintf("%s/QoS %d", session, qos), func(t *testing.T) {
						testReusedPacketID(t, open(t, leader, clean(version)), follower, session, qos)
					})
				}
			}
		})
	}, "--mqtt-receive-maximum", "1", "--mqtt-max-awaiting-pubrel", "1")
}

func testReusedPacketID(t *testing.T, subscriber *peer, at harness.Addresses, session string, qos byte) {
	version, topic := subscriber.Version, name("meter")
	subscriber.mustSubscribe("$share/readers/"+topic, 1)
	req := persistent(version, topic)
	if session == "clean" {
		req = clean(version)
	}

	meter := open(t, at, req)
	meter.Send(packet(version, 2, 1, topic, "first"))
	meter.Want(wire.Pubrec)
	if session == "resumed" {
		meter = open(t, at, req)
	}

	pubrel := wire.AppendAck(nil, wire.Pubrel, version, 1, wire.Success)
	meter.Send(append(pubrel, packet(version, qos, 1, topic, "second")...))

	wantSuccess := func(packetType byte) {
		t.Helper()
		meter.WantRaw(string(wire.AppendAck(nil, packetType, version, 1, wire.Success)))
	}
	wantSuccess(wire.Pubcomp)
	if qos == 1 {
		wantSuccess(wire.Puback)
	} else {
		wantSuccess(wire.Pubrec)
		meter.Send(pubrel)
		wantSuccess(wire.Pubcomp)
	}
	subscriber.WantMessages(true, "first", "second")
	subscriber.Ping()
}

func TestManyPubrelsInOneWriteAreAnsweredInOrder(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		const count = 200
		topic := name("t")
		p := open(t, shared, persistent(version, topic))
		p.burst(count, func(int) (string, byte) { return topic, 2 })
		var pubrels, pubcomps []byte
		for i := range uint16(count) {
			p.Want(wire.Pubrec)
			pubrels = wire.AppendAck(pubrels, wire.Pubrel, version, i+1, wire.Success)
			pubcomps = wire.AppendAck(pubcomps, wire.Pubcomp, version, i+1, wire.Success)
		}

		p.Send(pubrels)

		p.WantRaw(string(pubcomps))
	})
}
