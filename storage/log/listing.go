package log

import "sync/atomic"

// Several tasks examine all segments each second, and a terabyte of data has 16,000 segments. The results are therefore
// cached, and shared between the tasks, until a segment changes.

// derived is a value that is computed from the segments. The zero value is ready to use.
type derived[T any] struct{ last atomic.Pointer[versioned[T]] }

// versioned is a computed value with the value that Log.changes had before the computation.
type versioned[T any] struct {
	version uint64
	value   T
}

// get returns the last result of compute, or calls it if the segments have changed since. The caller
// holds Log.mu.
func (d *derived[T]) get(l *Log, compute func() T) T {
	version := l.changes.Load() // loaded first, because the counters of the segments change without the lock
	known := d.last.Load()
	if known == nil || known.version != version {
		known = &versioned[T]{version, compute()}
		d.last.Store(known)
	}
	return known.value
}

// SegmentStat describes a segment, for metrics and for selecting merges.
type SegmentStat struct {
	SegmentMeta
	RawSize    int64 // Size before compression
	Runs       int   // live runs
	LiveBytes  int64 // size of their batches before compression; a shared batch counts once per run
	LiveStored int64 // size of those batches after compression, including their index
	Missing    bool  // see Log.Missing
	Remote     bool  // the object store has it
	Evicted    bool  // this replica has no copy of its own
}

// listing describes all segments.
type listing struct {
	stats  []SegmentStat
	remote int // number of remote segments in stats
}

// list returns the current listing. The caller holds mu.
func (l *Log) list() listing {
	return l.listing.get(l, func() listing {
		all := listing{stats: make([]SegmentStat, len(l.segments))}
		for i, s := range l.segments {
			all.stats[i] = s.stat()
			if s.remote {
				all.remote++
			}
		}
		return all
	})
}

// Segments lists the segments, oldest content first. The caller must not modify the result.
func (l *Log) Segments() []SegmentStat {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.list().stats
}

// Segment describes one segment; ok is false if the log does not have it.
func (l *Log) Segment(id uint64) (st SegmentStat, ok bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if s := l.byID[id]; s != nil {
		return s.stat(), true
	}
	return st, false
}

// stat describes a segment. The caller holds Log.mu.
func (s *segmentFile) stat() SegmentStat {
	st := SegmentStat{
		SegmentMeta: s.meta,
		RawSize:     s.meta.Size,
		Runs:        int(s.runs.Load()),
		LiveBytes:   s.live.Load(),
		LiveStored:  s.stored.Load(),
		Missing:     s.file() == nil,
		Remote:      s.remote,
		Evicted:     s.evicted.Load(),
	}
	if info := s.info.Load(); info != nil {
		st.RawSize += info.saved
	}
	return st
}
