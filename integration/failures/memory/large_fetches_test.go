package memory

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// fillFiles puts count messages into the queue "files" of the tenant "/".
func (s *cappedSite) fillFiles(body []byte, count int) {
	ch := s.dial(0, "/")
	harness.Declare(s.t, ch, "files")
	for range count {
		harness.PublishConfirmed(s.t, ch, "", "files", amqp.Publishing{Body: body})
	}
}

// fetchFrame returns a Fetch of "files" with the default limits of Kafka's clients.
func fetchFrame(offset int64, maxWait time.Duration) []byte {
	part := kmsg.NewFetchRequestTopicPartition()
	part.FetchOffset, part.PartitionMaxBytes = offset, mib
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 4, int32(maxWait.Milliseconds()), 1, 50*mib
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "files", Partitions: []kmsg.FetchRequestTopicPartition{part}}}
	return kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
}

// fetchUntil returns a job that repeats a fetch until a response has at least size bytes. It keeps none of them, so that
// thousands can run at once.
func fetchUntil(nc net.Conn, frame []byte, size int) func(context.Context) error {
	return func(ctx context.Context) error {
		for {
			if _, err := nc.Write(frame); err != nil {
				return err
			}
			var length int32
			if err := binary.Read(nc, binary.BigEndian, &length); err != nil {
				return err
			}
			if _, err := io.CopyN(io.Discard, nc, int64(length)); err != nil || int(length) >= size {
				return err
			}
			wakeup.Sleep(ctx, 100*time.Millisecond) // as a client backs off
		}
	}
}

// wantRecords returns a job that polls a client until it has count records with the given body.
func wantRecords(c *kgo.Client, body []byte, count int) func(context.Context) error {
	return func(ctx context.Context) error {
		records, err := harness.Records(ctx, c, count)
		for _, r := range records {
			if !bytes.Equal(r.Value, body) {
				return fmt.Errorf("got %d bytes at offset %d, want the %d that were sent", len(r.Value), r.Offset, len(body))
			}
		}
		return err
	}
}

// The consumers ask any node, so that in a cluster most of them read through a node that does not lead.
func TestCappedNodeSendsALargeMessageToManyKafkaConsumers(t *testing.T) {
	consumers, body := 200, noise(10*mib)
	if isFullRun() {
		consumers = 2000
	}

	onOneNodeAndThree(t, func(t *testing.T, nodes int) {
		fetches, s := newLoad(t), startCapped(t, nodes)
		s.runQuietTenant()
		s.fillFiles(body, 0)
		for i := range consumers {
			fetches.start("consumer", fetchUntil(s.socket(s.at(i).Kafka), fetchFrame(0, time.Second), len(body)))
		}
		fetches.start("franz-go", wantRecords(s.at(0).DialKafka(t, kgo.ConsumeTopics("files")), body, 1))
		quiet := s.quiet.Load()

		s.fillFiles(body, 1)

		fetches.await("consumers with the message")
		s.finish(quiet)
	})
}

// No two consumers want the same batch, so they take turns. Half of them do not wait within a request.
func TestCappedNodeGivesEachKafkaConsumerItsTurn(t *testing.T) {
	const messages = 20
	body := noise(10 * mib)
	onOneNodeAndThree(t, func(t *testing.T, nodes int) {
		fetches, s := newLoad(t), startCapped(t, nodes)
		s.runQuietTenant()
		s.fillFiles(body, messages)
		quiet := s.quiet.Load()

		if isFullRun() { // the node waits 30 s before it disconnects these
			for i := range 4 {
				_, err := s.socket(s.at(0).Kafka).Write(fetchFrame(int64(i), time.Minute))
				harness.Must(t, err)
			}
		}
		for i := range messages {
			frame := fetchFrame(int64(i), time.Duration(i%2)*time.Second)
			fetches.start("consumer", fetchUntil(s.socket(s.at(i).Kafka), frame, len(body)))
		}

		fetches.await("consumers with their message")
		s.finish(quiet)
	})
}

func TestCappedNodeSendsLargeMessagesToManyShareConsumers(t *testing.T) {
	const members = 20
	body := noise(10 * mib)
	onOneNodeAndThree(t, func(t *testing.T, nodes int) {
		polls, s := newLoad(t), startCapped(t, nodes)
		s.fillFiles(body, members)

		var received atomic.Int64
		for range members {
			c := s.at(0).DialKafka(t, kgo.ShareGroup("files"), kgo.ConsumeTopics("files"))
			polls.start("member", func(ctx context.Context) error {
				for ctx.Err() == nil {
					for _, r := range c.PollFetches(ctx).Records() {
						if !bytes.Equal(r.Value, body) || r.DeliveryCount() != 1 {
							return fmt.Errorf("got %d bytes in delivery %d, want %d in the first",
								len(r.Value), r.DeliveryCount(), len(body))
						}
						received.Add(1)
					}
				}
				return nil
			})
		}

		for got := received.Load(); got < members; got = received.Load() {
			wait.Above(wait.Within(t, progressTimeout), "received messages", got, received.Load)
		}
		s.awaitNoAlarm()
	})
}
