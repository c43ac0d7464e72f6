package shovel

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// replaySource is the source of a Replay. It reads the partitions one after the other, and returns the copies to
// publish. Records that were deleted before it came to them are reported in Message.Missed.
type replaySource struct {
	groups *datagroup.Client
	view   *metacache.View
	replay *Replay
	filter *predicate.Predicate // nil selects all records

	mu   sync.Mutex
	read map[int32]int64 // the next offset to examine; only Receive changes it
	out  []*Message      // those that Receive has returned, and that are not settled, oldest first
}

// newReplaySource returns a source that resumes at next, which is the stored Log.Position.
func (s *Service) newReplaySource(replay *Replay, filter *predicate.Predicate, next map[int32]int64) *replaySource {
	source := &replaySource{groups: s.cfg.Groups, view: s.cfg.View, replay: replay, filter: filter, read: map[int32]int64{}}
	for _, r := range replay.Ranges {
		source.read[r.Partition] = max(r.Start, next[r.Partition])
	}
	return source
}

// Receive implements Source.
func (s *replaySource) Receive(ctx context.Context) ([]*Message, error) {
	for _, r := range s.replay.Ranges {
		for s.read[r.Partition] < r.End {
			batch, next, err := s.scan(ctx, r, s.read[r.Partition])
			if err != nil {
				return nil, preferContextError(ctx, err)
			}

			s.mu.Lock()
			s.read[r.Partition] = next
			s.out = append(s.out, batch...)
			s.mu.Unlock()
			if len(batch) > 0 {
				return batch, nil
			}
		}
	}
	return nil, ErrEnd
}

// scan examines some records of a range, beginning at from. It returns their messages, and the offset to continue at.
func (s *replaySource) scan(ctx context.Context, r ReplayRange, from int64) (batch []*Message, next int64, err error) {
	state := s.view.State()
	topic, exists := state.TopicByID(s.replay.Topic)
	if !exists {
		return []*Message{{Partition: r.Partition, Offset: from, Omit: true, Missed: r.End - from}}, r.End, nil
	}

	scan := datagroup.Scan{
		Location:  topic.LocationOf(r.Partition),
		Partition: datagroup.Partition{Topic: topic.ID, Index: r.Partition},
		Revision:  state.Revision(),
		Next:      from,
		End:       r.End,
		Uncached:  true,
	}
	var examined []int64
	var size int
	err = s.groups.Scan(ctx, &scan, func(v *kernel.View) bool {
		if len(examined) == MaxBatch || size >= MaxBatchBytes {
			return false
		}
		examined = append(examined, v.Offset)
		if s.filter == nil || s.filter.Match(v) {
			size += v.Size
			batch = append(batch, replayedMessage(v, topic, r.Partition))
		}
		return true
	})
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, 0, err
	}

	if batch, err = s.selectByState(ctx, topic, batch); err != nil {
		return nil, 0, err
	}

	next = min(scan.Next, r.End)
	if next <= from { // the rest has no records
		next = r.End
	}
	missed, err := s.countMissed(ctx, topic, r, from, next, examined)
	if missed > 0 {
		// It goes first, so that the position passes the hole only once that is counted.
		batch = slices.Insert(batch, 0, &Message{Topic: topic.Name, Partition: r.Partition, Offset: from, Omit: true, Missed: missed})
	}
	return batch, next, err
}

func replayedMessage(v *kernel.View, topic *kernel.Topic, partition int32) *Message {
	m := &Message{
		Topic:      topic.Name,
		Partition:  partition,
		Partitions: topic.Partitions,
		Offset:     v.Offset,
		Codec:      record.Codec(v.Attributes & record.AttrCodecMask),
	}
	m.View, m.Invalid = replayedCopy(v, kernel.Millis())
	return m
}

// selectByState applies Replay.UnsettledIn and Replay.SettledIn to messages of one partition.
func (s *replaySource) selectByState(ctx context.Context, topic *kernel.Topic, batch []*Message) ([]*Message, error) {
	name := cmp.Or(s.replay.UnsettledIn, s.replay.SettledIn)
	if name == nil || len(batch) == 0 {
		return batch, nil
	}

	group := s.groups.ShareGroup(topic, *name, 0, s.view.Revision())
	states, err := group.States(ctx, batch[0].Partition, offsetsOf(batch))
	if err != nil {
		return nil, err
	}
	for i, state := range states {
		isSettled := state == string(sharegroup.RecordSettled)
		batch[i].Omit = isSettled != (s.replay.SettledIn != nil)
	}
	return slices.DeleteFunc(batch, func(m *Message) bool { return m.Omit }), nil
}

// countMissed returns how many offsets in [from, next) retention has removed since the replay began. examined has the
// offsets of the records that were there. Compaction and transactions leave holes too, but not before the complete history.
func (s *replaySource) countMissed(
	ctx context.Context,
	topic *kernel.Topic,
	r ReplayRange,
	from, next int64,
	examined []int64,
) (int64, error) {
	if int64(len(examined)) == next-from {
		return 0, nil
	}

	bounds, err := resolveOffsets(ctx, s.groups, s.view.Revision(),
		completeStartQuery(topic, r.Partition), logQuery(topic, r.Partition, datagroup.LogEnd))
	if err != nil {
		return 0, err
	}
	if end := bounds[1]; end < next {
		return 0, fmt.Errorf("partition %d can be read only up to offset %d, and the replay ends at %d", r.Partition, end, r.End)
	}

	low, high := max(from, r.Complete), min(next, bounds[0])
	if high <= low {
		return 0, nil
	}
	first, _ := slices.BinarySearch(examined, low)
	last, _ := slices.BinarySearch(examined, high)
	return high - low - int64(last-first), nil
}

// Settle implements Source.
func (s *replaySource) Settle(_ context.Context, batch []*Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.out = slices.Delete(s.out, 0, len(batch))
	return nil
}

// Position implements Log.
func (s *replaySource) Position() map[int32]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	position := maps.Clone(s.read)
	for _, m := range s.out {
		position[m.Partition] = min(position[m.Partition], m.Offset)
	}
	return position
}

// Lag implements Source. It counts the offsets that are left to examine.
func (s *replaySource) Lag(context.Context) (lag int64, _ error) {
	position := s.Position()
	for _, r := range s.replay.Ranges {
		lag += r.End - max(position[r.Partition], r.Start)
	}
	return lag, nil
}

// Close implements Source.
func (s *replaySource) Close() {}
