package kafka

import (
	"hash/maphash"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// A partition that does not know a producer cannot tell whether a batch with a sequence above 0 is in order. The
// partition may have forgotten the producer, or its topic may have been created again: the batch must then be stored.
// Or an earlier batch may have been refused: this one must then not overtake its retry. Only the producer's connection
// can tell the two apart, because it has seen the earlier batch.

const (
	// refusalMemory is how long a refused batch holds back the later ones. The producer may have stored it through
	// another connection meanwhile. A partition remembers a producer for longer than this.
	refusalMemory = 10 * time.Minute
	// maxRefusals is the most refused batches that a connection remembers.
	maxRefusals = 4096
)

// sequenceKey names the sequence of one producer in one partition. The zero value is none.
type sequenceKey struct {
	topic     uint64 // hash of the name or ID in the request; the topic may not exist
	partition int32
	epoch     int16
	producer  int64
	isSet     bool
}

var topicSeed = maphash.MakeSeed()

// unconfirmedBatches holds, for each sequence of a connection, the first batch that is in flight or has been refused.
// The zero value is empty. It is not safe for concurrent use.
type unconfirmedBatches map[sequenceKey]unconfirmedBatch

type unconfirmedBatch struct {
	sequence int32
	arrived  int64 // Unix milliseconds
}

func (b unconfirmedBatch) isStale(now int64) bool {
	return now-b.arrived > refusalMemory.Milliseconds()
}

// sequenceOf returns the key and the first sequence number of a batch that has not been validated. The key is zero if
// the batch has no producer.
func sequenceOf(t *kmsg.ProduceRequestTopic, p *kmsg.ProduceRequestTopicPartition) (sequenceKey, int32) {
	id, epoch, sequence := kernel.Batch(p.Records).Producer()
	if id < 0 {
		return sequenceKey{}, 0
	}
	topic := maphash.String(topicSeed, t.Topic) ^ maphash.Bytes(topicSeed, t.TopicID[:])
	return sequenceKey{topic: topic, partition: p.Partition, epoch: epoch, producer: id, isSet: true}, sequence
}

// arrive records a batch, and reports whether it follows no batch that is in flight or awaits its retry.
func (u *unconfirmedBatches) arrive(key sequenceKey, sequence int32, now int64) (isFirst bool) {
	if first, ok := (*u)[key]; ok && !first.isStale(now) && follows(sequence, first.sequence) {
		return false
	}

	if *u == nil {
		*u = make(unconfirmedBatches)
	}
	(*u)[key] = unconfirmedBatch{sequence: sequence, arrived: now}
	return true
}

// follows reports whether the sequence number a comes after b. Sequence numbers wrap at 2^31.
func follows(a, b int32) bool { return (a-b)<<1 > 0 }

// isFull reports whether more than maxRefusals batches await their retries.
func (u unconfirmedBatches) isFull(inFlight int, now int64) bool {
	if len(u) > inFlight+maxRefusals {
		maps.DeleteFunc(u, func(_ sequenceKey, b unconfirmedBatch) bool { return b.isStale(now) })
	}
	return len(u) > inFlight+maxRefusals
}

// arrive records a batch of a request, whether or not it will be refused. It returns the batch's key, and the rule for a
// partition that does not know its producer.
func (p *producer) arrive(
	version int16,
	t *kmsg.ProduceRequestTopic,
	part *kmsg.ProduceRequestTopicPartition,
) (sequenceKey, kernel.FirstSequence) {
	key, sequence := sequenceOf(t, part)
	if !key.isSet {
		return key, kernel.FirstSequenceDefault
	}

	p.mu.Lock()
	isFirst := p.unconfirmed.arrive(key, sequence, kernel.Millis())
	p.mu.Unlock()

	startsAtZero := version >= 12 && kernel.Batch(part.Records).Transactional() // in each transaction (KIP-890)
	if isFirst && !startsAtZero {
		return key, kernel.FirstSequenceAny
	}
	return key, kernel.FirstSequenceZero
}

// limitRefusals ends a connection that would have to remember too many refused batches. Its client then sends all
// unconfirmed batches again, in order.
func (p *producer) limitRefusals() {
	p.mu.Lock()
	isFull := p.unconfirmed.isFull(len(p.slots)-len(p.free), kernel.Millis())
	p.mu.Unlock()

	if isFull {
		p.broken.Store(true)
		p.conn.finish()
	}
}
