package amqp

import (
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// provisionalQueue returns the name of a queue that only the publish of one message has created.
func provisionalQueue(t *testing.T, ch *amqp091.Channel) string {
	t.Helper()
	q := name("provisional")
	harness.PublishConfirmed(t, ch, "", q, amqp091.Publishing{Body: []byte("a")})
	return q
}

func TestPassiveDeclareMissesQueueThatOnlyAPublishCreated(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	for use, do := range map[string]func(ch *amqp091.Channel, q string){
		"a declaration": func(ch *amqp091.Channel, q string) { harness.Declare(t, ch, q) },
		"a binding":     func(ch *amqp091.Channel, q string) { must(t, ch.QueueBind(q, q, "amq.direct", false, nil)) },
		"a get":         func(ch *amqp091.Channel, q string) { getSoon(t, ch, q) },
	} {
		ch := confirming(t)
		q := provisionalQueue(t, ch)
		if queueExists(t, q) {
			t.Errorf("a passive declare before %s succeeded, want 404", use)
		}

		do(ch, q)
		if !queueExists(t, q) {
			t.Errorf("a passive declare after %s gave 404, want the queue", use)
		}
	}
}

func TestFirstDeclarationExpiresWhatWaitedLongerThanItsTTL(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	const ttl = 500 * time.Millisecond
	ch := confirming(t)
	dead, q, bound := newQueue(t, ch), provisionalQueue(t, ch), provisionalQueue(t, ch)
	must(t, ch.QueueBind(bound, bound, "amq.direct", false, nil))

	timer := name("timer")
	_, err := ch.QueueDeclare(timer, true, false, false, false, args{"x-message-ttl": 2 * ttl.Milliseconds()})
	must(t, err)
	harness.PublishConfirmed(t, ch, "", timer, amqp091.Publishing{})
	wait.Equal(t, "a later message with twice the TTL expires", 0, func() int { return count(t, ch, timer) })

	arguments := args{"x-message-ttl": ttl.Milliseconds(), "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
	for _, name := range []string{q, bound} {
		_, err := ch.QueueDeclare(name, true, false, false, false, arguments)
		must(t, err)
	}
	wantQueue(t, "right after the first declaration", ch, q, "")
	wait.Equal(t, "dead letters", 1, func() int { return count(t, ch, dead) })
	wantQueue(t, "after the declaration of a queue that was bound before", ch, bound, "a")
}

func TestFirstDeclarationKeepsWhatIsWithinItsTTL(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := confirming(t)
	q := provisionalQueue(t, ch)
	_, err := ch.QueueDeclare(q, true, false, false, false, args{"x-message-ttl": time.Hour.Milliseconds()})
	must(t, err)
	wantQueue(t, "after the first declaration", ch, q, "a")
}
