package amqp10

import (
	"slices"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

func TestAttachAnswersWithWhatWasCreated(t *testing.T) {
	queue := queueAddress(dial(t, shared).declare(nil))
	asked := []wire.Symbol{"queue", "topic", "shared", "global"}

	for name, tc := range map[string]struct {
		address    string
		durability uint32
		durable    uint32
		expiry     any
		capability wire.Symbol
	}{
		"queue":    {queue, 2, 1, nil, "queue"},
		"exchange": {"/exchanges/amq.topic/news", 0, 0, wire.Symbol("link-detach"), "topic"},
	} {
		raw := dialRaw(t, 100)
		source := wire.Composite(wire.KindSource, tc.address, tc.durability,
			wire.Symbol("never"), uint32(60), false, nil, nil, nil, nil, nil, asked)
		raw.send(wire.KindAttach, "link", uint32(0), true, nil, nil, source, wire.Composite(wire.KindTarget))

		var answer wire.Attach
		harness.Must(t, answer.Parse(raw.expect(wire.KindAttach)))
		decoded, err := answer.Source.Encoded.Decode()
		harness.Must(t, err)
		fields := decoded.(wire.Described).Value.(wire.List)
		want(t, name+": address, durable, expiry-policy and timeout", [4]any(fields), [4]any{
			tc.address, tc.durable, tc.expiry, uint32(0),
		})
		if got := answer.Source.Capabilities; !slices.Equal(got, []wire.Symbol{tc.capability}) {
			t.Errorf("%s: got the capabilities %v, want only %s", name, got, tc.capability)
		}
	}

	want(t, "max-message-size", dialRaw(t, 100).attachSender(0, queue).MaxMessage, 16<<20)
}

func TestRefusalsSayWhatIsMissing(t *testing.T) {
	queue := queueAddress(dial(t, shared).declare(nil))
	source, target := wire.Composite(wire.KindSource), wire.Composite(wire.KindTarget)

	for text, tc := range map[string]struct {
		receives       bool
		source, target wire.Value
	}{
		"durable subscriptions": {true,
			wire.Composite(wire.KindSource, "/exchanges/amq.topic/news", uint32(2), wire.Symbol("never")), target},
		"a durable subscription": {true, nil, target},
		"QueueBrowser": {true,
			wire.Composite(wire.KindSource, queue, nil, nil, nil, nil, nil, wire.Symbol("copy")), target},
		"transacted JMS sessions": {false, source, wire.Composite(wire.KindCoordinator)},
		"temporary topics": {false, source,
			wire.Composite(wire.KindTarget, nil, nil, nil, nil, true, nil, wire.Symbol("temporary-topic"))},
	} {
		raw := dialRaw(t, 100)
		raw.send(wire.KindAttach, "link", uint32(0), tc.receives, nil, nil, tc.source, tc.target)

		var answer wire.Attach
		harness.Must(t, answer.Parse(raw.expect(wire.KindAttach)))
		want(t, text+": the answer has no terminus", answer.Source.Encoded.IsNull() && answer.Target.Encoded.IsNull(), true)
		if got := string(raw.expect(wire.KindDetach)); !strings.Contains(got, text) {
			t.Errorf("got the detach %q, want one that mentions %q", got, text)
		}
	}
}

func TestBareAddressDeclaresADurableQueue(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "provisional", amqp091.Publishing{})

	c := dial(t, b.Addresses)
	for _, name := range []string{"new", "provisional"} {
		want(t, "outcome", c.send(c.sender(name), text("kept")), "accepted")
	}
	b.Kill()
	b.Run()

	_, ch = b.DialAMQP(t)
	for name, messages := range map[string]int{"new": 1, "provisional": 2} {
		_, err := ch.QueueDeclarePassive(name, false, false, false, false, nil)
		harness.Must(t, err)
		for _, durable := range []bool{false, true} {
			queue, err := ch.QueueDeclare(name, durable, false, false, false, nil)
			harness.Must(t, err)
			want(t, "messages of "+name, queue.Messages, messages)
		}
	}

	harness.Declare(t, ch, "declared")
	_, err := ch.QueueDeclare("declared", false, false, false, false, nil)
	want(t, "a declared queue keeps its durability", err != nil, true)
}
