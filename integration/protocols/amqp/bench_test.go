package amqp

import (
	"flag"
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// lean is a minimal client, so that benchmarks measure the server.
type lean struct {
	b      testing.TB
	nc     net.Conn
	frames *wire.FrameReader
	out    []byte
}

func leanDial(b testing.TB, addr string) *lean {
	nc, err := net.Dial("tcp", addr)
	must(b, err)
	b.Cleanup(func() { nc.Close() })

	l := &lean{b: b, nc: nc, frames: wire.NewFrameReader(nc, 131072), out: []byte(wire.ProtocolHeader)}
	l.call(0, nil)
	l.call(0, &wire.ConnectionStartOk{Mechanism: "PLAIN", Response: "\x00guest\x00guest", Locale: "en_US"})
	l.out = wire.AppendMethod(l.out, 0, &wire.ConnectionTuneOk{ChannelMax: 2047, FrameMax: 131072})
	l.call(0, &wire.ConnectionOpen{VirtualHost: "/"})
	l.call(1, &wire.ChannelOpen{})
	return l
}

// call sends a method and returns the answer.
func (l *lean) call(channel uint16, m wire.Method) wire.Method {
	if m != nil {
		l.out = wire.AppendMethod(l.out, channel, m)
	}
	l.flush()
	fr, err := l.frames.Next()
	must(l.b, err)
	answer, err := wire.ReadMethod(fr.Payload)
	must(l.b, err)

	if c, ok := answer.(*wire.ConnectionClose); ok {
		l.b.Fatal(c.ReplyText)
	}
	return answer
}

func (l *lean) flush() {
	_, err := l.nc.Write(l.out)
	must(l.b, err)
	l.out = l.out[:0]
}

// consumeAll consumes without prefetch.
func consumeAll(queue string) wire.Method { return &wire.BasicConsume{Queue: queue} }

const window = 1000

// BenchmarkConfirmed publishes 100 bytes with at most 1,000 confirms
// outstanding, to a durable queue.
func BenchmarkConfirmed(b *testing.B) {
	l := leanDial(b, shared.AMQP)
	q := name("bench")
	l.call(1, &wire.QueueDeclare{Queue: q, Durable: true})
	l.call(1, &wire.ConfirmSelect{})
	body := make([]byte, 100)
	props := &wire.Properties{Flags: wire.HasDeliveryMode, DeliveryMode: 2}
	publish := &wire.BasicPublish{RoutingKey: q}
	sent, known := uint64(0), uint64(0)
	var d wire.Decoder
	var ack wire.BasicAck
	b.ReportAllocs()
	b.ResetTimer()
	for known < uint64(b.N) {
		for sent < uint64(b.N) && sent-known < window {
			l.out = amqptest.AppendPublish(l.out, 1, publish, props, body, 131072)
			sent++
		}
		l.flush()
		for first := true; first || l.frames.Ready(); first = false {
			fr, err := l.frames.Next()
			if err == nil {
				err = d.Decode(&ack, fr.Payload)
			}
			if err != nil {
				b.Fatal(err)
			}
			known = ack.DeliveryTag // one queue: in order
		}
	}
}

// BenchmarkConsume takes 100-byte messages from a durable queue that holds
// them, with prefetch 1,000, and acks each by itself.
func BenchmarkConsume(b *testing.B) {
	l := leanDial(b, shared.AMQP)
	q := name("bench")
	l.call(1, &wire.QueueDeclare{Queue: q, Durable: true})
	props := &wire.Properties{Flags: wire.HasDeliveryMode, DeliveryMode: 2}
	body := make([]byte, 100)
	for i := range b.N {
		l.out = amqptest.AppendPublish(l.out, 1, &wire.BasicPublish{RoutingKey: q}, props, body, 131072)
		if i%100 == 99 {
			l.flush()
		}
	}

	l.call(1, &wire.BasicQos{PrefetchCount: window})
	wait.For(b, "the backlog", func() bool {
		m := l.call(1, &wire.QueueDeclare{Queue: q, Passive: true})
		return m.(*wire.QueueDeclareOk).MessageCount == uint32(b.N)
	})

	var d wire.Decoder
	var deliver wire.BasicDeliver
	var ack wire.BasicAck
	b.ReportAllocs()
	b.ResetTimer()
	l.call(1, &wire.BasicConsume{Queue: q})
	for n := 0; n < b.N; {
		if !l.frames.Ready() {
			l.flush()
		}
		fr, err := l.frames.Next()
		if err == nil && fr.Type != wire.FrameMethod {
			continue
		}
		if err == nil {
			err = d.Decode(&deliver, fr.Payload)
		}
		if err != nil {
			b.Fatal(err)
		}
		ack.DeliveryTag = deliver.DeliveryTag
		l.out = wire.AppendMethod(l.out, 1, &ack)
		n++
	}
	l.flush()
}

var rabbitMQPrefix = flag.String("rabbitmq", "", "conda environment from which benchmarks start RabbitMQ for comparison")

// brokers returns the names and addresses of the brokers that a benchmark compares.
func brokers(b *testing.B) [][2]string {
	list := [][2]string{{"trivium", shared.AMQP}}
	if *rabbitMQPrefix != "" {
		list = append(list, [2]string{"rabbitmq", harness.StartRabbitMQ(b, *rabbitMQPrefix).AMQP})
	}
	return list
}

func (l *lean) declare(kind string) string {
	q := name("bench")
	l.call(1, &wire.QueueDeclare{Queue: q, Durable: true, Arguments: wire.Table{{Name: "x-queue-type", Value: kind}}})
	return q
}

// commitBatches publishes n persistent messages of 100 bytes in transactions of size
// batch, and waits for each commit-ok.
func (l *lean) commitBatches(q string, n, batch int) {
	props, body := &wire.Properties{Flags: wire.HasDeliveryMode, DeliveryMode: 2}, make([]byte, 100)
	publish := &wire.BasicPublish{RoutingKey: q}
	l.call(1, &wire.TxSelect{})
	for ; n > 0; n -= batch {
		for range min(n, batch) {
			l.out = amqptest.AppendPublish(l.out, 1, publish, props, body, 131072)
		}
		if m := l.call(1, &wire.TxCommit{}); m.ID() != wire.IDTxCommitOk {
			l.b.Fatalf("got %+v, want tx.commit-ok", m)
		}
	}
}

// BenchmarkTransactions commits batches of 100 messages on one connection, and on eight
// connections to one queue.
func BenchmarkTransactions(b *testing.B) {
	list := brokers(b)
	for _, kind := range []string{"classic", "quorum"} {
		for _, publishers := range []int{1, 8} {
			for _, broker := range list {
				b.Run(fmt.Sprintf("%s/publishers=%d/%s", kind, publishers, broker[0]), func(b *testing.B) {
					var clients []*lean
					for range publishers {
						clients = append(clients, leanDial(b, broker[1]))
					}
					q := clients[0].declare(kind)
					b.ResetTimer()
					var publishing sync.WaitGroup
					for _, l := range clients {
						publishing.Go(func() { l.commitBatches(q, b.N/publishers, 100) })
					}
					publishing.Wait()
					b.StopTimer()
					b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msg/s")
					clients[0].call(1, &wire.QueueDelete{Queue: q})
				})
			}
		}
	}
}

// BenchmarkStreamReplay reads a stream of 100-byte messages from its first offset, with
// prefetch 1,000 and one ack per 100 messages.
func BenchmarkStreamReplay(b *testing.B) {
	for _, broker := range brokers(b) {
		b.Run(broker[0], func(b *testing.B) {
			filler, l := leanDial(b, broker[1]), leanDial(b, broker[1])
			q := filler.declare("stream")
			filler.commitBatches(q, b.N, window)
			l.call(1, &wire.BasicQos{PrefetchCount: window})
			b.ResetTimer()
			l.call(1, &wire.BasicConsume{Queue: q, Arguments: wire.Table{{Name: "x-stream-offset", Value: "first"}}})
			for n := 0; n < b.N; {
				fr, err := l.frames.Next()
				if err != nil {
					b.Fatal(err)
				}
				if fr.Type != wire.FrameBody {
					continue
				}
				n++
				if n%100 == 0 {
					l.out = wire.AppendMethod(l.out, 1, &wire.BasicAck{DeliveryTag: uint64(n), Multiple: true})
					l.flush()
				}
			}

			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msg/s")
			filler.call(1, &wire.QueueDelete{Queue: q})
		})
	}
}
