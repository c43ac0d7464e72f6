package mqtt

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// publishAt publishes with QoS 1 or 2 and completes the flow.
func (p *peer) publishAt(qos byte, topic, payload string) {
	p.T.Helper()
	if qos == 1 {
		p.Publish(topic, payload)
		return
	}

	p.Send(packet(p.Version, 2, 2, topic, payload))
	p.Want(wire.Pubrec)
	p.ack(wire.Pubrel, 2, wire.Success)
	p.Want(wire.Pubcomp)
}

// complete acknowledges a QoS 1 or 2 delivery.
func (p *peer) complete(m wire.Message) {
	p.T.Helper()
	if m.QoS == 1 {
		p.Puback(m, wire.Success)
		return
	}
	p.ack(wire.Pubrec, m.ID, wire.Success)
	p.Want(wire.Pubrel)
	p.ack(wire.Pubcomp, m.ID, wire.Success)
}

// Deliveries that have begun are completed after UNSUBSCRIBE (3.10.4-3).
func TestInFlightAfterUnsubscribe(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testInFlightAfterUnsubscribe)
}

func testInFlightAfterUnsubscribe(t *testing.T, version byte) {
	onNodeAndFollower(t, func(t *testing.T, pubAt, subAt harness.Addresses) {
		pub := open(t, pubAt, clean(version))
		for qos := byte(1); qos <= 2; qos++ {
			for _, prefix := range []string{"", "$share/last/"} {
				topic, session := name("own"), persistent(version, name("client"))
				p := open(t, subAt, session)

				p.mustSubscribe(prefix+topic, qos)
				pub.publishAt(qos, topic, "first")
				pub.publishAt(qos, topic, "second")
				sent := p.WantMessages(false, "first", "second")
				p.Unsubscribe(prefix + topic)
				p.complete(sent[0])
				p.Ping()
				if prefix != "" {
					continue
				}
				p.Disconnect()
				p = open(t, subAt, session)
				m := p.WantMessages(false, "second")[0]

				if m.ID != sent[1].ID || !m.Dup || m.Retain || m.QoS != qos || string(m.Topic) != topic {
					t.Errorf("resent message: got %+v, want %+v with DUP", m, sent[1])
				}

				p.complete(m)
				p.Disconnect()
				open(t, subAt, session).Ping()
			}

			for _, prefix := range []string{"$share/g/", "$queue/"} {
				topic := name("work")
				if prefix == "$queue/" {
					_, ch := pubAt.DialAMQP(t)
					harness.Declare(t, ch, topic)
				}

				narrow := persistent(version, name("client"))
				narrow.ReceiveMaximum = 2
				leaving, staying := open(t, subAt, narrow), open(t, subAt, v5(name("client")))
				leaving.mustSubscribe(prefix+topic, qos)
				for _, payload := range []string{"acked", "unacked", "unsent"} {
					pub.publishAt(qos, topic, payload)
				}
				m := leaving.WantMessages(false, "acked", "unacked")[0]
				staying.mustSubscribe(prefix+topic, qos)
				leaving.Unsubscribe(prefix + topic)

				staying.WantMessages(false, "unsent")
				leaving.complete(m)
				leaving.Disconnect()
				if qos == 1 { // a QoS 2 message never goes to another consumer (4.8.2-5)
					staying.WantMessages(false, "unacked")
				}
				pub.publishAt(qos, topic, "next")
				staying.WantMessages(false, "next")
			}
		}
	}, "--mqtt-max-in-flight-v3", "2")
}

// A message that was in flight when its subscription was replaced keeps its packet ID (4.4.0-1).
func TestResendAfterResubscribe(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testResendAfterResubscribe)
}

func testResendAfterResubscribe(t *testing.T, version byte) {
	topic, session := name("t"), persistent(version, name("client"))
	p := open(t, shared, session)
	p.mustSubscribe(topic, 1)
	open(t, shared, clean(version)).Publish(topic, "x")
	sent := p.Message()
	p.mustSubscribe(topic, 1)
	p.Disconnect()

	if m := open(t, shared, session).Message(); m.ID != sent.ID || !m.Dup {
		t.Errorf("resent message: got ID %d, DUP %v, want ID %d with DUP", m.ID, m.Dup, sent.ID)
	}
}
