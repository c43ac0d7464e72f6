package corruption

import (
	"bytes"
	"math/rand/v2"
	"os"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
)

func TestDelayedMessagesPassAnUnreadableOneWhichFollowsOnceItCanBeRead(t *testing.T) {
	slow.Skip(t)
	const count, damaged = 5, 1
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	must(t, ch.Confirm(false))
	must(t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}))
	harness.Declare(t, ch, "due")
	must(t, ch.QueueBind("due", "", "later", false, nil))
	for i := range count {
		noise := make([]byte, 10<<10) // not compressed with others
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(noise)
		body := append([]byte{'d', 'u', 'e', '-', '0' + byte(i), ' '}, noise...)
		harness.PublishConfirmed(t, ch, "later", "", amqp.Publishing{Body: body, Headers: amqp.Table{"x-delay": 8000}})
	}

	produceUntilFlushed(t, b, "filler")
	b.Stop()

	segment := files(t, b, "group-1/segments/*.seg")[0]
	intact, err := os.ReadFile(segment)
	must(t, err)
	at := int64(bytes.Index(intact, []byte("due-1 ")) + 100)
	flip(t, segment, at)
	b.Run()

	_, ch = b.DialAMQP(t)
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
