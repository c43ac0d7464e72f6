package mqtt

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func withID(id string) []byte { return wire.AppendUser(nil, "x-deduplication-id", id) }

// wantRetained checks the retained message of a topic with a new subscriber.
func wantRetained(t *testing.T, at harness.Addresses, topic, payload string) {
	t.Helper()
	p := open(t, at, clean(wire.V5))
	p.Subscribe(wire.Filter{Name: topic, QoS: 1})
	p.wantArrive(topic + "=" + payload + " r1")
	p.Disconnect()
}

func TestRetryKeepsANewerRetainedMessageAndIsNotDeliveredAgain(t *testing.T) {
	for qos := byte(1); qos <= 2; qos++ {
		topic, other := name("r")+"/state", name("r")+"/state"
		live := open(t, shared, clean(wire.V5))

		live.Subscribe(wire.Filter{Name: topic, QoS: 1})
		first, second := open(t, shared, clean(wire.V5)), open(t, shared, v5(name("client")))
		first.retain(qos, topic, "old", withID("1")...)
		first.retain(qos, topic, "", withID("2")...)
		first.Publish(topic, "event", withID("3")...)
		second.retain(qos, topic, "new")
		for _, p := range []*peer{first, second} {
			p.retain(qos, topic, "old", withID("1")...)
			p.retain(qos, topic, "", withID("2")...)
			p.Publish(topic, "event", withID("3")...)
		}

		first.Publish(topic, "end")
		live.WantMessages(true, "old", "", "event", "new", "end")
		wantRetained(t, shared, topic, "new")

		first.retain(qos, other, "same ID", withID("1")...)
		wantRetained(t, shared, other, "same ID")
	}
}

// The queue has the ID from the first attempt, but the retained store does not.
func TestRetrySetsTheRetainedMessageThatItsFirstAttemptDidNot(t *testing.T) {
	b := harness.Start(t, "--mqtt-max-retained-messages=1")
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "state")
	p := open(t, b.Addresses, clean(wire.V5))
	p.retain(1, "other", "fills the store")
	p.Publish("state", "on", withID("1")...)
	refused := packet(wire.V5, 1, 1, "state", "on", withID("1")...)
	refused[0] |= 1
	p.Send(refused)

	if _, code, err := wire.ParseAck(wire.Puback, wire.V5, p.Want(wire.Puback)); err != nil || code != wire.QuotaExceeded {
		t.Fatalf("PUBACK beyond the limit: got 0x%02x and %v, want Quota Exceeded", code, err)
	}

	p.retain(1, "other", "")
	p.retain(1, "state", "on", withID("1")...)
	wantRetained(t, b.Addresses, "state", "on")
}

// A node must not recognize the second retry alone.
func TestRetriesAfterARestartLeaveTheLastValueRetained(t *testing.T) {
	b := harness.Start(t)
	open(t, b.Addresses, clean(wire.V5)).retain(1, "dev/state", "old", withID("1")...)
	b.Stop()
	b.Run()
	open(t, b.Addresses, clean(wire.V5)).retain(1, "dev/state", "new", withID("2")...)
	b.Kill()
	b.Run()
	p := open(t, b.Addresses, clean(wire.V5))
	p.retain(1, "dev/state", "old", withID("1")...)
	p.retain(1, "dev/state", "new", withID("2")...)
	wantRetained(t, b.Addresses, "dev/state", "new")
}

func TestRetryThroughAnotherNodeKeepsANewerRetainedMessage(t *testing.T) {
	nodes := startCluster(t).Nodes
	_, ch := nodes[1].DialAMQP(t)

	harness.Declare(t, ch, "queued")
	must(t, nodes[0].Lead()) // of the home group
	topics := []string{"qos1/state", "qos2/state", "queued"}
	p := open(t, nodes[0].Addresses, clean(wire.V5))
	for _, topic := range topics {
		p.retain(1, topic, "old", withID("1")...)
		p.retain(1, topic, "new", withID("2")...)
	}

	p.retain(1, "cleared", "", withID("1")...)
	p.retain(1, "cleared", "new", withID("2")...)
	nodes[0].Kill()
	must(t, nodes[1].Lead())

	for _, n := range nodes[1:] {
		p = open(t, n.Addresses, v5(name("client")))
		for _, topic := range topics {
			qos := byte(1)
			if strings.HasPrefix(topic, "qos2") {
				qos = 2
			}
			p.retain(qos, topic, "old", withID("1")...)
			wantRetained(t, n.Addresses, topic, "new")
		}

		// The deletion is not recognized, so the retry behind it must not be dropped.
		p.retain(1, "cleared", "", withID("1")...)
		p.retain(1, "cleared", "new", withID("2")...)
		wantRetained(t, n.Addresses, "cleared", "new")
	}
}

// A binding with options gets an append of its own, so a crash can fall between two appends to one data group.
func TestResentQoS2PublishIsStoredOnceThroughBindingOptions(t *testing.T) {
	wiretest.InBothVersions(t, testResentQoS2PublishIsStoredOnceThroughBindingOptions)
}

func testResentQoS2PublishIsStoredOnceThroughBindingOptions(t *testing.T, version byte) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	options := map[string]amqp.Table{
		"plain":      nil,
		"keyed":      {"x-partition-key": "client-id"},
		"identified": {"x-publisher-identity": true},
	}

	for queue := range options {
		harness.Declare(t, ch, queue)
	}

	// The queues are bound in the order of their appends, so each attempt gets one append further. The
	// last finds them all stored.
	for _, queue := range []string{"plain", "identified", "keyed", ""} {
		if queue != "" {
			must(t, ch.QueueBind(queue, "dev/state", "amq.topic", false, options[queue]))
		}
		p := open(t, b.Addresses, persistent(version, "device"))

		p.Send(packet(version, 2, 1, "dev/state", "on"))
		p.Want(wire.Pubrec)
		b.Kill()
		b.Run()
		_, ch = b.DialAMQP(t)
	}

	for queue := range options {
		if q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil); err != nil || q.Messages != 1 {
			t.Errorf("queue %s: got %d messages and %v, want 1", queue, q.Messages, err)
		}
	}
}
