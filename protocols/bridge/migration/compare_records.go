package migration

import (
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// startWait is how long a comparison waits for a partition to delete the records that Kafka has deleted. startPoll
	// is how often it checks.
	startWait = 10 * time.Second
	startPoll = 50 * time.Millisecond
)

// unobstructed returns the topics that are being copied and have no obstacle so far.
func (v *survey) unobstructed() []*comparedTopic {
	return slices.DeleteFunc(v.copying(), func(t *comparedTopic) bool { return len(t.Obstacles) > 0 })
}

// compareStarts adds an obstacle for each partition that starts at another offset than its source. A running
// copy would follow a later start within seconds, so the partition is asked to do that now.
func (v *survey) compareStarts(ctx context.Context) {
	type partition struct {
		topic *comparedTopic
		index int
	}

	var behind []partition
	for _, t := range v.unobstructed() {
		for index, from := range t.source.Partitions {
			switch start := t.positions[index].Start; {
			case start > from.Start: // start was read before from.Start, so the copy has not caused this
				t.objectf("partition %d starts at offset %d in Kafka, and at %d here; delete the topic here and copy it again",
					index, from.Start, start)
			case start < from.Start:
				behind = append(behind, partition{t, index})
			}
		}
	}

	if v.Blocked == "" {
		ctx, cancel := context.WithTimeout(ctx, startWait)
		defer cancel()
		forEach(behind, func(p partition) { v.followStart(ctx, p.topic, p.index) })
	}
	for _, p := range behind {
		if want, got := p.topic.source.Partitions[p.index].Start, p.topic.positions[p.index].Start; got < want {
			p.topic.objectf(
				"partition %d starts at offset %d in Kafka, and at %d here; if a queue holds the records between, empty it",
				p.index, want, got)
		}
	}
}

// followStart asks a partition to move its start offset to that of its source. It repeats the request, and updates
// t.positions, until the partition has done so or ctx ends.
func (v *survey) followStart(ctx context.Context, t *comparedTopic, index int) {
	id, start := datagroup.Partition{Topic: t.topic.ID, Index: int32(index)}, t.source.Partitions[index].Start
	for pause := time.Duration(0); t.positions[index].Start < start && wakeup.Sleep(ctx, pause); pause = startPoll {
		if at, err := v.s.write(ctx, id, &datagrouppb.CopyRequest{Start: start}); err == nil {
			t.positions[index] = at
		}
	}
}

// compareKeys adds an obstacle for each compacted partition that has a key which Kafka has deleted. That
// happens if Kafka removes a tombstone before the copy has read it, and no offset shows it. compareKeys
// reports whether there was a partition to read.
func (v *survey) compareKeys(ctx context.Context) (hasRead bool) {
	v.readSettings(ctx)
	for _, t := range v.unobstructed() {
		if !t.mayBeCompacted() {
			continue
		}

		hasRead = true
		for index := range t.source.Partitions {
			switch stale, err := v.staleKeys(ctx, t, index); {
			case err != nil:
				t.objectf("failed to compare the keys of partition %d: %v", index, err)
			case len(stale) > 0:
				t.objectf(
					"partition %d has %d keys that Kafka has deleted, the first at offset %d; "+
						"delete the topic here and copy it again",
					index, len(stale), slices.Min(slices.Collect(maps.Values(stale))))
			}
		}
	}
	return hasRead
}

// staleKeys finds the keys of a partition that Kafka has deleted and the copy still has. A key is stale if its latest
// record here is not a tombstone and is missing in Kafka. The result maps the hash of each such key to the offset of
// that record. The memory used grows with the number of keys whose records only Kafka has compacted.
func (v *survey) staleKeys(ctx context.Context, t *comparedTopic, index int) (map[uint64]int64, error) {
	at := t.positions[index]
	source := offsetReader{
		kafka: v.kafka,
		read:  Read{Topic: t.source, Partition: int32(index), Offset: at.Start, Epoch: -1},
		end:   at.Copied,
	}
	scan := &datagroup.Scan{
		Location:  t.topic.LocationOf(int32(index)),
		Partition: datagroup.Partition{Topic: t.topic.ID, Index: int32(index)},
		Revision:  v.s.cfg.View.Revision(),
		Next:      at.Start,
		End:       at.Copied,
		Uncached:  true,
	}

	var failure error
	stale, seed := map[uint64]int64{}, maphash.MakeSeed()
	err := v.s.cfg.Groups.Scan(ctx, scan, func(r *kernel.View) bool {
		var inKafka bool
		inKafka, failure = source.has(ctx, r.Offset)

		key := maphash.Bytes(seed, r.Key)
		delete(stale, key)
		if !inKafka && r.Key != nil && !r.IsTombstone() {
			stale[key] = r.Offset
		}
		return failure == nil
	})
	return stale, errors.Join(err, failure)
}

// mayBeCompacted reports whether a topic is compacted in Kafka now, or was when its settings were last copied.
func (t *comparedTopic) mayBeCompacted() bool {
	return t.topic.Config.Compacts() || kernel.TopicConfig(t.source.Settings).Compacts()
}

// offsetReader reads the offsets of the committed records of a partition in Kafka, below end.
type offsetReader struct {
	kafka   Kafka
	read    Read
	end     int64
	offsets []int64 // that were read and not asked for yet
}

// has reports whether Kafka has a record at an offset. It must be called with ascending offsets.
func (r *offsetReader) has(ctx context.Context, offset int64) (bool, error) {
	for {
		i, found := slices.BinarySearch(r.offsets, offset)
		r.offsets = r.offsets[i:]
		if len(r.offsets) > 0 || r.read.Offset >= r.end {
			return found, nil
		}
		if err := r.readMore(ctx); err != nil {
			return false, err
		}
	}
}

// readMore fetches until it gets further batches. It may need several fetches, because Kafka sends empty responses to a
// client that it throttles.
func (r *offsetReader) readMore(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	c := chunk{to: r.read.Offset}
	for c.to == r.read.Offset {
		read := r.read
		r.kafka.Fetch(ctx, []*Read{&read}, fetchWait)

		var invalid error
		c, invalid = committed(&read)
		if err := errors.Join(read.Err, invalid, ctx.Err()); err != nil {
			return err
		}
	}

	r.read.Offset = c.to
	var records record.Iter
	for rest := c.batches; len(rest) > 0; {
		batch, after, err := record.Split(rest)
		if err != nil {
			return err
		}
		_ = records.Reset(batch, nil) // Err reports a failure
		for records.Next() {
			r.offsets = append(r.offsets, records.View().Offset)
		}
		if err := records.Err(); err != nil {
			return err
		}
		rest = after
	}
	return nil
}
