package corruption

import (
	"bytes"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// stoppedWithDelayedMessages returns a stopped broker whose first segment holds count messages that are still delayed
// on their way to the queue "due". If the machine is too slow for the given delay, it starts again with a longer one.
func stoppedWithDelayedMessages(t *testing.T, count int, delay time.Duration) (_ *harness.Broker, due time.Time) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	must(t, ch.Confirm(false))
	must(t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}))
	harness.Declare(t, ch, "due")
	must(t, ch.QueueBind("due", "", "later", false, nil))

	began := time.Now()
	for i := range count {
		noise := make([]byte, 10<<10) // not compressed with others
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(noise)
		body := append([]byte{'d', 'u', 'e', '-', '0' + byte(i), ' '}, noise...)
		harness.PublishConfirmed(t, ch, "later", "", amqp.Publishing{Body: body, Headers: amqp.Table{"x-delay": delay.Milliseconds()}})
	}
	due = time.Now().Add(delay)

	produceUntilFlushed(t, b, "filler")
	b.Stop()
	if took := time.Since(began); took >= delay {
		return stoppedWithDelayedMessages(t, count, 2*took)
	}
	return b, due
}

func TestDelayedMessagesPassAnUnreadableOneWhichFollowsOnceItCanBeRead(t *testing.T) {
	slow.Skip(t)
	const count, damaged = 5, 1
	b, due := stoppedWithDelayedMessages(t, count, 8*time.Second)

	segment := files(t, b, "group-1/segments/*.seg")[0]
	intact, err := os.ReadFile(segment)
	must(t, err)
	at := int64(bytes.Index(intact, []byte("due-1 ")) + 100)
	flip(t, segment, at)
	b.Run()

	_, ch := b.DialAMQP(t)
	wait.For(wait.Within(t, max(time.Until(due), 0)+harness.Timeout), "a message is due", func() bool {
		queue, err := ch.QueueDeclarePassive("due", true, false, false, false, nil)
		return err == nil && queue.Messages > 0
	})
	deliveries, err := ch.Consume("due", "", true, false, false, false, nil)
	must(t, err)
	want := func(i int) {
		t.Helper()
		if d := harness.Receive(t, deliveries); int(d.Body[4]-'0') != i {
			t.Fatalf("got %.6q, want message %d", d.Body, i)
		}
	}

	for i := range count {
		if i != damaged {
			want(i)
		}
	}

	flip(t, segment, at)
	want(damaged)
}
