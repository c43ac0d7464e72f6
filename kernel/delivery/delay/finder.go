package delay

import (
	"cmp"
	"context"
	"hash/maphash"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/delay/envelope"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Finder counts the messages that are scheduled for a queue, from any node.
type Finder struct {
	View   *metacache.View
	Groups *datagroup.Client
}

// maxCounted bounds the memory of one Count, which remembers each message.
const maxCounted = 1 << 20

var countSeed = maphash.MakeSeed()

// Count returns how many messages in a delay topic wait for a queue. due is the number of further ones whose time has come,
// which the queue may have already. Nothing indexes those messages by queue, so Count reads the topic, until waiting exceeds
// most. It returns CodePrecondition if it finds more than maxCounted.
//
// A waiting message moves from level to level, and is stored in the next one before its old copy is deleted. A pass over
// the levels therefore misses a message only if that has left its level unread. It is then found by a further pass, over
// what has been appended since.
func (f Finder) Count(
	ctx context.Context,
	topic *routing.Topic,
	queue kernel.ShareGroupAddress,
	most int64,
) (waiting, due int64, _ error) {
	state := f.View.State()
	seen := map[uint64]struct{}{}
	count := func(e *envelope.Envelope, level int, offset int64) {
		origin := cmp.Or(e.Origin, envelope.Origin{Due: e.Due, Level: int64(level), Offset: offset})
		hash := maphash.Comparable(countSeed, origin)
		if _, isCopy := seen[hash]; isCopy {
			return
		}

		seen[hash] = struct{}{}
		if e.Due > kernel.Millis() {
			waiting++
		} else {
			due++
		}
	}

	var next []int64 // by level
	for unread := int64(1); unread > 0; {
		starts, ends, err := f.levelBounds(ctx, topic)
		if err != nil {
			return 0, 0, err
		}
		if next == nil {
			next = starts
		}

		unread = 0
		for level, end := range ends {
			scan := datagroup.Scan{
				Location:  topic.Location,
				Partition: datagroup.Partition{Topic: topic.ID, Index: int32(level)},
				Revision:  topic.Created,
				Next:      next[level],
				End:       end,
				Uncached:  true,
			}
			unread += max(end-next[level], 0)
			next[level] = end

			err := f.Groups.Scan(ctx, &scan, func(v *kernel.View) bool {
				unread--
				if e, ok := envelope.Read(v); ok && e.WaitsFor(state, queue) {
					count(&e, level, v.Offset)
				}
				return waiting <= most && len(seen) <= maxCounted
			})
			if err != nil || waiting > most {
				return waiting, due, err
			}
			if len(seen) > maxCounted {
				return 0, 0, kernel.Errorf(kernel.CodePrecondition, "queue", queue.Topic,
					"more than %d messages are scheduled for queue '%s', which is too many to count", maxCounted, queue.Topic)
			}
		}
	}
	return waiting, due, nil
}

// levelBounds returns the start and the end of each level of a delay topic. No end is older than any start.
func (f Finder) levelBounds(ctx context.Context, topic *routing.Topic) (starts, ends []int64, _ error) {
	var queries []datagroup.LogQuery
	for _, point := range []datagroup.LogPoint{datagroup.LogStart, datagroup.LogEnd} {
		for level := range topic.Partitions {
			queries = append(queries, datagroup.LogQuery{Location: topic.Location, Topic: topic.ID, Index: level, Point: point})
		}
	}

	var offsets []int64
	for _, answer := range f.Groups.Offsets(ctx, topic.Created, queries) {
		if answer.Err != nil {
			return nil, nil, answer.Err
		}
		offsets = append(offsets, answer.Offset)
	}
	return offsets[:topic.Partitions], offsets[topic.Partitions:], nil
}
