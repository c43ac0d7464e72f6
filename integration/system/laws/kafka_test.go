package laws

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	// fetchWait is how long a fetch waits for records.
	fetchWait = 500 * time.Millisecond
	// groupTimeout is the time for which a member that has crashed keeps its partitions. It is the shortest that Kafka allows.
	groupTimeout   = 6 * time.Second
	groupHeartbeat = 300 * time.Millisecond
	// transactionTimeout is the time for which the transaction of a producer that has crashed holds up its readers.
	transactionTimeout = 10 * time.Second
)

const latestKafka = "latest"

// kafkaVersions limits a client to the requests of its profile's release. Members of groups do not use it, because share
// groups and KIP-848 need the latest.
func (p profile) kafkaVersions() kgo.Opt {
	if p.kafkaRelease == latestKafka {
		return kgo.MaxVersions(kversion.Stable())
	}
	return kgo.MaxVersions(kversion.FromString(p.kafkaRelease))
}

// dialKafka returns a client that ends with its sockets.
func dialKafka(s *sockets, l login, options ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(options,
		kgo.WithContext(s.ctx),
		kgo.Dialer(func(_ context.Context, _, address string) (net.Conn, error) { return s.dial(address) }),
		kgo.SeedBrokers(l.at.Kafka),
		kgo.SASL(saslplain.Auth{User: l.user, Pass: password(l.user)}.AsMechanism()),
		kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RetryBackoffFn(func(tries int) time.Duration { return time.Duration(min(tries, 20)) * 10 * time.Millisecond }),
		kgo.FetchMaxWait(fetchWait),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableClientMetrics(),
	)...)
	if err == nil {
		context.AfterFunc(s.ctx, client.Close)
	}
	return client, err
}

// A kafkaPublisher is a producer that reports a refusal instead of retrying for long.
type kafkaPublisher struct{ *kgo.Client }

func openKafkaPublisher(s *sockets, l login) (kafkaPublisher, error) {
	options := []kgo.Opt{kgo.RecordRetries(1), kgo.ProducerLinger(0), s.profile.kafkaVersions()}
	switch l.mode {
	case plainly:
		options = append(options, kgo.DisableIdempotentWrite())
	case committed:
		options = append(options, kgo.TransactionalID(harness.Name("producer")), kgo.TransactionTimeout(transactionTimeout))
	}

	client, err := dialKafka(s, l, options...)
	return kafkaPublisher{client}, err
}

func (p kafkaPublisher) publish(ctx context.Context, messages []*message) error {
	manner := messages[0].manner
	if manner != committed && manner != aborted {
		return p.produce(ctx, messages)
	}

	if err := p.BeginTransaction(); err != nil {
		return err
	}
	err := p.produce(ctx, messages)
	commits := err == nil && manner == committed
	endErr := p.EndTransaction(ctx, kgo.TransactionEndTry(commits))

	for _, m := range messages {
		switch {
		case !commits && m.answer != refused:
			m.outcome = outcome{withdrawn, m.err}
		case commits && endErr != nil:
			m.outcome = outcome{unknown, endErr}
		}
	}
	return errors.Join(err, endErr)
}

// produce sends records and waits for their answers. It returns the first error.
func (p kafkaPublisher) produce(ctx context.Context, messages []*message) (first error) {
	var answers []chan error
	for _, m := range messages {
		answer := make(chan error, 1)
		answers = append(answers, answer)
		record := &kgo.Record{Topic: m.to.key, Key: []byte(m.id), Value: []byte(m.body()), Headers: m.properties().toKafka()}
		p.Produce(ctx, record, func(_ *kgo.Record, err error) { answer <- err })
	}

	for i, m := range messages {
		var err error
		select {
		case err = <-answers[i]:
		case <-ctx.Done(): // an idempotent producer does not give up by itself
			err = ctx.Err()
		}

		// A full queue answers with a storage error, so that producers try again.
		m.outcome = failure(unknown, err)
		if code, ok := errors.AsType[*kerr.Error](err); ok && (!code.Retriable || code == kerr.KafkaStorageError) {
			m.answer = refused
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// joinShareGroup starts a share consumer. It fetches again once it has settled all its records, because the library
// would otherwise accept them.
func joinShareGroup(s *subscription, l login, c consumption) error {
	var failures atomic.Int64
	group, topic := shareGroup(c.from)
	client, err := dialKafka(s.sockets, l,
		kgo.ShareGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.ShareMaxRecords(int32(c.prefetch)),
		kgo.ShareMaxRecordsStrict(),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				failures.Add(1)
			}
		}),
	)

	if err != nil {
		return err
	}

	statuses := map[disposition]kgo.AckStatus{accept: kgo.AckAccept, reject: kgo.AckReject, requeue: kgo.AckRelease}
	poll(s, client, 0, func(ctx context.Context, record *kgo.Record, d disposition) (certainty, error) {
		before := failures.Load()
		record.Ack(statuses[d])
		if err := client.FlushAcks(ctx); err != nil || failures.Load() > before {
			return unsure, err
		}
		return confirmed, nil
	})
	return nil
}

// joinConsumerGroup starts a member of a consumer group. It commits the offset of each record that it accepts.
func joinConsumerGroup(ctx context.Context, s *subscription, l login, c consumption) error {
	options := []kgo.Opt{
		kgo.ConsumerGroup(c.from),
		kgo.ConsumeTopics(c.log),
		kgo.DisableAutoCommit(),
		kgo.SessionTimeout(groupTimeout),
		kgo.RebalanceTimeout(groupTimeout),
		kgo.HeartbeatInterval(groupHeartbeat),
		kgo.MetadataMaxAge(time.Second), // to find new partitions
	}

	if c.isServerSide {
		if err := shortenGroupTimeouts(ctx, l, c.from); err != nil {
			return err
		}
		options = append(options, kgo.ServerSideBalancer())
	}

	client, err := dialKafka(s.sockets, l, options...)
	if err != nil {
		return err
	}

	// A commit fails during a rebalance. The next owner of the partition then gets the record again.
	poll(s, client, 1, func(ctx context.Context, record *kgo.Record, _ disposition) (certainty, error) {
		if client.CommitRecords(ctx, record) != nil {
			return unsure, nil
		}
		return durable, nil
	})
	return nil
}

// shortenGroupTimeouts sets the timeouts of a group, which the broker chooses in the protocol of KIP-848.
func shortenGroupTimeouts(ctx context.Context, l login, group string) error {
	s := newSockets(ctx)
	defer s.drop()
	client, err := dialKafka(s, l)
	if err != nil {
		return err
	}

	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "consumer.session.timeout.ms", Value: new(fmt.Sprint(groupTimeout.Milliseconds()))},
			{Name: "consumer.heartbeat.interval.ms", Value: new(fmt.Sprint(groupHeartbeat.Milliseconds()))},
		},
	}}

	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

// poll passes a client's records to a subscription, up to limit at a time if that is not 0. It polls again when all are settled.
func poll(
	s *subscription,
	client *kgo.Client,
	limit int,
	settle func(context.Context, *kgo.Record, disposition) (certainty, error),
) {
	ctx, stop := context.WithCancel(s.sockets.ctx)
	s.leave = func(departure) error {
		stop()
		client.Close()
		return nil
	}

	go func() {
		defer close(s.parcels)
		for ctx.Err() == nil {
			fetches := client.PollRecords(ctx, limit)
			records := fetches.Records()

			// The library recovers from the other errors by itself.
			if code, ok := errors.AsType[*kerr.Error](fetches.Err()); ok && !code.Retriable && len(records) == 0 {
				return
			}

			settled := make(chan struct{}, len(records))
			for _, record := range records {
				s.deliver(parcel{contentOfKafka(record), func(d disposition, _ bool) (certainty, error) {
					if d == hold {
						return sentOnly, nil
					}
					defer func() { settled <- struct{}{} }()

					ctx, cancel := context.WithTimeout(ctx, harness.Timeout)
					defer cancel()
					return settle(ctx, record, d)
				}})
			}

			for range records {
				select {
				case <-settled:
				case <-ctx.Done():
				}
			}
		}
	}()
}

// readTopics reads the records of each topic that it has not read before.
func (r *run) readTopics() error {
	for _, d := range r.destinations {
		if d.kind != topicKind {
			continue
		}

		if r.positions[d.name] == nil {
			r.positions[d.name] = map[int32]int64{}
		}
		err := r.fetch(r.addressOf(d.name, 0), d.name, "", r.positions[d.name], func(got content) {
			r.journal.take(d.name, got, accept)
		})
		if err != nil {
			return fmt.Errorf("topic %s: %w", d.name, err)
		}
	}
	return nil
}

// replay reads a queue or topic to its end, and commits the offsets of a consumer group.
func (r *run) replay(node int, topic string) outcome {
	return failure(unknown, r.fetch(r.node(node).Addresses, topic, "replay", map[int32]int64{}, func(content) {}))
}

// fetch reads a topic from the offsets in next to its end, and advances them.
func (r *run) fetch(at harness.Addresses, topic, group string, next map[int32]int64, each func(content)) error {
	ctx, cancel := context.WithTimeout(r.ctx, harness.Timeout)
	defer cancel()
	l := login{at: at, user: admin, protocol: kafka}
	s := newSockets(ctx)
	client, err := dialKafka(s, l, kgo.ConsumeTopics(topic), kgo.KeepControlRecords(), s.profile.kafkaVersions())
	if err != nil {
		return err
	}

	offsets := kadm.NewClient(client)
	ends, err := offsets.ListEndOffsets(ctx, topic)
	if err := errors.Join(err, ends.Error()); err != nil {
		return err
	}

	for {
		// Retention may move the start meanwhile.
		starts, err := offsets.ListStartOffsets(ctx, topic)
		if err != nil {
			return err
		}
		unread := false
		for partition, end := range ends[topic] {
			unread = unread || max(next[partition], starts[topic][partition].Offset) < end.Offset
		}
		if !unread {
			break
		}

		poll, cancel := context.WithTimeout(ctx, fetchWait)
		client.PollFetches(poll).EachRecord(func(record *kgo.Record) {
			if record.Offset >= next[record.Partition] && !record.Attrs.IsControl() {
				each(contentOfKafka(record))
			}
			next[record.Partition] = max(next[record.Partition], record.Offset+1)
		})
		cancel()
	}

	if group == "" {
		return nil
	}
	return offsets.CommitAllOffsets(ctx, group, ends.Offsets())
}
