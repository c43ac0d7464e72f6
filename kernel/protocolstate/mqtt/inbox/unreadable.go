package inbox

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/log"
)

// The indexer serves all sessions of a tenant, and does not know which of them want a record that it cannot read. It
// therefore waits only briefly, and then skips the range of offsets, which is called "passed". When the records can be
// read again, they are appended to the log once more, because lists and cursors only move forward.
//
// The invariants are:
//
//   - A range is stored before the indexer passes it, and its records are neither trimmed nor compacted away
//     while it is stored.
//   - No indexer reads a stored range. It shrinks only once the watermark is beyond it, so none ever will.
//   - A record leaves its range in the log entry that appends it again.

// readPatience is how long the indexer waits for an unreadable record, which keeps the order if another replica
// or a second read restores it.
const readPatience = 3 * time.Second

var errUnreadable = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "some messages of MQTT sessions cannot be read"}

// loadPassed reads the stored ranges.
func (set *inboxSet) loadPassed() error {
	var passed []kernel.OffsetRange
	err := set.store.Iterate(set.keys.allPassed(), func(key, value []byte) error {
		d := decoder{rest: value}
		passed = append(passed, kernel.OffsetRange{First: d.int(), Last: int64(binary.BigEndian.Uint64(key[len(key)-8:]))})
		return d.err
	})

	set.mu.Lock()
	defer set.mu.Unlock()
	set.passed = passed
	return err
}

// passedWrite returns the write that stores a range, or deletes it if it is empty.
func (set *inboxSet) passedWrite(r kernel.OffsetRange) kernel.KV {
	write := kernel.KV{Key: set.keys.passed(r.Last)}
	if r.First <= r.Last {
		write.Value = appendInts(nil, r.First)
	}
	return write
}

// skipPassed moves the cursor past a range that an earlier indexer has passed, if it has reached one, and reports
// whether it did. v is the result of the last read, and may be nil.
func (ix *indexer) skipPassed(cursor store.Cursor, v *kernel.View) bool {
	at := cursor.Offset()
	if v != nil {
		at = v.Offset
	}

	ix.earlier = slices.DeleteFunc(ix.earlier, func(r kernel.OffsetRange) bool { return r.Last < at })
	if len(ix.earlier) == 0 || at < ix.earlier[0].First {
		return false
	}
	cursor.SeekTo(ix.earlier[0].Last + 1)
	return true
}

// passUnreadable moves the cursor past the records that have caused a read error, or returns an error if the
// indexer must read them again.
func (ix *indexer) passUnreadable(cursor store.Cursor, cause error) error {
	offset := cursor.Offset()
	if undecodable := log.AsDecodeError(cause); undecodable != nil {
		next := max(undecodable.Last, offset) + 1
		ix.discard(kernel.DiscardCorrupt, next-offset, "")
		cursor.SeekTo(next)
		return nil
	}

	if ix.failingSince.IsZero() {
		ix.failingSince = time.Now()
	}
	last, known := log.UnreadableEnd(cause, offset)
	if !known || time.Since(ix.failingSince) < readPatience {
		return cause
	}
	if len(ix.earlier) > 0 {
		last = min(last, ix.earlier[0].First-1)
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()
	if err := ix.writable(); err != nil {
		return err
	}

	r := kernel.OffsetRange{First: offset, Last: last}
	at, _ := slices.BinarySearchFunc(ix.passed, r, compareRanges)
	ix.passed = slices.Insert(ix.passed, at, r)
	if err := ix.commit([]kernel.KV{ix.passedWrite(r)}, nil); err != nil {
		return err
	}
	cursor.SeekTo(last + 1)
	return nil
}

func compareRanges(a, b kernel.OffsetRange) int { return cmp.Compare(a.First, b.First) }

// withPassed merges the passed ranges into ranges. The result is ascending and has no overlaps.
func (set *inboxSet) withPassed(ranges []kernel.OffsetRange) (joined []kernel.OffsetRange) {
	set.mu.Lock()
	ranges = append(ranges, set.passed...)
	set.mu.Unlock()

	slices.SortFunc(ranges, compareRanges)
	for _, r := range ranges {
		if n := len(joined); n > 0 && r.First <= joined[n-1].Last {
			joined[n-1].Last = max(joined[n-1].Last, r.Last)
		} else {
			joined = append(joined, r)
		}
	}
	return joined
}

// returnToPassed tries to read the passed ranges again, and appends the records that can be read now to the log.
func (set *inboxSet) returnToPassed() {
	set.mu.Lock()
	ranges := slices.Clone(set.passed)
	set.mu.Unlock()

	for _, r := range ranges {
		for r.First <= r.Last && r.Last < set.watermark.Load() && set.ctx.Err() == nil {
			next := set.appendAgain(r)
			if next <= r.First {
				break
			}
			r.First = next
			set.shrinkPassed(r)
		}
	}
}

// shrinkPassed replaces the range with the same last offset in memory.
func (set *inboxSet) shrinkPassed(r kernel.OffsetRange) {
	set.mu.Lock()
	defer set.mu.Unlock()

	at := slices.IndexFunc(set.passed, func(other kernel.OffsetRange) bool { return other.Last == r.Last })
	set.passed[at] = r
	if r.First > r.Last {
		set.passed = slices.Delete(set.passed, at, at+1)
	}
}

// appendResults is the kernel.Completion of up to roundRecords appends.
type appendResults chan error

func (r appendResults) Completed(_ uint64, res kernel.Result) { r <- res.Err }
func (r appendResults) Flush()                                {}

// appendAgain appends the first records of a stored range, as far as they can be read, and returns the offset at
// which the range then begins. If an append fails, it ends the inbox set and returns -1.
func (set *inboxSet) appendAgain(r kernel.OffsetRange) (first int64) {
	cursor, target := set.partition.Cursor(r.First), set.store.Targets(set.partition.ID())
	done, sent := make(appendResults, roundRecords), 0
	for size := 0; sent < roundRecords && size < roundBytes && r.First <= r.Last; sent++ {
		v, err := cursor.Next()
		rest, targets, record := kernel.OffsetRange{First: r.Last + 1, Last: r.Last}, (*store.TargetSet)(nil), kernel.Record{}
		undecodable := log.AsDecodeError(err)
		switch {
		case undecodable != nil:
			rest.First = min(max(undecodable.Last, r.First), r.Last) + 1
			cursor.SeekTo(rest.First)
			err = nil
		case err != nil && cursor.Offset() > r.Last:
			err = nil
		case v != nil && v.Offset <= r.Last:
			rest.First, targets, record = v.Offset+1, target, v.Record()
			size += v.Size
		}

		if err != nil || set.store.AppendWithKV(targets, &record,
			[]kernel.KV{set.passedWrite(rest)}, kernel.IdempotencyKey{}, done, 0) != nil {
			break
		}
		if undecodable != nil {
			set.discard(kernel.DiscardCorrupt, rest.First-r.First, "")
		}
		r = rest
	}

	first = r.First
	for range sent {
		if err := <-done; err != nil {
			set.fail(err)
			first = -1
		}
	}
	return first
}

// CheckSplit implements leader.Inboxes. It refuses a split while records are unreadable, because the new data group
// would not read the passed ranges again.
func (ib *Inboxes) CheckSplit(topic kernel.TopicID) error {
	if slices.ContainsFunc(ib.allSets(), func(set *inboxSet) bool { return set.topic == topic && set.blocked.Load() }) {
		return errUnreadable
	}
	return ib.leader.Store().Iterate(keysOf(topic).allPassed(), func(_, _ []byte) error { return errUnreadable })
}
