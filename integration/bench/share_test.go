package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/harness"
)

// drainWindow is the AMQP prefetch and the ShareFetch record limit.
const drainWindow = 500

// BenchmarkDrainBacklog measures how fast consumers receive and acknowledge a queue's
// backlog of 100-byte messages. The time includes connecting and the last acks. Run it
// with a fixed count, such as -benchtime 1000000x.
func BenchmarkDrainBacklog(b *testing.B) {
	for _, consumers := range []int{1, 4} {
		for _, client := range []struct {
			name  string
			drain func(context.Context, harness.Addresses, string, func(int)) error
		}{{"amqp", drainAMQP}, {"kafka-share", drainShare}} {
			b.Run(fmt.Sprintf("%s/consumers=%d", client.name, consumers), func(b *testing.B) {
				broker := harness.Start(b)
				_, ch := broker.DialAMQP(b)
				harness.Declare(b, ch, "backlog")
				producer := broker.DialKafka(b, kgo.ProducerBatchCompression(kgo.NoCompression()))
				body, failed := make([]byte, 100), kgo.AbortingFirstErrPromise(producer)
				for range b.N {
					producer.Produce(b.Context(), &kgo.Record{Topic: "backlog", Value: body}, failed.Promise())
				}
				harness.Must(b, failed.Err())

				ctx, stop := context.WithCancel(b.Context())
				defer stop()
				var received atomic.Int64
				var wg sync.WaitGroup
				b.ResetTimer()
				for range consumers {
					wg.Go(func() {
						err := client.drain(ctx, broker.Addresses, "backlog", func(n int) {
							if received.Add(int64(n)) >= int64(b.N) {
								stop()
							}
						})
						if err != nil {
							b.Error(err)
							stop()
						}
					})
				}
				wg.Wait()
				b.StopTimer()
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msg/s")
				if q, err := ch.QueueDeclarePassive("backlog", true, false, false, false, nil); err != nil || q.Messages != 0 {
					b.Errorf("queue is %+v, %v after draining; want it empty", q, err)
				}
			})
		}
	}
}

// drainAMQP acknowledges 100 messages at a time, as a client tuned for throughput does.
func drainAMQP(ctx context.Context, at harness.Addresses, queue string, count func(int)) error {
	conn, ch, _, err := at.OpenAMQP()
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := ch.Qos(drainWindow, 0, false); err != nil {
		return err
	}
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	for err == nil {
		select {
		case d, ok := <-deliveries:
			if !ok {
				return errors.New("the channel was closed")
			}
			count(1)
			if d.DeliveryTag%100 == 0 {
				err = d.Ack(true)
			}
		case <-ctx.Done():
			return ch.Ack(0, true)
		}
	}
	return err
}

func drainShare(ctx context.Context, at harness.Addresses, queue string, count func(int)) error {
	// The short wait keeps the last long poll from delaying the final acks.
	cl, err := at.OpenKafka(kgo.ShareGroup(queue), kgo.ConsumeTopics(queue), kgo.ShareMaxRecords(drainWindow), kgo.FetchMaxWait(10*time.Millisecond))
	if err != nil {
		return err
	}
	defer cl.Close()
	for ctx.Err() == nil {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return err
		}
		cl.MarkAcks(kgo.AckAccept)
		count(fetches.NumRecords())
	}
	return nil
}
