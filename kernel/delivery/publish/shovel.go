package publish

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/record"
)

// NewShovelPublisher returns a publisher for a shovel or a topic route, whose waits end when stop is
// closed. With atomic, a publish fails and stores nothing if one of its queues is full, so that
// retries do not fill the others.
func (s *Service) NewShovelPublisher(c *topology.Client, stop <-chan struct{}, done kernel.Completion, atomic bool) *Publisher {
	p := s.newPublisher(c, stop, done)
	p.atomic = atomic
	p.keepsDenied = true
	return p
}

// ErrDenied matches the error of a mandatory publish by a shovel or a topic route that has no destination, because
// its user is denied writing to a queue or exchange on its way. Nothing is stored, so the caller can retry.
var ErrDenied = errors.New("a rule denies writing")

// checkDenied is called for a route without destinations. It returns ErrDenied if the publisher has keepsDenied set and
// a rule denied writing to a queue or exchange on the route.
func (p *Publisher) checkDenied(route *resolvedRoute) error {
	if !p.keepsDenied {
		return nil
	}

	for _, skip := range route.skipped {
		switch skip.Reason {
		case routing.SkipDenied:
			return fmt.Errorf("%w to queue '%s'", ErrDenied, skip.Name)
		case routing.SkipDeniedExchange:
			return fmt.Errorf("%w to exchange '%s'", ErrDenied, skip.Name)
		}
	}
	return nil
}

// ToQueue stores r in one queue or topic and nowhere else, whatever address r has, and without
// deduplication. The user must be allowed to write to it as a topic, or to reach it through the
// default exchange. Errors: CodeAccessRefused, CodeNotFound, and those of ToExchange.
func (p *Publisher) ToQueue(name string, r *kernel.Record, token uint64) error {
	if err := p.s.admit(p.stop); err != nil {
		return err
	}
	if err := p.client.AllowReply(name); err != nil {
		return err
	}

	table := p.tenant.Table()
	topic, ok := table.Topic(kernel.Plain, name)
	if !ok || !topic.Visible() {
		return topology.NoQueue(p.tenant.Name(), name)
	}

	if d := p.client.Checker().WriteLog(name); !d.Allowed {
		var m routing.Match
		table.Route(&m, kernel.ExchangeDefault, &routing.Message{Key: name, Sender: p.client.Sender()})
		if !slices.Contains(m.Topics, topic) {
			return p.client.Enforce(d)
		}
	}

	if p.queue == nil || p.queue.key != name || p.queue.revision != table.Revision() {
		p.queue = p.s.compile(table, routing.Match{Topics: []*routing.Topic{topic}}, name, name)
	}
	var pub publication
	p.begin(&pub, &Options{})
	_, err := p.send(&pub, p.queue, r, p.sink, token)
	return err
}

// PartitionOf returns the one of n partitions that Kafka's default partitioner picks for a key.
func PartitionOf(key []byte, n int32) int32 { return int32(choose(key, int(n))) }

// HasSubscribers reports whether ToTopic may have a target for a topic name. It is also true if
// ToTopic would fail.
func (p *Publisher) HasSubscribers(name string) bool {
	route := p.byName(p.tenant.Table(), name)
	return route.err != nil || route.dynamic || route.matched > 0
}

// compressors holds record.Filters, whose encoders are expensive to create.
var compressors = sync.Pool{New: func() any { return new(record.Filter) }}

// withCollectedFrom returns a copy of a batch whose records have topic as their kernel.HeaderCollectedFrom, or the batch
// itself if topic is empty. It fails if the records would be too large to be decompressed.
func withCollectedFrom(batch []byte, topic string) ([]byte, error) {
	if topic == "" || record.Count(batch) == 0 {
		return batch, nil
	}
	var it record.Iter
	if err := it.Reset(batch, decompressor); err != nil {
		return nil, err
	}

	var b record.Builder
	b.SetAttributes(record.Attributes(batch) & record.AttrBrokerEncoded)
	header := kernel.Header{Key: kernel.HeaderCollectedFrom, Value: []byte(topic)}
	for it.Next() {
		r := it.View().Record()
		r.Headers = append(r.Headers, header)
		b.Append(&r)
		if b.Size() > record.DefaultMaxBytes {
			return nil, kernel.NewError(kernel.CodeTooLarge, "the batch is too large for the queue of a shovel")
		}
	}
	if err := it.Err(); err != nil {
		return nil, err
	}

	compressor := compressors.Get().(*record.Filter)
	defer compressors.Put(compressor)
	compressed, err := compressor.Compress(b.Bytes(), record.Codec(record.Attributes(batch)&record.AttrCodecMask))
	return slices.Clone(compressed), err
}
