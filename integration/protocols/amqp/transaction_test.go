package amqp

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func txChannel(t *testing.T, c *amqp091.Connection) *amqp091.Channel {
	t.Helper()
	ch := channel(t, c)
	must(t, ch.Tx())
	return ch
}

// wantQueue drains a queue and compares its concatenated bodies.
func wantQueue(t *testing.T, what string, ch *amqp091.Channel, q, want string) {
	t.Helper()
	got := ""
	for {
		d, ok, err := ch.Get(q, true)
		must(t, err)
		if !ok {
			break
		}
		got += string(d.Body)
	}

	if got != want {
		t.Errorf("%s: queue holds %q, want %q", what, got, want)
	}
}

func TestTxPublish(t *testing.T) {
	t.Parallel()
	c, ch := shared.DialAMQP(t)
	q, tx := newQueue(t, ch), txChannel(t, c)

	returns := tx.NotifyReturn(make(chan amqp091.Return, 2))
	send(t, tx, "", q, "a")
	must(t, tx.Publish("amq.direct", q, true, false, amqp091.Publishing{Body: []byte("rolled back")}))
	wantQueue(t, "before commit", tx, q, "")

	must(t, tx.TxRollback())
	send(t, tx, "", q, "b")
	must(t, tx.Publish("amq.direct", q, true, false, amqp091.Publishing{Body: []byte("unroutable")}))
	send(t, tx, "", q, "c")
	must(t, tx.TxCommit())
	must(t, tx.TxCommit())

	wantQueue(t, "after commit", ch, q, "bc")
	if n := len(returns); n != 1 || string((<-returns).Body) != "unroutable" {
		t.Errorf("%d returns before commit-ok, want only the committed message", n)
	}

	send(t, tx, "", q, "d")
	must(t, tx.Close())
	wantQueue(t, "after channel.close", ch, q, "")
}

func TestTxAcks(t *testing.T) {
	t.Parallel()
	c, ch := shared.DialAMQP(t)

	must(t, ch.Confirm(false))
	q, tx := newQueue(t, ch), txChannel(t, c)
	publishEach(t, ch, q, "abcde")
	deliveries := consumeWith(t, tx, q, 3, nil)
	for range 3 {
		harness.Receive(t, deliveries)
	}
	must(t, tx.Ack(2, true))

	if n := count(t, tx, q); n != 2 {
		t.Errorf("%d messages are ready, want 2: an uncommitted ack must not free prefetch", n)
	}

	must(t, tx.TxRollback())
	must(t, tx.Ack(1, false)) // unacked again
	must(t, tx.Reject(3, false))
	must(t, tx.TxCommit())
	wantBodies(t, "after commit", deliveries, "de") // these acks are not committed

	must(t, tx.Close())
	wantQueue(t, "after channel.close", ch, q, "bde")
}

func TestTxErrors(t *testing.T) {
	t.Parallel()
	c, ch := shared.DialAMQP(t)
	wantException(t, "commit without select", channel(t, c).TxCommit(), 406, "channel is not transactional")
	wantException(t, "rollback without select", channel(t, c).TxRollback(), 406, "channel is not transactional")
	wantException(t, "confirm.select", txChannel(t, c).Confirm(false), 406, "cannot switch from tx to confirm mode")
	confirming := channel(t, c)
	must(t, confirming.Confirm(false))
	wantException(t, "tx.select", confirming.Tx(), 406, "cannot switch from confirm to tx mode")

	// A missing exchange fails the whole transaction.
	q, tx := newQueue(t, ch), txChannel(t, c)
	closed := tx.NotifyClose(make(chan *amqp091.Error, 1))
	send(t, tx, "", q, "a")
	send(t, tx, name("missing"), q, "b")
	_ = tx.TxCommit()
	wantException(t, "missing exchange", harness.Receive(t, closed), 404, "no exchange")
	wantQueue(t, "after a missing exchange", ch, q, "")

	// A rejected publish keeps the acks from being applied.
	full := name("full")
	_, err := ch.QueueDeclare(full, true, false, false, false, args{"x-max-length": 0, "x-overflow": "reject-publish"})
	must(t, err)
	send(t, ch, "", q, "in")
	wait.Equal(t, "the message", 1, func() int { return count(t, ch, q) })

	tx = txChannel(t, c)
	d, _, err := tx.Get(q, false)
	must(t, err)
	must(t, d.Ack(false))
	send(t, tx, "", full, "out")
	wantException(t, "full queue", tx.TxCommit(), 406, "partial tx completion")

	if !external {
		wantQueue(t, "after a failed commit", ch, q, "in")
	}
}

// Commit-ok means durable, and the buffer is bounded.
func TestTxDurabilityAndLimit(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-memory":1048576}}`)
	c, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "in")
	harness.Declare(t, ch, "out")

	tx := txChannel(t, c)
	closed := tx.NotifyClose(make(chan *amqp091.Error, 1))
	for range 2 {
		send(t, tx, "", "out", string(make([]byte, 400<<10)))
	}
	wantException(t, "large transaction", harness.Receive(t, closed), 406, "its quota is 1.0 MiB (vhost limit max-memory)")

	tx = txChannel(t, c)
	send(t, tx, "", "in", "a")
	send(t, tx, "", "in", "b")
	must(t, tx.TxCommit())
	d, _, err := tx.Get("in", false)
	must(t, err)
	must(t, d.Ack(false))
	send(t, tx, "", "out", "A")
	must(t, tx.TxCommit())
	b.Kill()
	b.Run()
	_, ch = b.DialAMQP(t)

	wantQueue(t, "input after a crash", ch, "in", "b")
	wantQueue(t, "output after a crash", ch, "out", "A")
}

// The first publish waits to share a disk sync with the second, which is never stored.
func TestTxCommitsWhenLastPublishIsUnroutable(t *testing.T) {
	t.Parallel()
	c, ch := shared.DialAMQP(t)
	q, tx := newQueue(t, ch), txChannel(t, c)
	must(t, ch.QueueBind(q, "", "amq.headers", false, args{"for": q}))
	must(t, tx.Publish("amq.headers", "", false, false, amqp091.Publishing{Body: []byte("a"), Headers: args{"for": q}}))
	must(t, tx.Publish("amq.headers", "", false, false, amqp091.Publishing{Body: []byte("b")}))
	must(t, tx.TxCommit())
	wantQueue(t, "after commit", ch, q, "a")
}
