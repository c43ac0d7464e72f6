package bench

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

// BenchmarkNonDurableBacklog fills a non-durable and an exclusive queue of one node with 2 GiB
// each, and drains them. It fails if the peak resident memory reaches 400 MiB.
func BenchmarkNonDurableBacklog(b *testing.B) {
	const (
		size     = 16 << 10
		messages = (2 << 30) / size
		mark     = 400 << 20
	)
	node := harness.Start(b)
	_, ch := node.DialAMQP(b)
	harness.Must(b, ch.Confirm(false))
	harness.Must(b, ch.Qos(200, 0, false))
	queues := []string{"non-durable", "exclusive"}
	body := make([]byte, size)
	for _, queue := range queues {
		_, err := ch.QueueDeclare(queue, false, queue != "exclusive", queue == "exclusive", false, nil)
		harness.Must(b, err)
		var confirms []*amqp.DeferredConfirmation
		for i := range messages {
			binary.BigEndian.PutUint32(body, uint32(i))
			c, err := ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{Body: body})
			harness.Must(b, err)
			confirms = append(confirms, c)
		}
		for i, c := range confirms {
			if !c.Wait() {
				b.Fatalf("message %d for the %s queue was nacked", i, queue)
			}
		}
	}
	_, filled, ok := node.Memory()
	if !ok {
		b.Skip("the operating system does not report resident memory")
	}
	for _, queue := range queues {
		from, err := ch.Consume(queue, "", false, false, false, false, nil)
		harness.Must(b, err)
		for i := range messages {
			d := harness.Receive(b, from)
			if got := binary.BigEndian.Uint32(d.Body); got != uint32(i) {
				b.Fatalf("delivery %d from the %s queue has the number %d", i, queue, got)
			}
			if i%64 == 63 {
				harness.Must(b, d.Ack(true))
			}
		}
	}
	_, peak, _ := node.Memory()
	b.ReportMetric(float64(filled>>20), "fill-peak-MiB")
	b.ReportMetric(float64(peak>>20), "peak-MiB")
	if peak >= mark {
		b.Errorf("peak resident memory = %d MiB, want less than %d", peak>>20, mark>>20)
	}
}

// BenchmarkNonDurableRates compares this build with the one that -baseline names while
// consumers keep up. It fails if the median ratio of alternating runs is below 0.9.
func BenchmarkNonDurableRates(b *testing.B) {
	const (
		rounds = 9
		mark   = 0.9
	)
	if *baseline == "" {
		b.Skip("-baseline does not name a binary")
	}
	for _, load := range []struct {
		name string
		rate func(*testing.B, harness.Addresses) float64
	}{{"transient", transientRate}, {"rpc", rpcRate}} {
		b.Run(load.name, func(b *testing.B) {
			nodes := [2]*harness.Broker{harness.Start(b), harness.StartBinary(b, *baseline)}
			rates := alternate(rounds, func(i int) float64 { return load.rate(b, nodes[i].Addresses) })
			b.Logf("rates %.0f, baseline %.0f", rates[0], rates[1])
			var ratios []float64
			for round := range rounds {
				ratios = append(ratios, rates[0][round]/rates[1][round])
			}
			slices.Sort(ratios)
			median := ratios[rounds/2]
			b.ReportMetric(median, "ratio")
			if median < mark {
				b.Errorf("median ratio to the baseline = %.2f, want at least %.1f", median, mark)
			}
		})
	}
}

// rateRun is the duration of one run of BenchmarkNonDurableRates.
const rateRun = 1500 * time.Millisecond

// consumeNew declares a server-named non-durable queue on a new connection and consumes it.
func consumeNew(b *testing.B, at harness.Addresses, exclusive, noAck bool) (*amqp.Channel, string, <-chan amqp.Delivery) {
	b.Helper()
	_, ch := at.DialAMQP(b)
	q, err := ch.QueueDeclare("", false, true, exclusive, false, nil)
	harness.Must(b, err)
	from, err := ch.Consume(q.Name, "", noAck, false, false, false, nil)
	harness.Must(b, err)
	return ch, q.Name, from
}

// transientRate returns the messages per second through a non-durable queue, with 1,000
// messages of 100 bytes in flight.
func transientRate(b *testing.B, at harness.Addresses) float64 {
	const batch, window = 100, 10
	_, queue, from := consumeNew(b, at, false, false)
	batches := make(chan struct{}, window) // one element per batch in flight
	go func() {
		n := 0
		for d := range from {
			n++
			if n%batch == 0 {
				_ = d.Ack(true) // fails only when the benchmark ends
				<-batches
			}
		}
	}()
	_, ch := at.DialAMQP(b)
	message := amqp.Publishing{Body: make([]byte, 100)}
	sent := 0
	start := time.Now()
	for ; time.Since(start) < rateRun; sent += batch {
		batches <- struct{}{}
		for range batch {
			harness.Must(b, ch.Publish("", queue, false, false, message))
		}
	}
	wait.Equal(b, "the last deliveries", 0, func() int { return len(batches) })
	return float64(sent) / time.Since(start).Seconds()
}

// rpcRate returns the calls per second of eight clients with exclusive reply queues, each of
// which waits for its reply.
func rpcRate(b *testing.B, at harness.Addresses) float64 {
	server, queue, requests := consumeNew(b, at, false, true)
	go func() {
		for d := range requests {
			_ = server.Publish("", d.ReplyTo, false, false, amqp.Publishing{Body: d.Body}) // the client reports a missing reply
		}
	}()
	var calls atomic.Int64
	var clients sync.WaitGroup
	begin := make(chan struct{})
	var start time.Time
	for range 8 {
		ch, replyTo, replies := consumeNew(b, at, true, true)
		request := amqp.Publishing{ReplyTo: replyTo, Body: make([]byte, 100)}
		clients.Go(func() {
			<-begin
			timeout := time.After(rateRun + harness.Timeout)
			for time.Since(start) < rateRun {
				if err := ch.Publish("", queue, false, false, request); err != nil {
					b.Error(err)
					return
				}
				select {
				case <-replies:
					calls.Add(1)
				case <-timeout:
					b.Error("timed out waiting for a reply")
					return
				}
			}
		})
	}
	start = time.Now()
	close(begin)
	clients.Wait()
	return float64(calls.Load()) / time.Since(start).Seconds()
}
