package amqp

import (
	"fmt"
	"net"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// openRaw returns a client for the methods that amqp091-go refuses to send.
func openRaw(t *testing.T) *amqptest.Client {
	conn, err := net.Dial("tcp", shared.AMQP)
	must(t, err)
	return amqptest.New(t, conn, harness.Timeout).Open(0)
}

func TestPrefetchSizeIsRefused(t *testing.T) {
	c := openRaw(t)

	c.Send(1, &wire.BasicQos{PrefetchSize: 1, PrefetchCount: 1})

	const want = "NOT_IMPLEMENTED - prefetch_size!=0 (1)"
	if got := amqptest.Want[wire.ConnectionClose](c); got.ReplyCode != 540 || got.ReplyText != want {
		t.Errorf("connection.close: got %d %q, want 540 %q", got.ReplyCode, got.ReplyText, want)
	}
}

func TestDirectReplyConsumerWithoutATagGetsOne(t *testing.T) {
	c := openRaw(t)

	c.Send(1, &wire.BasicConsume{Queue: "amq.rabbitmq.reply-to", NoAck: true})

	if got := amqptest.Want[wire.BasicConsumeOk](c).ConsumerTag; !strings.HasPrefix(got, "amq.ctag-") {
		t.Errorf("consumer tag: got %q, want one that begins with amq.ctag-", got)
	}
}

// Celery changes its global prefetch whenever it takes a task that is due later.
func TestGlobalPrefetchFollowsChangesAndCommittedAcks(t *testing.T) {
	ownOnly(t)
	ch, queue, copies := newChannel(t), name("tasks"), name("copies")
	harness.Declare(t, ch, queue)
	harness.Declare(t, ch, copies)
	must(t, ch.Qos(0, 0, true))
	must(t, ch.Qos(1, 0, true))
	must(t, ch.Tx())
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	must(t, err)

	// Each commit publishes three tasks, and acknowledges the three before them.
	for round := range 3 {
		for i := range 3 {
			task := amqp091.Publishing{Body: fmt.Append(nil, round, i), Headers: amqp091.Table{"CC": []any{copies}}}
			must(t, ch.Publish("", queue, false, false, task))
		}
		must(t, ch.TxCommit())
		must(t, ch.Qos(3, 0, true))

		for i := range 3 {
			d := harness.Receive(t, deliveries)
			if want := fmt.Sprint(round, i); string(d.Body) != want {
				t.Fatalf("task: got %q, want %q", d.Body, want)
			}
			must(t, d.Ack(false))
		}
	}

	if q, err := ch.QueueDeclarePassive(copies, true, false, false, false, nil); err != nil || q.Messages != 9 {
		t.Errorf("copies by CC: got %d and the error %v, want 9", q.Messages, err)
	}
}

// A channel keeps its state for basic.get only for some queues, and must still settle the messages of the others.
func TestChannelSettlesWhatItGotFromManyQueues(t *testing.T) {
	ch := newChannel(t)
	must(t, ch.Confirm(false))
	var queues []string
	for range 40 {
		queue := name("polled")
		queues = append(queues, queue)
		harness.Declare(t, ch, queue)
		harness.PublishConfirmed(t, ch, "", queue, amqp091.Publishing{})
	}

	for _, isRedelivered := range []bool{false, true} {
		for _, queue := range queues {
			if d, found, err := ch.Get(queue, false); !found || d.Redelivered != isRedelivered {
				t.Fatalf("basic.get: got found=%t, redelivered=%t and %v, want redelivered=%t", found, d.Redelivered, err, isRedelivered)
			}
		}
		must(t, ch.Nack(0, true, true))
	}
}

func TestImpersonatorMaySetAnotherUserID(t *testing.T) {
	ownOnly(t)
	user := name("gateway")
	shared.API().Must(t, "PUT", "users/"+user, `{"password":"secret","tags":"impersonator"}`)
	shared.API().Must(t, "PUT", "permissions/%2F/"+user, `{"configure":".*","write":".*","read":".*"}`)
	conn, err := amqp091.Dial("amqp://" + user + ":secret@" + shared.AMQP)
	must(t, err)
	defer conn.Close()
	ch := channel(t, conn)
	must(t, ch.Confirm(false))
	harness.Declare(t, ch, user)

	harness.PublishConfirmed(t, ch, "", user, amqp091.Publishing{UserId: "alice"})

	if d, _, err := ch.Get(user, true); err != nil || d.UserId != "alice" {
		t.Errorf("user-id: got %q and the error %v, want alice", d.UserId, err)
	}
}

// Publishes wait at the leader while it changes their queue. They then reach the store together, and can exceed its
// budget for uncommitted messages.
func TestPublishesThatWaitedForAChangeAreNotRefusedByABusyStore(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	b := harness.Start(t, "--memory-in-flight", "1")
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "jobs")
	must(t, ch.Confirm(false))

	changed := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 20 && err == nil; i++ {
			_, err = b.API().Try("PUT", "policies/%2F/limit", fmt.Sprintf(`{"pattern":"jobs","definition":{"max-length":%d}}`, 1000+i))
		}
		changed <- err
	}()

	for len(changed) == 0 {
		var confirms []*amqp091.DeferredConfirmation
		for range 20 {
			confirm, err := ch.PublishWithDeferredConfirm("", "jobs", false, false, amqp091.Publishing{})
			must(t, err)
			confirms = append(confirms, confirm)
		}
		for _, confirm := range confirms {
			if !confirm.Wait() {
				t.Fatal("confirm: got basic.nack, want basic.ack")
			}
		}
	}
	must(t, <-changed)
}
