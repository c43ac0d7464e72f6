package mixed

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// jobQueue is a quorum queue on a broker of its own, and a channel with confirms.
type jobQueue struct {
	harness.Addresses
	t    *testing.T
	ch   *amqp.Channel
	name string
}

func newJobQueue(t *testing.T, arguments amqp.Table) jobQueue {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	arguments["x-queue-type"] = "quorum"
	q, err := ch.QueueDeclare(harness.Name("jobs"), true, false, false, false, arguments)
	harness.Must(t, err)
	return jobQueue{b.Addresses, t, ch, q.Name}
}

func (q jobQueue) get() amqp.Delivery {
	q.t.Helper()
	d, ok, err := q.ch.Get(q.name, false)
	if !ok {
		q.t.Fatalf("basic.get: got no message and error %v, want a message", err)
	}
	return d
}

// pass publishes a job and takes it.
func (q jobQueue) pass() amqp.Delivery {
	harness.PublishConfirmed(q.t, q.ch, "", q.name, amqp.Publishing{})
	return q.get()
}

// finish publishes and acknowledges jobs, and waits until the broker has read the acknowledgements.
func (q jobQueue) finish(count int) {
	for range count {
		harness.Must(q.t, q.pass().Ack(false))
	}
	_, err := q.ch.QueueDeclarePassive(q.name, true, false, false, false, nil)
	harness.Must(q.t, err)
}

// run runs a command in which NAME stands for the queue.
func (q jobQueue) run(line string, code int, parts ...string) string {
	q.t.Helper()
	args := strings.Fields(strings.ReplaceAll(line, "NAME", q.name))
	return harness.ExpectOutput(q.t, code, append(args, "--url", "http://"+q.HTTP), parts...)
}

func TestRewindDiscardsUnfinishedJobsOnlyWhenAsked(t *testing.T) {
	q := newJobQueue(t, amqp.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000})
	q.finish(1)
	q.pass() // it stays with its consumer
	harness.Must(t, q.pass().Reject(true))
	q.finish(3)

	for _, to := range []string{"4", time.Now().Add(time.Hour).UTC().Format(time.RFC3339)} {
		q.run("group rewind NAME "+to, 1, "would discard 2 messages", "offset 1 ", "--discard")
		q.API().Expect(t, http.StatusBadRequest, "POST", "groups/%2F/"+q.name+"/rewind", map[string]string{"to": to})
	}

	q.run("group rewind NAME 1", 0, "brings back 3 records")
	q.run("group rewind NAME 4 --discard", 0, "discarded 3 messages")
	q.run("group rewind NAME end", 0, "discarded 2 messages")
}

func TestDeleteSettledSaysWhatStays(t *testing.T) {
	q := newJobQueue(t, amqp.Table{})
	q.finish(1)
	held := q.pass()
	q.finish(3)
	preview := func() string { return q.API().Must(t, "GET", "topics/%2F/"+q.name+"/settled", nil) }
	wait.Contains(t, "the preview", `"kept":{"records":3,`, preview)

	q.run("queue delete-settled NAME", 0, "3 settled records stay", "at offset 1 of partition 0", "acknowledge, reject or move")

	harness.Must(t, held.Ack(false))
	wait.Contains(t, "the preview after the acknowledgement", `{"records":4,"unread_by":[]}`, preview)
}

// Spring AMQP sends priority 0 with every message. amqp091-go omits that value, so the test publishes over HTTP.
func TestUrgentJobDoesNotStarveOlderJobsWithOrderByKey(t *testing.T) {
	q := newJobQueue(t, amqp.Table{"x-order-by": "header:order"})
	publish := func(name string, priority int) {
		q.API().Must(t, "POST", "exchanges/%2F/amq.default/publish", map[string]any{
			"routing_key":      q.name,
			"payload":          name,
			"payload_encoding": "string",
			"properties":       map[string]any{"priority": priority, "headers": map[string]string{"order": name}},
		})
	}
	publish("urgent", 9)
	for i := range 5 {
		publish(fmt.Sprint("old", i), 0)
	}
	harness.Must(t, q.get().Ack(false))

	for i := range 5 {
		publish(fmt.Sprint("new", i), 0)
		d := q.get()
		if want := fmt.Sprint("old", i); string(d.Body) != want {
			t.Fatalf("the next job: got %s, want %s", d.Body, want)
		}
		harness.Must(t, d.Ack(false))
	}
}
