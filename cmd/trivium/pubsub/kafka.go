package pubsub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// kafkaTopic returns name if Kafka allows it, and otherwise its escaped form.
func kafkaTopic(name string) string {
	if escaped, ok := kafkaname.FromTopic(name); ok && !kafkaname.Legal(name) {
		return escaped
	}
	return name
}

func dialKafka(ctx context.Context, s *Server, opts ...kgo.Opt) (*kgo.Client, error) {
	opts = append(opts, kgo.SeedBrokers(s.Address), kgo.ClientID(s.clientName()), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), // an export must not have the records of aborted transactions
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return s.dial(ctx, address) }))
	if s.User != "" {
		opts = append(opts, kgo.SASL(plain.Auth{User: s.login(), Pass: s.Password}.AsMechanism()))
	}

	c, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}

	// Later calls would retry an unreachable broker or a wrong password without end.
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	if err := c.Ping(ctx); err != nil {
		c.Close()
		if errors.Is(err, io.EOF) {
			return nil, loginError(err)
		}
		return nil, err
	}
	return c, nil
}

// anyPartition is the partition of a record that had none before.
const anyPartition = -1

// keepingPartitioner leaves a loaded record in its partition, if the topic has that. Kafka's clients do not agree on the
// partition of a key, so hashing the key again could split its records. Other records go where the library would put them.
type keepingPartitioner struct{}

// ForTopic implements kgo.Partitioner.
func (keepingPartitioner) ForTopic(topic string) kgo.TopicPartitioner {
	const stickyBytes = 64 << 10 // the library's default
	return keepingTopicPartitioner{kgo.UniformBytesPartitioner(stickyBytes, true, true, nil).ForTopic(topic).(kgo.TopicBackupPartitioner)}
}

type keepingTopicPartitioner struct{ kgo.TopicBackupPartitioner }

// RequiresConsistency implements kgo.TopicPartitioner. If it is true, the library offers all partitions, in order.
func (p keepingTopicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	return r.Partition >= 0 || p.TopicBackupPartitioner.RequiresConsistency(r)
}

// PartitionByBackup implements kgo.TopicBackupPartitioner.
func (p keepingTopicPartitioner) PartitionByBackup(r *kgo.Record, n int, backup kgo.TopicBackupIter) int {
	if r.Partition >= 0 && int(r.Partition) < n {
		return int(r.Partition)
	}
	return p.TopicBackupPartitioner.PartitionByBackup(r, n, backup)
}

func publishKafka(ctx context.Context, s *Server, to *Target, messages <-chan Outgoing) (int, error) {
	c, err := dialKafka(ctx, s, kgo.AllowAutoTopicCreation(), kgo.RecordDeliveryTimeout(30*time.Second),
		kgo.MaxBufferedBytes(windowBytes), kgo.RecordPartitioner(keepingPartitioner{}))
	if err != nil {
		return 0, err
	}
	defer c.Close()

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	topic := kafkaTopic(to.Name)
	var confirmed atomic.Int64
	go reportStall(ctx, c, &confirmed, to)
	for m, ok := next(ctx, messages); ok; m, ok = next(ctx, messages) {
		c.Produce(ctx, m.forKafka(to, topic), func(_ *kgo.Record, err error) {
			if err != nil {
				fail(err)
				return
			}
			confirmed.Add(1)
		})
	}
	_ = c.Flush(ctx) // fails only if ctx is done
	return int(confirmed.Load()), context.Cause(ctx)
}

// stallTime is how long records may wait without a confirm before Target.Blocked is called.
const stallTime = 2 * time.Second

// reportStall calls Target.Blocked once if records are buffered and none is confirmed for stallTime. It returns at the
// latest when ctx is done. A stall is the only sign of an alarm at the broker, because the client library retries
// refused records without reporting the errors.
func reportStall(ctx context.Context, c *kgo.Client, confirmed *atomic.Int64, to *Target) {
	for to.Blocked != nil {
		waiting, before := c.BufferedProduceRecords(), confirmed.Load()
		select {
		case <-ctx.Done():
			return
		case <-time.After(stallTime):
		}

		if waiting > 0 && confirmed.Load() == before {
			to.Blocked("it has confirmed no record for " + stallTime.String())
			return
		}
	}
}

func subscribeKafka(ctx context.Context, s *Server, from *Source, handle func(*Message) error) error {
	if !from.Until.IsZero() {
		return subscribeKafkaPeriod(ctx, s, from, handle)
	}

	opts, err := kafkaConsumerOptions(ctx, s, from)
	if err != nil {
		return err
	}

	c, err := dialKafka(ctx, s, opts...)
	if err != nil {
		return err
	}
	defer c.Close()

	from.Subscribed()
	err = pollKafka(ctx, c, from, handle)
	if from.Group != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
		defer cancel()
		if failed := c.CommitMarkedOffsets(ctx); failed != nil {
			err = errors.Join(err, fmt.Errorf("commit offsets: %w", failed))
		}
	}
	return err
}

// kafkaConsumerOptions checks that the topic exists and selects the start position.
// Without a group it fixes the offsets now, so that no record produced after
// Source.Subscribed is missed.
func kafkaConsumerOptions(ctx context.Context, s *Server, from *Source) ([]kgo.Opt, error) {
	c, err := dialKafka(ctx, s)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	var offsets kadm.ListedOffsets
	if from.Since.IsZero() {
		offsets, err = kadm.NewClient(c).ListEndOffsets(ctx, kafkaTopic(from.Name))
	} else { // for a partition without a later record, this returns the end offset
		offsets, err = kadm.NewClient(c).ListOffsetsAfterMilli(ctx, max(from.Since.UnixMilli(), 0), kafkaTopic(from.Name))
	}
	if err == nil {
		err = offsets.Error()
	}
	if err != nil {
		return nil, fmt.Errorf("topic %q: %w", from.Name, err)
	}
	if from.Group == "" && !from.FromBeginning {
		return []kgo.Opt{kgo.ConsumePartitions(offsets.KOffsets())}, nil
	}

	start := kgo.NewOffset().AtEnd()
	if from.FromBeginning {
		start = kgo.NewOffset().AtStart()
	}
	opts := []kgo.Opt{kgo.ConsumeTopics(kafkaTopic(from.Name)), kgo.ConsumeResetOffset(start)}
	if from.Group != "" {
		opts = append(opts, kgo.ConsumerGroup(from.Group), kgo.AutoCommitMarks())
	}
	return opts, nil
}

func pollKafka(ctx context.Context, c *kgo.Client, from *Source, handle func(*Message) error) error {
	for n := 0; ; {
		fetches := c.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}

		for r := range fetches.RecordsAll() {
			if err := handle(messageOfKafka(r)); err != nil {
				return err
			}
			c.MarkCommitRecords(r)
			n++
			if from.reached(n) {
				return nil
			}
		}

		if err := fetches.Err(); err != nil {
			return err
		}
	}
}
