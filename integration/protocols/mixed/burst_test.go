package mixed

import (
	"strconv"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A transaction makes the messages arrive at once. RabbitMQ 4.2.5 delivers them all.
func TestBurstWithinPrefetchIsNotDiscarded(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	for name, arguments := range map[string]amqp.Table{
		"length": {"x-max-length": 10},
		"bytes":  {"x-max-length-bytes": 10},
		"ttl":    {"x-message-ttl": 0},
	} {
		for _, prefetch := range []int{250, 0} {
			queue := name + strconv.Itoa(prefetch)
			t.Run(queue, func(t *testing.T) {
				_, ch := b.DialAMQP(t)
				_, err := ch.QueueDeclare(queue, true, false, false, false, arguments)
				harness.Must(t, err)
				harness.Must(t, ch.Qos(prefetch, 0, false))
				deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
				harness.Must(t, err)

				harness.Must(t, ch.Tx())
				for i := range 100 {
					harness.Must(t, ch.Publish("", queue, false, false, amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
				}
				harness.Must(t, ch.TxCommit())

				for i := range 100 {
					if got := harness.Receive(t, deliveries).Body; string(got) != strconv.Itoa(i) {
						t.Fatalf("got message %s, want %d", got, i)
					}
				}
			})
		}
	}
}

// A count of the queue may see a new message before the dispatcher does.
func TestCountingAQueueLetsNoMessageExpireBeforeAReadyConsumer(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	_, err := ch.QueueDeclare("now", true, false, false, false, amqp.Table{"x-message-ttl": 0})
	harness.Must(t, err)
	deliveries, err := ch.Consume("now", "", true, false, false, false, nil)
	harness.Must(t, err)

	var counters sync.WaitGroup
	for range 4 {
		_, counter := b.DialAMQP(t)
		counters.Go(func() {
			for err := error(nil); err == nil && t.Context().Err() == nil; {
				_, err = counter.QueueDeclarePassive("now", true, false, false, false, nil)
			}
		})
	}
	t.Cleanup(counters.Wait)

	for i := range 300 {
		harness.Must(t, ch.Publish("", "now", false, false, amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
		if got := harness.Receive(t, deliveries).Body; string(got) != strconv.Itoa(i) {
			t.Fatalf("got message %s, want %d", got, i)
		}
	}
}
