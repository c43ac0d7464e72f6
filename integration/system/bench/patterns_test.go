package bench

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// pattern is a way in which the threads of an application publish over one AMQP connection.
type pattern struct {
	title    string
	threads  int
	confirms bool
	publish  func(thread) error
}

var patterns = []pattern{
	{title: "32 threads, a channel for each publish", threads: 32, publish: thread.publishOnNewChannel},
	{title: "32 threads, a declare for each publish", threads: 32, publish: thread.declareAndPublish},
	{title: "One thread, a declare for each publish", threads: 1, publish: thread.declareAndPublish},
	{title: "One confirm at a time", threads: 1, confirms: true, publish: thread.publishConfirmed},
}

// BenchmarkPatterns compares one node with RabbitMQ, or with the build that -baseline names, for clients that do not batch.
func BenchmarkPatterns(b *testing.B) {
	prepareDisk(b)
	pair := []target{triviumTarget(b, results.Trivium, harness.Binary(b)), peerTarget(b)}
	compare := func(title string, brokers []target, rate func(*testing.B, harness.Addresses) float64) {
		if !selected(b, title) {
			return
		}
		alternate(len(brokers), func(i int) {
			isolate(b, title, func(b *testing.B) {
				record(b, title, brokers[i].name, results.Figures{results.Rate: rate(b, brokers[i].Addresses)})
			})
		})
	}

	for _, p := range patterns {
		for _, queueType := range []string{"quorum", "classic"} {
			compare(p.title+", "+queueType+" queue", pair, func(b *testing.B, at harness.Addresses) float64 {
				return p.rate(b, at, queueType)
			})
		}
	}

	if *baseline == "" {
		pair = pair[:1]
	}
	compare("One Produce request at a time, for six partitions", pair, produceRate)
}

// repeat calls each step again and again on a goroutine of its own, for the length of a run. It returns the number of calls.
func repeat(b *testing.B, steps ...func() error) int {
	end := time.Now().Add(time.Duration(cmp.Or(*runSeconds, 2) * float64(time.Second)))
	var calls atomic.Int64
	var running sync.WaitGroup
	for _, step := range steps {
		running.Go(func() {
			for time.Now().Before(end) {
				if err := step(); err != nil {
					b.Error(err)
					return
				}
				calls.Add(1)
			}
		})
	}

	running.Wait()
	return int(calls.Load())
}

// rate returns the messages a second that reach a new queue.
func (p pattern) rate(b *testing.B, at harness.Addresses, queueType string) float64 {
	conn, ch := at.DialAMQP(b)
	owner := thread{conn: conn, ch: ch, queue: harness.Name("queue"), queueType: queueType}
	_, err := owner.declare()
	harness.Must(b, err)

	var steps []func() error
	for range p.threads {
		t := owner
		t.ch, err = conn.Channel()
		harness.Must(b, err)
		if p.confirms {
			harness.Must(b, t.ch.Confirm(false))
		}
		steps = append(steps, func() error { return p.publish(t) })
	}

	begin := time.Now()
	sent := repeat(b, steps...)
	wait.Equal(b, "messages in the queue", sent, func() int {
		q, err := owner.declare()
		harness.Must(b, err)
		return q.Messages
	})
	took := time.Since(begin)

	_, err = ch.QueueDelete(owner.queue, false, false, false)
	harness.Must(b, err)
	return float64(sent) / took.Seconds()
}

// thread has a channel of its own on a shared connection.
type thread struct {
	conn      *amqp.Connection
	ch        *amqp.Channel
	queue     string
	queueType string
}

func (t thread) declare() (amqp.Queue, error) {
	return t.ch.QueueDeclare(t.queue, true, false, false, false, amqp.Table{"x-queue-type": t.queueType})
}

func (t thread) declareAndPublish() error {
	if _, err := t.declare(); err != nil {
		return err
	}
	return t.ch.Publish("", t.queue, false, false, persistent)
}

func (t thread) publishOnNewChannel() error {
	ch, err := t.conn.Channel()
	if err != nil {
		return err
	}
	return errors.Join(ch.Publish("", t.queue, false, false, persistent), ch.Close())
}

func (t thread) publishConfirmed() error {
	confirm, err := t.ch.PublishWithDeferredConfirm("", t.queue, false, false, persistent)
	if err == nil && !confirm.Wait() {
		return errors.New("got a nack, want an ack")
	}
	return err
}

// produceRate returns the records a second of a producer that flushes one record for each of six partitions at a time.
func produceRate(b *testing.B, at harness.Addresses) float64 {
	const partitions = 6
	topic := harness.Name("topic")
	client := at.DialKafka(b, kgo.ManualFlushing(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	_, err := kadm.NewClient(client).CreateTopic(b.Context(), partitions, 1, nil, topic)
	harness.Must(b, err)

	request := func() error {
		var outcome kgo.FirstErrPromise
		for i := range int32(partitions) {
			client.Produce(b.Context(), &kgo.Record{Topic: topic, Partition: i, Value: persistent.Body}, outcome.Promise())
		}
		return errors.Join(client.Flush(b.Context()), outcome.Err())
	}
	harness.Must(b, request()) // loads the metadata

	begin := time.Now()
	requests := repeat(b, request)
	return float64(partitions*requests) / time.Since(begin).Seconds()
}
