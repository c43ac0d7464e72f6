package mqtt

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// 3.8.4, 4.4.0-1: a retained message is sent at the lower QoS and redelivered with the
// same packet ID and DUP. A QoS 2 flow resumes at its last step.
func TestRetainedRedelivery(t *testing.T) {
	wiretest.InBothVersions(t, testRetainedRedelivery)
}

func testRetainedRedelivery(t *testing.T, version byte) {
	both(t, func(t *testing.T, at harness.Addresses) {
		base := name("again")
		p := open(t, at, clean(version))

		for i, topic := range []string{"/0", "/1", "/2", "/acked", "/received", "/done"} {
			p.retain(min(byte(i), 2), base+topic, topic)
		}
		id := name("client")
		q := open(t, at, persistent(version, id))
		q.SubscribeID(7, wire.Filter{Name: base + "/+", QoS: 2})
		ids := map[string]uint16{}
		for range 6 {
			m := q.Message()
			topic, qos := string(m.Payload), byte(2)
			switch topic {
			case "/0":
				qos = 0
			case "/1":
				qos = 1
			}

			if !m.Retain || m.Dup || m.QoS != qos {
				t.Errorf("%+v, want QoS %d", m, qos)
			}
			ids[topic] = m.ID
		}

		q.ack(wire.Pubrec, ids["/acked"], wire.Success)
		q.Want(wire.Pubrel)
		q.ack(wire.Pubrec, ids["/done"], wire.Success)
		q.Want(wire.Pubrel)

		q.ack(wire.Pubcomp, ids["/done"], wire.Success)
		q.Ping()
		for range 2 {
			_ = q.Close()
			q = open(t, at, persistent(version, id))

			left := map[string]bool{"/1": true, "/2": true, "/received": true, "pubrel": true}
			for len(left) > 0 {
				switch first, body := q.Next(); first >> 4 {
				case wire.Publish:
					m := q.parse(first, body)
					if topic := string(m.Payload); !left[topic] || m.ID != ids[topic] ||
						!m.Dup || !m.Retain || string(m.Topic) != base+topic {
						t.Errorf("%+v, the identifier was %d", m, ids[topic])
					}
					delete(left, string(m.Payload))
				case wire.Pubrel:
					if i, _, _ := wire.ParseAck(wire.Pubrel, version, body); i != ids["/acked"] {
						t.Errorf("PUBREL for unexpected ID %d", i)
					}
					delete(left, "pubrel")
				default:
					t.Fatalf("unexpected packet type %d", first>>4)
				}
			}
			q.Ping()
		}

		q.ack(wire.Pubcomp, ids["/acked"], wire.Success)
		q.ack(wire.Puback, ids["/1"], wire.Success)
		for _, topic := range []string{"/2", "/received"} {
			q.ack(wire.Pubrec, ids[topic], wire.Success)
			q.Want(wire.Pubrel)
			q.ack(wire.Pubcomp, ids[topic], wire.Success)
		}

		q.Ping()
		_ = q.Close()
		q = open(t, at, persistent(version, id))
		q.Ping()
	})
}

// A replaced retained message is not redelivered; its replacement arrives normally.
func TestRetainedChangedMeanwhile(t *testing.T) {
	wiretest.InBothVersions(t, testRetainedChangedMeanwhile)
}

func testRetainedChangedMeanwhile(t *testing.T, version byte) {
	base := name("changed")
	p := open(t, shared, clean(version))

	for i, topic := range []string{"/1", "/2", "/gone"} {
		p.retain(min(byte(i+1), 2), base+topic, "old")
	}
	id := name("client")
	q := open(t, shared, persistent(version, id))
	q.Subscribe(wire.Filter{Name: base + "/+", QoS: 2})
	ids := map[string]uint16{}
	for range 3 {
		m := q.Message()
		ids[string(m.Topic)] = m.ID
	}

	_ = q.Close()
	p.retain(1, base+"/1", "new")
	p.retain(1, base+"/2", "new")
	p.retain(1, base+"/gone", "")
	q = open(t, shared, persistent(version, id))
	released, news := map[uint16]bool{}, 0
	for len(released) < 2 || news < 3 {
		switch first, body := q.Next(); first >> 4 {
		case wire.Publish:
			if m := q.parse(first, body); m.Retain || string(m.Payload) == "old" {
				t.Errorf("got %+v, want the new message without RETAIN", m)
			} else {
				q.Puback(m, wire.Success)
			}
			news++
		case wire.Pubrel:
			n, _, _ := wire.ParseAck(wire.Pubrel, version, body)
			released[n] = true
			q.ack(wire.Pubcomp, n, wire.PacketIDNotFound)
		default:
			t.Fatalf("unexpected packet type %d", first>>4)
		}
	}

	if !released[ids[base+"/2"]] || !released[ids[base+"/gone"]] {
		t.Errorf("PUBREL for %v of %v", released, ids)
	}
	q.Ping()
}

// TestRetainedFlowSurvivesKill: an identifier of QoS 2 is not free before PUBCOMP,
// although the node was killed, and the flow goes on with PUBREL.
func TestRetainedFlowSurvivesKill(t *testing.T) {
	wiretest.InBothVersions(t, testRetainedFlowSurvivesKill)
}

func testRetainedFlowSurvivesKill(t *testing.T, version byte) {
	n := harness.Start(t)
	open(t, n.Addresses, clean(version)).retain(2, "kept", "x")
	id := name("client")
	q := open(t, n.Addresses, persistent(version, id))
	q.Subscribe(wire.Filter{Name: "kept", QoS: 2})
	m := q.Message()

	if m.QoS != 2 || !m.Retain {
		t.Fatalf("got %+v, want a retained QoS 2 message", m)
	}

	n.Kill()
	n.Run()
	for range 2 {
		q = open(t, n.Addresses, persistent(version, id))
		if got, _, _ := wire.ParseAck(wire.Pubrel, version, q.Want(wire.Pubrel)); got != m.ID {
			t.Errorf("PUBREL %d, want %d", got, m.ID)
		}
		_ = q.Close()
	}

	q = open(t, n.Addresses, persistent(version, id))
	q.Want(wire.Pubrel)
	q.ack(wire.Pubcomp, m.ID, wire.Success)
	q.Ping()
	_ = q.Close()
	q = open(t, n.Addresses, persistent(version, id))
	q.Ping()
}

func (p *peer) ack(pt byte, id uint16, code wire.Code) {
	p.T.Helper()
	p.Send(wire.AppendAck(nil, pt, p.Version, id, code))
}

func (p *peer) parse(first byte, body []byte) (m wire.Message) {
	p.T.Helper()
	must(p.T, m.Parse(p.Version, first, body))
	return m
}
