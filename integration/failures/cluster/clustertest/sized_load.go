package clustertest

import (
	"bytes"
	"context"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	sizedQueue = "sized"
	sizedPace  = 250 * time.Millisecond
)

// sizedLoad passes messages of all sizes through a queue. It is apart from load, whose histories keep every payload.
// A payload follows from the seed and the number in its message ID.
type sizedLoad struct {
	fixture *Fixture
	nodes   []*harness.Node
	seed    uint64

	mu        sync.Mutex
	confirmed uint64          // the numbers below it
	received  map[uint64]bool // by number
}

// StartSizedLoad publishes and consumes messages from 0 bytes to 16 MiB, most of them small, until verify is called.
// verify waits for all confirmed messages. The test fails if one is missing or has changed.
func (a *Fixture) StartSizedLoad(seed uint64) (verify func()) {
	a.T.Helper()
	l := &sizedLoad{fixture: a, nodes: a.Nodes(), seed: seed, received: map[uint64]bool{}}
	harness.Declare(a.T, OpenAMQP(a.T, l.nodes[0], false).Channel, sizedQueue)

	var publisher, consumer sync.WaitGroup
	publishing, stop := context.WithCancel(a.T.Context())
	consuming, end := context.WithCancel(a.T.Context())
	publisher.Go(func() { l.stayConnected(publishing, l.publish) })
	consumer.Go(func() { l.stayConnected(consuming, l.consume) })
	a.T.Cleanup(publisher.Wait)
	a.T.Cleanup(consumer.Wait)

	return func() {
		a.T.Helper()
		stop()
		publisher.Wait()
		wait.Equal(wait.Within(a.T, RecoveryTimeout), "the confirmed messages of all sizes that are missing", 0, l.missing)
		end()
		if l.confirmed == 0 {
			a.T.Error("no message of the sized load was confirmed")
		}
		a.T.Logf("%s: %d confirmed", sizedQueue, l.confirmed)
	}
}

// payload returns the payload of a message. One in a hundred has the largest size, and half of all compress well.
func (l *sizedLoad) payload(number uint64) []byte {
	random := rand.New(rand.NewPCG(l.seed, number))
	size := kernel.MaxPayload
	if random.IntN(100) > 0 {
		size = int(math.Pow(kernel.MaxPayload, random.Float64()*random.Float64())) - 1
	}

	if number%2 == 0 {
		return bytes.Repeat([]byte{byte(number)}, size)
	}
	payload := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(number), byte(number >> 8)}).Read(payload) // it never fails
	return payload
}

// stayConnected calls use with a connection to each node in turn, until ctx ends.
func (l *sizedLoad) stayConnected(ctx context.Context, use func(context.Context, *amqp.Channel)) {
	for turn := 0; wakeup.Sleep(ctx, Retry); turn++ {
		conn, err := DialAMQP(l.nodes[turn%len(l.nodes)])
		if err != nil {
			continue
		}

		keep := context.AfterFunc(ctx, conn.Close)
		use(ctx, conn.Channel)
		keep()
		conn.Close()
	}
}

// publish sends each message until it is confirmed.
func (l *sizedLoad) publish(ctx context.Context, ch *amqp.Channel) {
	for err := ch.Confirm(false); err == nil && wakeup.Sleep(ctx, sizedPace); {
		number := l.confirmed // only this goroutine changes it
		m := amqp.Publishing{MessageId: strconv.FormatUint(number, 10), Body: l.payload(number), DeliveryMode: amqp.Persistent}
		var confirm *amqp.DeferredConfirmation
		confirm, err = ch.PublishWithDeferredConfirm("", sizedQueue, false, false, m)
		if err == nil && confirm.Wait() {
			l.mu.Lock()
			l.confirmed++
			l.mu.Unlock()
		}
	}
}

func (l *sizedLoad) consume(_ context.Context, ch *amqp.Channel) {
	deliveries, err := ch.Consume(sizedQueue, "", false, false, false, false, nil)
	if err != nil {
		return
	}

	for d := range deliveries {
		number, err := strconv.ParseUint(d.MessageId, 10, 64)
		if want := l.payload(number); err != nil || !bytes.Equal(d.Body, want) {
			l.fixture.T.Errorf("%s: message %q has %d bytes that differ from the %d sent", sizedQueue, d.MessageId, len(d.Body), len(want))
		}

		l.mu.Lock()
		l.received[number] = true
		l.mu.Unlock()
		_ = d.Ack(false) // after a failure the message comes again
	}
}

func (l *sizedLoad) missing() (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for number := range l.confirmed {
		if !l.received[number] {
			count++
		}
	}
	return count
}
