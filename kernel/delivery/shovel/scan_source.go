package shovel

import (
	"cmp"
	"context"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// scanSource is the source of a move. It reads the log of a queue, up to where
// the log ended at the start, and withdraws the messages that were moved. It is no consumer, so it
// leaves no trace on the messages that the filter or the target does not take. It passes over
// those that a consumer holds.
type scanSource struct {
	groups   *datagroup.Client
	queue    datagroup.ShareGroup
	locks    *queueLocks
	key      queueKey
	topic    *kernel.Topic
	revision uint64
	match    func(*kernel.View) bool
	expired  func(*kernel.View) bool
	end      map[int32]int64
	read     map[int32]int64 // the next offset to examine

	mu      sync.Mutex
	settled map[int32]int64 // where a restart resumes
}

// start sets the range to scan. next and end are nil for a new move.
func (s *scanSource) start(ctx context.Context, next, end map[int32]int64) error {
	partitions, err := s.queue.Progress(ctx)
	if err != nil {
		return err
	}

	s.read, s.end = map[int32]int64{}, map[int32]int64{}
	for _, p := range partitions {
		s.read[p.Partition] = max(p.Floor, next[p.Partition])
		s.end[p.Partition] = p.End
		if end != nil {
			s.end[p.Partition] = end[p.Partition]
		}
	}
	s.settled = maps.Clone(s.read)
	return nil
}

// Receive implements Source.
func (s *scanSource) Receive(ctx context.Context) ([]*Message, error) {
	for partition := range s.topic.Partitions {
		for s.read[partition] < s.end[partition] {
			batch, err := s.scan(ctx, partition)
			if err != nil || len(batch) > 0 {
				return batch, err
			}
			s.advance(partition, s.read[partition])
		}
	}
	return nil, io.EOF
}

// scan examines the next records of a partition, and returns those that match and are available.
func (s *scanSource) scan(ctx context.Context, partition int32) ([]*Message, error) {
	var batch []*Message
	var examined, size int
	from, end := s.read[partition], s.end[partition]
	part := datagroup.Partition{Topic: s.topic.ID, Index: partition}
	next, err := s.groups.Browse(ctx, s.topic.LocationOf(partition), part, s.revision, kernel.Position{Kind: kernel.AtOffset, Value: from}, func(v *kernel.View) bool {
		if v.Offset >= end || examined == MaxBatch || size >= MaxBatchBytes {
			return false
		}
		examined++
		if s.match(v) {
			size += v.Size
			batch = append(batch, &Message{View: v.Clone(), Topic: s.topic.Name, Partition: partition, Partitions: s.topic.Partitions, Offset: v.Offset})
		}
		return true
	})
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}

	if err := s.omitTaken(ctx, batch); err != nil {
		return nil, err
	}
	if next <= from { // the rest has no records
		next = end
	}
	s.read[partition] = next
	return slices.DeleteFunc(batch, func(m *Message) bool { return m.Omit }), nil
}

// claim implements sharedSource. A move may have waited a long time for room, and another move may
// have found the same messages.
func (s *scanSource) claim(ctx context.Context, batch []*Message) (func(), error) {
	release, err := s.locks.lock(ctx, s.key)
	if err != nil {
		return nil, err
	}
	if err := s.omitTaken(ctx, batch); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// omitTaken sets Omit in the messages that are settled, that a consumer holds, or that have expired
// and wait to reach the head of the queue. A batch is from one partition.
func (s *scanSource) omitTaken(ctx context.Context, batch []*Message) error {
	if len(batch) == 0 {
		return nil
	}
	available, err := s.queue.Available(ctx, batch[0].Partition, offsetsOf(batch))
	if err != nil {
		return err
	}
	for i, m := range batch {
		m.Omit = m.Omit || !available[i] || s.expired(cmp.Or(m.received, m.View))
	}
	return nil
}

func offsetsOf(batch []*Message) []int64 {
	offsets := make([]int64, len(batch))
	for i, m := range batch {
		offsets[i] = m.Offset
	}
	return offsets
}

// Settle implements Source. Refused and omitted messages stay in the queue.
func (s *scanSource) Settle(ctx context.Context, batch []*Message) error {
	stored := slices.DeleteFunc(slices.Clone(batch), func(m *Message) bool { return m.Err != nil || m.Omit })
	if err := s.queue.Withdraw(ctx, batch[0].Partition, offsetsOf(stored)); err != nil {
		return err
	}
	last := batch[len(batch)-1]
	s.advance(last.Partition, last.Offset+1)
	return nil
}

func (s *scanSource) advance(partition int32, to int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settled[partition] = to
}

// Position implements Log.
func (s *scanSource) Position() map[int32]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.settled)
}

// Lag implements Source. It counts the offsets that are left to examine.
func (s *scanSource) Lag(context.Context) (lag int64, _ error) {
	for partition, offset := range s.Position() {
		lag += max(s.end[partition]-offset, 0)
	}
	return lag, nil
}

// Close implements Source.
func (s *scanSource) Close() {}
