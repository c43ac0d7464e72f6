package mqtt

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// If one target queue is full, a QoS 1 publish gets 0x97 but reaches the other targets.
// A QoS 2 publish reaches none and is not retained, so a retry causes no duplicate
// (4.3.3).
func TestFullQueueAmongOthers(t *testing.T) {
	for _, kept := range []bool{true, false} {
		for _, durable := range []bool{true, false} {
			t.Run(fmt.Sprintf("session kept %v, full queue durable %v", kept, durable), func(t *testing.T) {
				req := clean(wire.V5)
				if kept {
					req = v5(name("client"))
				}
				testFullQueue(t, open(t, shared, req), durable)
			})
		}
	}
}

func testFullQueue(t *testing.T, p *peer, durable bool) {
	base := name("full")
	full, other := base+"-full", base+"-other"
	_, ch := shared.DialAMQP(t)

	// Only one data group can refuse a message as a whole.
	home := int32(harness.HomeGroup)
	_, err := ch.QueueDeclare(full, durable, false, false, false, amqp.Table{
		"x-max-length": int32(1),
		"x-overflow":   "reject-publish",
		"x-data-group": home,
	})
	must(t, err)
	_, err = ch.QueueDeclare(other, true, false, false, false, amqp.Table{"x-data-group": home})
	must(t, err)

	for _, queue := range []string{full, other} {
		must(t, ch.QueueBind(queue, base+".x", "amq.topic", false, nil))
	}
	count := func(queue string, durable bool) int {
		t.Helper()
		q, err := ch.QueueDeclarePassive(queue, durable, false, false, false, nil)
		must(t, err)
		return q.Messages
	}

	wantCounts := func(step string, inFull, inOther int) {
		t.Helper()
		if a, b := count(full, durable), count(other, true); a != inFull || b != inOther {
			t.Errorf("%s: %d and %d messages, want %d and %d", step, a, b, inFull, inOther)
		}
	}

	topic := base + "/x"
	if code := p.Publish(topic, "1"); code != wire.Success {
		t.Fatalf("0x%02x", code)
	}
	wantCounts("room", 1, 1)
	if code := p.Publish(topic, "2"); code != wire.QuotaExceeded {
		t.Errorf("PUBACK 0x%02x, want Quota Exceeded", code)
	}
	wantCounts("QoS 1", 1, 2)

	pubrec := func(retain byte) wire.Code {
		t.Helper()
		b := packet(wire.V5, 2, 5, topic, "3")
		b[0] |= retain
		p.Send(b)
		_, code, err := wire.ParseAck(wire.Pubrec, wire.V5, p.Want(wire.Pubrec))
		must(t, err)
		return code
	}

	for retain := range byte(2) {
		if code := pubrec(retain); code != wire.QuotaExceeded {
			t.Errorf("PUBREC 0x%02x, want Quota Exceeded", code)
		}
		wantCounts(fmt.Sprint("QoS 2, retain ", retain), 1, 2)
	}

	q := open(t, shared, clean(wire.V5))
	q.Subscribe(wire.Filter{Name: topic, QoS: 1})
	q.Ping() // nothing is retained
	q.Disconnect()
	_, err = ch.QueuePurge(full, false)
	must(t, err)

	if code := pubrec(0); code != wire.Success {
		t.Errorf("PUBREC 0x%02x, want success", code)
	}

	p.ack(wire.Pubrel, 5, wire.Success)
	p.Want(wire.Pubcomp)
	wantCounts("again", 1, 3)
}
