package names

import (
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func command(t *testing.T, args []string, wantOutput ...string) {
	t.Helper()
	harness.ExpectOutput(t, 0, append(args, "--url", "http://"+shared.HTTP), wantOutput...)
}

// replayOnce passes one message through a queue. The Kafka group NAME.analyst then reads it and commits.
func replayOnce(t *testing.T, queue string) {
	t.Helper()
	harness.Must(t, full.enqueue(t, queue, "history"))
	full.drain(t, queue)

	offsets := kadm.OffsetsFromRecords(*records(t, queue, 1)[0])
	harness.Must(t, kadm.NewClient(full.kafka(t)).CommitAllOffsets(limited(t), queue+".analyst", offsets))
}

// expectReturns publishes n mandatory messages, and checks how many come back. An empty key stands for distinct keys.
func expectReturns(t *testing.T, exchange, key string, n, want int) {
	t.Helper()
	ch := full.channel(t)
	harness.Must(t, ch.Confirm(false))
	returns := ch.NotifyReturn(make(chan amqp.Return, n))

	var confirms []*amqp.DeferredConfirmation
	for i := range n {
		to := key
		if key == "" {
			to = strconv.Itoa(i)
		}
		confirm, err := ch.PublishWithDeferredConfirm(exchange, to, true, false, amqp.Publishing{Body: []byte("job")})
		harness.Must(t, err)
		confirms = append(confirms, confirm)
	}
	for _, confirm := range confirms {
		confirm.Wait()
	}

	if got := len(returns); got != want {
		t.Errorf("returns of %d publishes to exchange %q with key %q: got %d, want %d", n, exchange, key, got, want)
	}
}

func depth(t *testing.T, ch *amqp.Channel, queue string) int {
	t.Helper()
	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(t, err)
	return q.Messages
}

func TestReplayedQueueTakesNoJobsAfterItsDeletion(t *testing.T) {
	jobs, ch := harness.Name("jobs"), full.channel(t)
	harness.Must(t, ch.ExchangeDeclare(jobs, "x-consistent-hash", true, false, false, false, nil))
	queues := []string{jobs + ".1", jobs + ".2", jobs + ".3"}
	for _, queue := range queues {
		harness.Declare(t, ch, queue)
		harness.Must(t, ch.QueueBind(queue, "1", jobs, false, nil))
	}
	replayOnce(t, queues[2])

	command(t, []string{"queue", "delete", queues[2]}, "stays, with a history of 1 record", "no longer fed by "+jobs)
	expectReturns(t, jobs, "", 300, 0)

	if got := depth(t, ch, queues[0]) + depth(t, ch, queues[1]); got != 300 {
		t.Errorf("jobs at the other workers: got %d, want 300", got)
	}
	command(t, []string{"group", "rewind", queues[2] + ".analyst", "start"}, "brings back 1 record", "auto.offset.reset")
}

func TestDeletedQueueIsMissingAlthoughItsHistoryStays(t *testing.T) {
	for name, keep := range map[string]func(*testing.T, string){
		"replayed": replayOnce,
		"retention": func(t *testing.T, queue string) {
			harness.Must(t, full.enqueue(t, queue, "history"))
			command(t, []string{"topic", "alter", queue, "--retention", "30d"})
		},
		"other share group": func(t *testing.T, queue string) {
			harness.Must(t, full.declare(t, "$share/audit/"+queue, nil))
			harness.Must(t, full.enqueue(t, queue, "history"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			queue, ch := harness.Name("orders"), full.channel(t)
			harness.Declare(t, ch, queue)
			harness.Must(t, ch.QueueBind(queue, queue, "amq.direct", false, nil))
			keep(t, queue)

			command(t, []string{"queue", "delete", queue})
			harness.Must(t, full.produce(t, queue, "produced"))
			harness.Must(t, full.enqueue(t, queue, "by name"))

			expectReturns(t, "amq.direct", queue, 20, 20)
			expectReturns(t, "", queue, 20, 20)
			equal(t, "records", full.fetch(t, queue), "history", "produced", "by name")
			if err := full.channel(t).QueueBind(queue, queue, "amq.direct", false, nil); err == nil {
				t.Error("binding the deleted queue: got no error, want 404")
			}

			harness.Declare(t, ch, queue)
			expectReturns(t, "amq.direct", queue, 20, 20)
			expectReturns(t, "", queue, 20, 0)
		})
	}
}

func TestCreatedTopicIsFedAfterItsQueueIsDeleted(t *testing.T) {
	queue, ch := harness.Name("feed"), full.channel(t)
	harness.Declare(t, ch, queue)
	harness.Must(t, ch.QueueBind(queue, queue, "amq.direct", false, nil))

	command(t, []string{"topic", "create", queue})
	command(t, []string{"queue", "delete", queue}, "go on feeding it")

	expectReturns(t, "amq.direct", queue, 1, 0)
	expectReturns(t, "", queue, 1, 0)
}

func TestProvisionalQueueIsMissingForMandatoryUntilItIsRead(t *testing.T) {
	queue := harness.Name("misspelt")
	harness.Must(t, full.enqueue(t, queue, "first"))

	expectReturns(t, "", queue, 5, 5)
	equal(t, "records", full.fetch(t, queue), "first")
	expectReturns(t, "", queue, 5, 0)
}

func TestDeadLettersWaitForTheirDeletedQueue(t *testing.T) {
	queue, dead, ch := harness.Name("work"), harness.Name("dead"), full.channel(t)
	harness.Declare(t, ch, dead)
	harness.Must(t, full.declare(t, queue, amqp.Table{
		"x-queue-type":              "quorum",
		"x-overflow":                "reject-publish",
		"x-dead-letter-strategy":    "at-least-once",
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": dead,
	}))
	replayOnce(t, dead)
	command(t, []string{"queue", "delete", dead})

	expectReturns(t, "", queue, 5, 0)
	for range 5 {
		d, _, err := ch.Get(queue, false)
		harness.Must(t, err)
		harness.Must(t, d.Reject(false))
	}
	equal(t, "records of the deleted queue", full.fetch(t, dead), "history")
	harness.Declare(t, ch, dead)

	wait.Equal(t, "dead letters in the new queue", 5, func() int { return depth(t, ch, dead) })
}

func TestRecordCopiedOverKafkaKeepsItsPriority(t *testing.T) {
	from, to, ch := harness.Name("from"), harness.Name("to"), full.channel(t)
	harness.Declare(t, ch, from)
	harness.Must(t, full.declare(t, to, amqp.Table{"x-max-priority": 9}))
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", from, amqp.Publishing{Priority: 7, Headers: amqp.Table{"priority": "own"}})

	copied := &kgo.Record{Topic: to, Headers: records(t, from, 1)[0].Headers}
	byAlias := &kgo.Record{Topic: to, Headers: []kgo.RecordHeader{{Key: "priority", Value: []byte("3")}}}
	harness.Must(t, full.kafka(t).ProduceSync(limited(t), byAlias, copied).FirstErr())

	var headers, priorities []string
	for _, r := range records(t, to, 2) {
		for _, h := range r.Headers {
			headers = append(headers, h.Key)
		}
		d, _, err := ch.Get(to, true)
		harness.Must(t, err)
		priorities = append(priorities, fmt.Sprint(d.Priority))
	}
	equal(t, "headers over Kafka", headers, "priority", "mq.exchange", "mq.qos", "amqp-priority", "mq.user.priority")
	equal(t, "priorities over AMQP", priorities, "7", "3")
}

// listedRetention returns the retention that the HTTP API shows, which includes policies.
func listedRetention(t *testing.T, topic string) time.Duration {
	t.Helper()
	var got struct {
		Retention int64 `json:"retention_ms"`
	}
	shared.API().Get(t, "topics/%2F/"+topic, &got)
	return time.Duration(got.Retention) * time.Millisecond
}

func TestOperatorPolicyReplacesOnlyTheDefaultRetention(t *testing.T) {
	const day, unlimited = 24 * time.Hour, -time.Millisecond
	prefix := harness.Name("history") + "-"
	put := func(kind, name string, definition object) {
		shared.API().Must(t, http.MethodPut, kind+"/%2F/"+prefix+name, object{"pattern": "^" + prefix + name, "definition": definition})
	}
	harness.Must(t, full.produce(t, prefix+"created", "record"))
	put("policies", "policy", object{"retention-age": (2 * day).Milliseconds()})
	put("policies", "other", object{"dead-letter-exchange": "dead"})

	for _, age := range []time.Duration{time.Hour, 30 * day} {
		put("operator-policies", "", object{"retention-age": age.Milliseconds()})

		for name, c := range map[string]struct {
			arguments amqp.Table
			want      time.Duration
		}{
			"default":  {nil, age},
			"other":    {nil, age},
			"policy":   {nil, 2 * day},
			"created":  {nil, 7 * day},
			"argument": {amqp.Table{"x-retention": "36h"}, 36 * time.Hour},
			"size":     {amqp.Table{"x-retention-bytes": 1000}, max(age, day)},
			"stream":   {amqp.Table{"x-queue-type": "stream"}, unlimited},
		} {
			harness.Must(t, full.declare(t, prefix+name, c.arguments))
			if got := listedRetention(t, prefix+name); got != c.want {
				t.Errorf("retention of queue %s under an operator's %v: got %v, want %v", name, age, got, c.want)
			}
		}
	}

	command(t, []string{"topic", "create", prefix + "default"})
	if got := listedRetention(t, prefix+"default"); got != 30*day {
		t.Errorf("retention after topic create: got %v, want the earlier %v", got, 30*day)
	}
}
