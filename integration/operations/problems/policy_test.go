package problems

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const deadLetterKeys = `"dead-letter-exchange":"","dead-letter-routing-key":"failed"`

// An installation halfway from mirrored to quorum queues has such policies.
func TestQuorumQueueTakesThePolicyBelowOneForMirroring(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "queue create work --type quorum", "queue create failed",
		`policy set ha-all .* {"ha-mode":"all"} --priority 9`, `policy set dead ^work {`+deadLetterKeys+`}`)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))

	for range 5 {
		harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{})
		d, _, err := ch.Get("work", false)
		harness.Must(t, err)
		harness.Must(t, d.Reject(false))
	}

	wait.Equal(t, "the dead letters", 5, func() int {
		q, err := ch.QueueDeclarePassive("failed", true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	})
	awaitNone(t, b.API())
}

func TestQueueThatPassesOverItsDeadLetterExchangeIsAWarning(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "queue create emails", "queue create emails.safe --type quorum", "queue create emails.log --type stream",
		"queue create failed")
	b.API().Must(t, "PUT", "queues/%2F/emails.own", `{"durable":true,"arguments":{"x-dead-letter-exchange":"amq.fanout"}}`)

	out := run(t, b.Addresses, `policy set retry ^emails {"delivery-limit":3,`+deadLetterKeys+`}`)

	if want := "passes over 2 classic queues (emails, emails.own), because its key 'delivery-limit'"; !strings.Contains(out,
		want) {
		t.Errorf("policy set: got %q, want %q", out, want)
	}

	got := b.API().Must(t, "GET", "queues/%2F/emails?columns=effective_policy_definition", nil)
	if strings.Contains(got, "delivery-limit") {
		t.Errorf("the effective policy: got %s, want no delivery-limit", got)
	}
	await(t, b.API(), "policy", "warning",
		"'retry' does not apply to 1 queue, because its key 'delivery-limit' does not suit classic queues")
	wantStatus(t, b.Addresses, 0, "queue 'emails'")

	run(t, b.Addresses, `policy set classic ^emails {`+deadLetterKeys+`} --priority -1`)
	awaitNone(t, b.API())
}
