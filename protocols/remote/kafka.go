package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

const (
	// metadataInterval is how often a source looks for new partitions. It also notices a lost
	// broker then, because the client repeats its fetches in silence.
	metadataInterval = 10 * time.Second
	// produceTimeout limits the client's own retries of a batch.
	produceTimeout = 30 * time.Second
)

// kafkaConn is a client of one topic in another Kafka cluster. It implements shovel.Identified.
type kafkaConn struct {
	client          *kgo.Client
	topic           string
	cluster, tenant string
}

func dialKafka(spec *shovel.Spec, u *url.URL, topic string, options ...kgo.Opt) (*kafkaConn, error) {
	secure, err := tlsConfig(u)
	if err != nil {
		return nil, err
	}

	options = append(options, kgo.SeedBrokers(seedBrokers(u)...), kgo.ClientID(clientName(spec, "")), kgo.MetadataMinAge(time.Second))
	if secure != nil {
		secure.ServerName = givenServerName(u) // if it is empty, the client verifies each broker under its own name
		options = append(options, kgo.DialTLSConfig(secure))
	}
	c := &kafkaConn{topic: topic, tenant: kernel.DefaultTenant}
	if u.User != nil {
		user := u.User.Username()
		password, _ := u.User.Password()
		if tenant, _, ok := strings.Cut(user, ":"); ok { // as Trivium reads a user name
			c.tenant = tenant
		}

		switch mechanism := cmp.Or(strings.ToLower(u.Query().Get("mechanism")), "plain"); mechanism {
		case "plain":
			options = append(options, kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()))
		case "scram-sha-256":
			options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()))
		case "scram-sha-512":
			options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()))
		default:
			return nil, errors.New("mechanism must be plain, scram-sha-256 or scram-sha-512")
		}
	}
	c.client, err = kgo.NewClient(options...)
	return c, err
}

// seedBrokers returns the addresses in a URI, whose host may be a list like bootstrap.servers.
func seedBrokers(u *url.URL) (addresses []string) {
	for host := range strings.SplitSeq(u.Host, ",") {
		addresses = append(addresses, hostPort(&url.URL{Scheme: u.Scheme, Host: host}, "9092", "9093"))
	}
	return addresses
}

// partitions returns the number of the topic's partitions.
func (c *kafkaConn) partitions(ctx context.Context) (int32, error) {
	metadata, err := kadm.NewClient(c.client).Metadata(ctx, c.topic)
	if err != nil {
		return 0, err
	}
	c.cluster = metadata.Cluster
	topic := metadata.Topics[c.topic]
	if topic.Err != nil {
		return 0, fmt.Errorf("topic '%s': %w", c.topic, topic.Err)
	}
	return int32(len(topic.Partitions)), nil
}

// Broker implements shovel.Identified.
func (c *kafkaConn) Broker() (cluster, tenant string) { return c.cluster, c.tenant }

// Close closes the client.
func (c *kafkaConn) Close() { c.client.Close() }

// kafkaSource reads the committed records of all partitions, without a consumer group. It
// implements shovel.Log.
type kafkaSource struct {
	*kafkaConn
	assigned  int32 // number of partitions
	refreshed time.Time

	mu   sync.Mutex
	next map[int32]int64
}

func openKafkaSource(ctx context.Context, spec *shovel.Spec, u *url.URL, position map[int32]int64) (shovel.Source, error) {
	conn, err := dialKafka(spec, u, spec.Source.Topic,
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxBytes(4*shovel.MaxBatchBytes),
		kgo.KeepControlRecords(), // so that the position reaches the end of a partition
	)
	if err != nil {
		return nil, err
	}

	s := &kafkaSource{kafkaConn: conn, next: map[int32]int64{}}
	maps.Copy(s.next, position)
	if err := s.assign(ctx); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// assign starts to read the partitions that are new.
func (s *kafkaSource) assign(ctx context.Context) error {
	n, err := s.partitions(ctx)
	if err != nil {
		return err
	}

	offsets, position := map[int32]kgo.Offset{}, s.Position()
	for ; s.assigned < n; s.assigned++ {
		offsets[s.assigned] = kgo.NewOffset().AtStart()
		if next, ok := position[s.assigned]; ok {
			offsets[s.assigned] = kgo.NewOffset().At(next)
		}
	}

	if len(offsets) > 0 {
		s.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{s.topic: offsets})
	}
	s.refreshed = time.Now()
	return nil
}

// Receive implements shovel.Source.
func (s *kafkaSource) Receive(ctx context.Context) ([]*shovel.Message, error) {
	for ctx.Err() == nil {
		if time.Since(s.refreshed) >= metadataInterval {
			if err := s.assign(ctx); err != nil {
				return nil, cmp.Or(ctx.Err(), err)
			}
		}

		poll, cancel := context.WithDeadline(ctx, s.refreshed.Add(metadataInterval))
		fetches := s.client.PollRecords(poll, shovel.MaxBatch)
		cancel()

		for _, failure := range fetches.Errors() {
			if failure.Topic != "" || errors.Is(failure.Err, kgo.ErrClientClosed) { // the others are the end of the poll
				return nil, fmt.Errorf("partition %d: %w", failure.Partition, failure.Err)
			}
		}

		var batch []*shovel.Message
		for r := range fetches.RecordsAll() {
			batch = append(batch, s.message(r))
		}
		if len(batch) > 0 {
			return batch, s.countMissed(ctx, batch)
		}
	}
	return nil, ctx.Err()
}

// countMissed sets Missed in the first message of each partition. The client skips deleted records in
// silence, and only the start of the log tells them from those that were compacted or aborted.
func (s *kafkaSource) countMissed(ctx context.Context, batch []*shovel.Message) error {
	var afterGap []*shovel.Message
	position, seen := s.Position(), map[int32]bool{}
	for _, m := range batch {
		if next, ok := position[m.Partition]; ok && !seen[m.Partition] && m.Offset > next {
			afterGap = append(afterGap, m)
		}
		seen[m.Partition] = true
	}
	if len(afterGap) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), metadataInterval) // the end of ctx must not lose the batch
	defer cancel()

	starts, err := kadm.NewClient(s.client).ListStartOffsets(ctx, s.topic)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return fmt.Errorf("list the start offsets: %w", err)
	}

	for _, m := range afterGap {
		m.Missed = max(min(starts[s.topic][m.Partition].Offset, m.Offset)-position[m.Partition], 0)
	}
	return nil
}

func (s *kafkaSource) message(r *kgo.Record) *shovel.Message {
	m := &shovel.Message{Topic: s.topic, Partition: r.Partition, Partitions: s.assigned, Offset: r.Offset, Omit: r.Attrs.IsControl()}
	m.Codec = kernel.Codec(r.Attrs.CompressionType())
	record := kernel.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp.UnixMilli()}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, kernel.Header{Key: h.Key, Value: h.Value})
	}
	m.View, m.Invalid = shovel.NewView(&record, false)
	return m
}

// Settle implements shovel.Source.
func (s *kafkaSource) Settle(_ context.Context, batch []*shovel.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range batch {
		s.next[m.Partition] = m.Offset + 1
	}
	return nil
}

// Position implements shovel.Log.
func (s *kafkaSource) Position() map[int32]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.next)
}

// Lag implements shovel.Source.
func (s *kafkaSource) Lag(ctx context.Context) (lag int64, _ error) {
	admin := kadm.NewClient(s.client)
	starts, err := admin.ListStartOffsets(ctx, s.topic)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return 0, err
	}

	ends, err := admin.ListCommittedOffsets(ctx, s.topic)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return 0, err
	}

	position := s.Position()
	for partition, end := range ends[s.topic] {
		lag += max(end.Offset-max(position[partition], starts[s.topic][partition].Offset), 0)
	}
	return lag, nil
}

// kafkaTarget produces to a topic with an idempotent producer and acks=all.
type kafkaTarget struct {
	*kafkaConn
	create    bool
	count     int32 // of partitions; 0 until the topic exists
	refreshed time.Time
}

func openKafkaTarget(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Target, error) {
	probe, err := dialKafka(spec, u, spec.Target.Topic)
	if err != nil {
		return nil, err
	}
	defer probe.Close()

	if _, err := probe.partitions(ctx); err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, err
	}
	conn, err := dialKafka(spec, u, spec.Target.Topic,
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond), kgo.ProducerBatchMaxBytes(probe.maxBatchBytes(ctx)))
	if err != nil {
		return nil, err
	}
	conn.cluster = probe.cluster
	return &kafkaTarget{kafkaConn: conn, create: !spec.Target.Predeclared}, nil
}

// maxBatchBytes returns the topic's max.message.bytes, or Kafka's default if that cannot be read.
func (c *kafkaConn) maxBatchBytes(ctx context.Context) int32 {
	topics, _ := kadm.NewClient(c.client).DescribeTopicConfigs(ctx, c.topic)
	for _, topic := range topics {
		for _, config := range topic.Configs {
			if n, err := strconv.Atoi(config.MaybeValue()); err == nil && config.Key == "max.message.bytes" {
				return int32(min(max(n, 1<<10), 64<<20))
			}
		}
	}
	return 1 << 20
}

// refresh reads the number of partitions. It creates a missing topic like the source.
func (t *kafkaTarget) refresh(ctx context.Context, first *shovel.Message) (err error) {
	t.count, err = t.partitions(ctx)
	if errors.Is(err, kerr.UnknownTopicOrPartition) && t.create {
		t.count = max(first.Partitions, 1)
		err = t.createTopic(ctx, first.Template)
	}
	if err == nil && t.count == 0 {
		err = fmt.Errorf("topic '%s' has no partitions", t.topic)
	}
	if err == nil {
		t.refreshed = time.Now()
	}
	return err
}

// Send implements shovel.Target.
func (t *kafkaTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	ctx, cancel := context.WithTimeout(ctx, produceTimeout)
	defer cancel()

	if time.Since(t.refreshed) >= metadataInterval {
		if err := t.refresh(ctx, batch[0]); err != nil {
			return err
		}
	}

	type outcome struct {
		message *shovel.Message
		err     error
	}

	outcomes := make(chan outcome, len(batch))
	for _, m := range batch {
		v := m.View
		r := &kgo.Record{Topic: t.topic, Partition: m.PartitionIn(t.count), Key: v.Key, Value: v.Value, Timestamp: time.UnixMilli(v.Timestamp)}
		it := v.Headers()
		for name, value, ok := it.Next(); ok; name, value, ok = it.Next() {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(name), Value: value})
		}
		t.client.Produce(ctx, r, func(_ *kgo.Record, err error) { outcomes <- outcome{m, err} })
	}

	for range batch {
		select {
		case o := <-outcomes:
			o.message.Err = o.err
			// An error of the broker fails the records that share a batch.
			if len(batch) == 1 && (errors.Is(o.err, kerr.MessageTooLarge) || errors.Is(o.err, kerr.InvalidRecord)) {
				o.message.Err = shovel.Refusal(o.err)
			}
		case <-ctx.Done():
			return fmt.Errorf("no answer to a produce request: %w", ctx.Err())
		}
	}
	return nil
}
