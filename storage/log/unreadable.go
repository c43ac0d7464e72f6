package log

import (
	"errors"
	"fmt"
	"path"
)

// A reader never skips records that cannot be read. If their segment is absent, corrupt or in the object store, or the
// disk returns errors, the reader gets a PendingError and reads again later. Meanwhile the log notifies its Repairer.
// Only a merge removes such records, and only if it is told to (loss.go).
//
// The one exception is an intact batch whose records cannot be decoded. Every copy of it is the same, so
// there is nothing to wait for. The reader gets a DecodeError.

// Repairer restores what the readers of a log wait for. Its methods are called concurrently, and must
// neither block nor call the log.
type Repairer interface {
	// Suspect reports that a read of the local copy of a segment has failed.
	Suspect(segment uint64)
	// Prioritize reports that a reader waits.
	Prioritize()
}

type noRepairer struct{}

func (noRepairer) Suspect(uint64) {}
func (noRepairer) Prioritize()    {}

// PendingError reports that records cannot be read now. The reader must not skip them. The error matches ErrMissing
// and, for local data, the cause.
type PendingError struct {
	// Segment is the remote segment that has the records, or 0 for local data.
	Segment uint64
	// Ready is closed when the read of a remote segment should be repeated, within a few seconds. It is
	// nil for local data, whose reader tries again after about a second.
	Ready <-chan struct{}
	// Err is nil while the records are loading. Otherwise it says why the wait may be long.
	Err error
}

func (e *PendingError) Error() string {
	switch {
	case e.Ready == nil:
		return e.Err.Error()
	case e.Err == nil:
		return fmt.Sprintf("segment %s is loading from the object store", SegmentName(e.Segment))
	}
	return fmt.Sprintf("segment %s cannot be read from the object store now: %v", SegmentName(e.Segment), e.Err)
}

func (e *PendingError) Unwrap() []error {
	if e.Ready == nil {
		return []error{ErrMissing, e.Err}
	}
	return []error{ErrMissing}
}

// UnreadableEnd returns the last offset that cannot be read for the same reason as the offset whose read has
// failed with err. known is false if err does not name any offsets, as during an outage of the object store.
func UnreadableEnd(err error, read int64) (last int64, known bool) {
	pending := AsPending(err)
	if pending == nil {
		return read, false
	}
	if corrupt, ok := errors.AsType[*CorruptionError](pending.Err); ok {
		return corrupt.Last, corrupt.Last >= read
	}
	if missing, ok := errors.AsType[*MissingError](pending.Err); ok {
		return missing.Last, missing.Last >= read
	}
	return read, false
}

// AsPending returns the PendingError in err, or nil.
func AsPending(err error) *PendingError {
	pending, _ := errors.AsType[*PendingError](err)
	return pending
}

// DecodeError identifies records that cannot be decoded, although their batch matches its checksum. A reader
// may count them as discarded and continue after Last.
type DecodeError struct {
	First, Last int64
	Err         error
}

func (e *DecodeError) Error() string {
	return fmt.Sprintf("log: decode offsets %d to %d: %v", e.First, e.Last, e.Err)
}

func (e *DecodeError) Unwrap() error { return e.Err }

// AsDecodeError returns the DecodeError in err, or nil.
func AsDecodeError(err error) *DecodeError {
	undecodable, _ := errors.AsType[*DecodeError](err)
	return undecodable
}

// readerError converts the final error of a read for the caller; nil stays nil.
func (l *Log) readerError(err error) error {
	if err == nil || errors.Is(err, ErrDropped) || errors.Is(err, ErrOutOfRange) ||
		AsDecodeError(err) != nil || AsPending(err) != nil {
		return err
	}

	if entry, ok := errors.AsType[*entryError](err); ok {
		l.failedEntry.Store(entry.index)
	}
	l.readFailed.Store(true)
	l.repairer.Prioritize()
	return &PendingError{Err: err}
}

// readError reports the error of a read from s to the Repairer or, for a remote segment, to the Remote.
// It returns the error that the read continues with.
func (l *Log) readError(s *segmentFile, err error) error {
	if pending := AsPending(err); pending != nil {
		return pending
	}
	corrupt, ok := errors.AsType[*CorruptionError](err)
	if !ok {
		return err
	}

	if _, none := l.remote.(noRemote); s.evicted.Load() || (!none && l.hasObject(s)) {
		return l.remote.Damaged(s.meta, corrupt)
	}
	l.repairer.Suspect(s.meta.ID)
	return err
}

// ReportDamage starts the repair of a segment that has failed a Check.
func (l *Log) ReportDamage(id uint64, cause error) {
	if s, missing := l.wanted(id); s != nil && !missing {
		_ = l.readError(s, &CorruptionError{File: l.path(id), Last: -1, Err: cause}) // no reader waits
	}
}

// DamagedSegment returns the segment whose local copy has caused err.
func DamagedSegment(err error) (id uint64, ok bool) {
	corrupt, ok := errors.AsType[*CorruptionError](err)
	if !ok {
		return 0, false
	}
	return SegmentID(path.Base(corrupt.File))
}

// entryError is a failure of the Source. It matches errGone, because the entry may have been flushed and
// deleted since the reader's snapshot.
type entryError struct {
	index uint64
	err   error
}

func (e *entryError) Error() string   { return fmt.Sprintf("log: read entry %d: %v", e.index, e.err) }
func (e *entryError) Unwrap() []error { return []error{errGone, e.err} }

// CheckEntries rereads the log entry whose read from the Source failed most recently, and returns an error if that read
// still fails. gone reports whether an error of the Source means that the Source no longer has the entry, which is not
// a failure.
func (l *Log) CheckEntries(gone func(error) bool) error {
	index := l.failedEntry.Load()
	if index == 0 {
		return nil
	}

	if _, err := l.source.Data(index); err != nil && !gone(err) {
		return &entryError{index, err}
	}
	l.failedEntry.CompareAndSwap(index, 0)
	return nil
}

// gap is a range of offsets that lies in none of a partition's runs, nor in its head.
type gap struct {
	OffsetRange
	before, after *segmentFile // segments of the adjacent runs; nil if there is no such run
}

// gapBefore returns the offsets before s.runs[i], or before the head if i is len(s.runs). ok is false if
// there are none.
func (s *snapshot) gapBefore(i int) (g gap, ok bool) {
	g.First, g.Last = s.start, s.end-1
	if i > 0 {
		g.First = max(g.First, s.runs[i-1].End)
	}
	if i < len(s.runs) {
		g.Last = s.runs[i].Base - 1
	} else if len(s.head) > 0 {
		g.Last = s.head[0].base - 1
	}
	if g.First > g.Last {
		return g, false
	}

	if i > 0 {
		for g.before = range s.runs[i-1].segments() {
			continue // to the last one
		}
	}
	if i < len(s.runs) {
		for g.after = range s.runs[i].segments() {
			break
		}
	}
	return g, true
}

// missingIn returns the IDs of the missing segments that may have records in a gap of a partition. A partition's runs
// are in the same order as their segments, so only the segments between g.before and g.after qualify. The error is
// errGone if a missing segment has been adopted since the snapshot, because that segment may have filled the gap.
func (l *Log) missingIn(partition uint64, s *snapshot, g gap) (ids []uint64, err error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.absent.Load() != s.missing {
		return nil, errGone
	}

	order := l.order.get(l, func() map[*segmentFile]int {
		positions := make(map[*segmentFile]int, len(l.segments))
		for i, segment := range l.segments {
			positions[segment] = i
		}
		return positions
	})
	from, hasFrom := order[g.before]
	to, hasTo := order[g.after]
	for id, missing := range l.missing {
		at := order[missing]
		if (!hasFrom || at > from) && (!hasTo || at < to) && !l.superseded[partition].has(id) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}
