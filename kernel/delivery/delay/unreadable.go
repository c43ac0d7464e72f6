package delay

import (
	"bytes"
	"encoding/binary"
	"iter"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
)

// A level holds the messages of all exchanges of a tenant, so the delayer waits only briefly for messages that it
// cannot read. It then skips their range of offsets and adds the range to delayer.passed. From then on the range is
// read like a separate level, once a second.
//
// A level is not trimmed beyond such a range, so its start offset no longer shows its progress. As long as that lasts,
// a key in the data group's KV store holds the progress and the ranges. A leader that finds an older value, or none,
// moves some messages again, as after any failover.

// readPatience is how long a level waits for an unreadable message, which keeps the order if another replica or a
// second read restores it.
const readPatience = 3 * time.Second

// all yields the levels and their unreadable ranges.
func (d *delayer) all() iter.Seq[*level] {
	return func(yield func(*level) bool) {
		for _, r := range d.passed {
			if !yield(r) {
				return
			}
		}
		for i := range d.levels {
			if !yield(&d.levels[i]) {
				return
			}
		}
	}
}

// bounds returns the start and end offsets of a level. For an unreadable range, the end is limited to that of the
// range.
func (l *level) bounds() (start, end int64) {
	start, end = l.part.Bounds()
	return start, min(end, l.end)
}

// unreadable handles the error of a read at l.next. The messages are read again later in any case.
func (d *delayer) unreadable(l *level, now int64, err error) {
	if code := kernel.CodeOf(err); code != kernel.CodeUnavailable && code != kernel.CodeDropped {
		d.s.cfg.Logger.Warn().Err(err).Str("vhost", d.t.Name()).Msg("failed to read delayed messages; retrying")
	}
	if l.failingSince == 0 {
		l.failingSince = now
	}

	retry := now + maxSleep.Milliseconds()
	last, known := log.UnreadableEnd(err, l.next)
	if !known || last+1 >= l.end || now-l.failingSince < readPatience.Milliseconds() {
		l.leave = retry
		return
	}

	d.passed = append(d.passed, &level{part: l.part, index: l.index, next: l.next, end: last + 1, leave: retry})
	l.next = last + 1
}

// firstNeeded returns the offset of the first message of a level that has not been moved.
func (d *delayer) firstNeeded(l *level) int64 {
	first := l.next
	for _, r := range d.passed {
		if r.index == l.index {
			first = min(first, r.next)
		}
	}
	return first
}

// key returns the key of a level. See docs/internals/formats/delayed.md.
func (d *delayer) key(l *level) []byte {
	return append(append([]byte("d/"), d.topic.ID[:]...), byte(l.index))
}

// storePassed stores the progress of a level that has or had unreadable ranges, and deletes it once the level has
// been trimmed past them. start is the level's first offset.
func (d *delayer) storePassed(l *level, start int64) error {
	needed := d.firstNeeded(l)
	if needed == l.next && l.stored == nil {
		return nil
	}

	var value []byte
	if start < l.next {
		value = binary.AppendUvarint(value, uint64(l.next))
	}
	for _, r := range d.passed {
		if r.index == l.index {
			value = binary.AppendUvarint(binary.AppendUvarint(value, uint64(r.next)), uint64(r.end))
		}
	}
	if bytes.Equal(value, l.stored) {
		return nil
	}

	err := d.leader.Put(d.ctx, []kernel.KV{{Key: d.key(l), Value: value}})
	if err == nil {
		l.stored = value
	}
	return err
}

// loadPassed reads what storePassed has stored.
func (d *delayer) loadPassed() (err error) {
	d.passed = nil
	for i := range d.levels {
		l := &d.levels[i]
		if l.stored, err = d.leader.Store().Get(d.key(l)); err != nil {
			return err
		}
		if l.stored == nil {
			continue
		}

		r := codec.Reader{B: l.stored}
		l.next = int64(r.Uint())
		for len(r.B) > 0 && r.Err() == nil {
			d.passed = append(d.passed, &level{part: l.part, index: l.index, next: int64(r.Uint()), end: int64(r.Uint())})
		}
	}
	return nil
}
