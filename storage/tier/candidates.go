package tier

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
)

// Whether a local segment is due for an upload or an eviction depends on all its runs, and a segment may
// wait for days. Reading the run tables of thousands of segments in each step would keep the disk busy. The
// Manager therefore reads a table once, and keeps one reason why the segment is not due: its obstacle.
//
// For a search, a segment is in one of these states:
//
//	unexamined  It has no verdict, or one that is out of date. The next step reads its run table.
//	resting     It has a verdict, and is ignored until verdict.next.
//	blocked     That time has passed, but its obstacle still holds. It rests again, without I/O.
//
// These invariants hold:
//
//   - A verdict can only delay a segment. A segment is returned as due only after its run table was read in the same call.
//   - A verdict is out of date once its obstacle has ended, the segment has lost runs, or rereadEvery has passed.
//   - There are at most twice as many verdicts as segments that the search considers, when a step begins.

const (
	// examineTime, multiplied by the number of segments in the search, is the pause before a segment that is not due is
	// considered again. The cost of a step is thus independent of the number of segments.
	examineTime = 10 * time.Millisecond
	// rereadEvery limits how long an obstacle is trusted, because it may stand for only some of the runs.
	rereadEvery = time.Hour
)

// obstacle reports, without I/O, whether the reason why a segment was not due still holds.
type obstacle func() bool

// transient is the obstacle after a failure that may not recur. It never holds, so the segment is examined again.
func transient() bool { return false }

// search is the state of the search for uploads or evictions. Only Step uses it.
type search struct {
	remote bool // the search is for evictions, among uploaded segments; otherwise it is for uploads

	// The verdicts are void once one of these changes.
	log *log.Log
	low bool // Replica.LowOnSpace

	verdicts map[uint64]*verdict // by segment ID
}

// verdict says that a segment is not due.
type verdict struct {
	holds     obstacle
	liveBytes int64 // the segment's LiveBytes when its run table was read
	read      time.Time
	next      time.Time // when the segment is considered again
}

// current reports whether the verdict still stands for a segment.
func (v *verdict) current(st *log.SegmentStat, now time.Time) bool {
	sameRuns := v.liveBytes == st.LiveBytes
	recent := now.Sub(v.read) < rereadEvery
	return sameRuns && recent && v.holds()
}

// considers reports whether a segment is subject to this search.
func (s *search) considers(st log.SegmentStat) bool {
	return isLocal(st) && st.Runs > 0 && st.Remote == s.remote
}

// begin drops the verdicts that are void at the start of a step, and returns how many of the segments it considers.
func (s *search) begin(l *log.Log, segments []log.SegmentStat, low bool) (considered int) {
	if s.log != l || s.low != low {
		*s = search{remote: s.remote, log: l, low: low, verdicts: make(map[uint64]*verdict)}
	}

	for i := range segments {
		if s.considers(segments[i]) {
			considered++
		}
	}
	s.forgetOthers(considered)
	return considered
}

// forgetOthers drops the verdicts on segments that are no longer considered, once there are more than twice as many
// verdicts as considered segments.
func (s *search) forgetOthers(considered int) {
	if len(s.verdicts) <= 2*considered {
		return
	}

	for id := range s.verdicts {
		st, _ := s.log.Segment(id)
		if !s.considers(st) {
			delete(s.verdicts, id)
		}
	}
}

// candidates returns the oldest segments for which examine finds no obstacle, as many as one step handles.
// examine gets the live runs. low is Replica.LowOnSpace.
func (m *Manager) candidates(
	l *log.Log,
	s *search,
	low bool,
	examine func(log.SegmentStat, []segment.Run) obstacle,
) (list []log.SegmentMeta) {
	segments := l.Segments()
	considered := s.begin(l, segments, low)
	if considered == 0 {
		return nil
	}

	now := m.replica.Now()
	next := now.Add(time.Duration(considered) * examineTime)
	for i := 0; i < len(segments) && len(list) < transfers; i++ {
		st := &segments[i]
		if !s.considers(*st) {
			continue
		}

		v := s.verdicts[st.ID]
		resting := v != nil && now.Before(v.next)
		if resting || m.isWaiting(st.ID) || m.isDamaged(st.ID) {
			continue
		}
		if v != nil && v.current(st, now) {
			v.next = next
			continue
		}

		holds := transient
		if runs, err := l.LiveRuns(st.ID); err == nil {
			holds = examine(*st, runs)
		}

		if holds == nil {
			list = append(list, st.SegmentMeta)
		} else {
			s.verdicts[st.ID] = &verdict{holds: holds, liveBytes: st.LiveBytes, read: now, next: next}
		}
	}
	return list
}

// whileCompacted returns an obstacle that holds while the topic of the largest run is compacted.
func (m *Manager) whileCompacted(runs []segment.Run) obstacle {
	partition := slices.MaxFunc(runs, func(a, b segment.Run) int { return cmp.Compare(a.Bytes, b.Bytes) }).Partition
	return func() bool { return m.replica.Policy(partition).Compacted }
}

// localRetention returns an obstacle that holds while the local retention of one of the runs lasts, or nil if
// it has ended for all.
func (m *Manager) localRetention(l *log.Log, runs []segment.Run) obstacle {
	for _, r := range runs {
		kept := retainedRun{m: m, p: l.Partition(r.Partition), lastAppended: r.LastAppended}
		if kept.p == nil {
			continue
		}

		kept.appended = kept.p.Appended()
		if m.replica.Policy(r.Partition).Bytes >= 0 {
			kept.following = kept.p.BytesFrom(r.End)
			kept.measured = true
		}
		if kept.holds() {
			return kept.holds
		}
	}
	return nil
}

// retainedRun holds what is needed to decide, without I/O, whether a run must still keep its local copy.
type retainedRun struct {
	m            *Manager
	p            *log.Partition
	lastAppended int64 // ms

	// Measuring the bytes after the run needs I/O, so it is done once, and only if Policy.Bytes sets a limit.
	measured  bool
	following int64 // bytes after the run, if measured
	appended  int64 // Partition.Appended at that time
}

// holds reports whether the run must stay local: its topic is compacted, or it has reached neither limit of the current
// local retention. A negative value means no limit.
func (r retainedRun) holds() bool {
	policy := r.m.replica.Policy(r.p.ID())
	age := r.m.replica.Now().Sub(time.UnixMilli(r.lastAppended))

	switch {
	case policy.Compacted:
		return true
	case policy.Age >= 0 && age >= policy.Age:
		return false
	case policy.Bytes < 0:
		return true
	case !r.measured: // the limit is new, so the segment must be examined again
		return false
	}

	appendedSince := r.p.Appended() - r.appended
	return r.following+appendedSince < policy.Bytes
}
