package tier

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/segment"
)

const (
	// Remote segments are rewritten only when they are mostly dead, so a segment that is small or
	// half dead waits mergeDelay for a merge before it is uploaded.
	smallSegment = 16 << 20
	mergeDelay   = 10 * time.Minute
	// maxSeparated is the most runs of compacted topics that are copied out of one segment.
	maxSeparated = 64
	// verifiedFor is how long an object counts as intact without another download.
	verifiedFor = 2 * time.Second
	// corruptDelay is the pause before a corrupt segment without a good copy is tried again.
	corruptDelay = 10 * time.Minute
	// examineTime is the pause per local segment before one that is not due is examined again. It
	// keeps the cost of a step independent of their number.
	examineTime = 10 * time.Millisecond
)

// candidates calls due for the live local segments that are remote or not, oldest first, until it has
// accepted enough for one step.
func (m *Manager) candidates(l *log.Log, remote bool, due func(log.SegmentStat, []segment.Run) bool) (list []log.SegmentMeta) {
	local := slices.DeleteFunc(l.Segments(), func(st log.SegmentStat) bool { return !isLocal(st) || st.Runs == 0 || st.Remote != remote })
	for _, st := range local {
		if len(list) == transfers {
			break
		}
		if m.isWaiting(st.ID) || m.isDamaged(st.ID) {
			continue
		}

		runs, err := l.LiveRuns(st.ID)
		if err == nil && due(st, runs) {
			list = append(list, st.SegmentMeta)
		} else {
			m.postpone(st.ID, time.Duration(len(local))*examineTime)
		}
	}
	return list
}

func (m *Manager) isWaiting(id uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.waiting[id]
	return ok
}

func (m *Manager) postpone(id uint64, d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.waiting[id] = m.replica.Now().Add(d)
}

// forgetOld drops the times that have passed.
func (m *Manager) forgetOld() {
	now := m.replica.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.waiting, func(_ uint64, until time.Time) bool { return !now.Before(until) })
	maps.DeleteFunc(m.verified, func(_ uint64, at time.Time) bool { return now.Sub(at) >= verifiedFor })
}

// expired reports whether the local retention of all runs has ended.
func (m *Manager) expired(l *log.Log, runs []segment.Run) bool {
	now := m.replica.Now()
	return !slices.ContainsFunc(runs, func(r segment.Run) bool {
		policy := m.replica.Policy(r.Partition)
		if policy.Compacted {
			return true
		}
		if policy.Age >= 0 && now.Sub(time.UnixMilli(r.LastAppended)) >= policy.Age {
			return false
		}
		p := l.Partition(r.Partition)
		return p != nil && (policy.Bytes < 0 || p.BytesFrom(r.End) < policy.Bytes)
	})
}

// uploadDue uploads some of the segments that are not remote.
func (m *Manager) uploadDue(ctx context.Context, l *log.Log, term uint64) (progress bool) {
	low := m.replica.LowOnSpace()
	list := m.candidates(l, false, func(st log.SegmentStat, runs []segment.Run) bool {
		var compacted, others []segment.Run
		var compactedBytes, newest int64
		for _, r := range runs {
			if m.replica.Policy(r.Partition).Compacted {
				compacted = append(compacted, r)
				compactedBytes += r.Bytes
			} else {
				others = append(others, r)
				newest = max(newest, r.LastAppended)
			}
		}
		if 2*compactedBytes >= st.LiveBytes {
			return false // compaction moves those runs out soon
		}

		mergeable := st.RawSize < smallSegment || 2*st.LiveBytes < st.RawSize
		if mergeable && !low && m.replica.Now().Sub(time.UnixMilli(newest)) < mergeDelay && !m.expired(l, others) {
			return false
		}
		if len(compacted) > maxSeparated {
			return low
		}

		for _, r := range compacted {
			if !m.replica.Separate(ctx, term, r) {
				return low
			}
		}
		return true
	})

	return m.each(list, transfers, "failed to upload a segment; its local copies stay", func(meta log.SegmentMeta) error {
		r, err := m.upload(ctx, l, meta)
		if errors.Is(err, log.ErrCorrupt) && m.replica.FetchFromPeer(ctx, meta.ID) != nil {
			m.postpone(meta.ID, corruptDelay)
		}
		if err != nil {
			return err
		}
		return m.replica.AddRemote(ctx, term, r)
	})
}

// upload checks the local copy of a segment, stores it and reads it back.
func (m *Manager) upload(ctx context.Context, l *log.Log, meta log.SegmentMeta) (r log.RemoteSegment, err error) {
	if err := m.bucket.claimLocation(ctx); err != nil {
		return r, err
	}

	file, release, err := l.Send(meta.ID)
	if err != nil {
		return r, err
	}

	defer release()
	sum, _, err := objectstore.Sum(io.NewSectionReader(file, 0, meta.Size))
	if err != nil {
		return r, fmt.Errorf("read %s: %w", log.SegmentName(meta.ID), err)
	}
	if err := l.Check(meta.ID); err != nil { // after Sum, so that it vouches for those bytes
		return r, err
	}

	put, cancel := transferContext(ctx, meta.Size)
	defer cancel()

	if err := m.bucket.cfg.Store.Put(put, m.Key(meta), file, meta.Size, sum); err != nil {
		return r, err
	}
	m.bucket.Metrics.UploadedBytes.Add(uint64(meta.Size))
	r = log.RemoteSegment{SegmentMeta: meta, SHA256: sum}
	return r, m.verify(ctx, r)
}

// verify reads the object of a segment and compares it with its checksum.
func (m *Manager) verify(ctx context.Context, r log.RemoteSegment) error {
	if err := m.bucket.verify(ctx, m.Key(r.SegmentMeta), r); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.verified[r.ID] = m.replica.Now()
	return nil
}

// evictDue deletes some of the local copies that are no longer needed.
func (m *Manager) evictDue(ctx context.Context, l *log.Log) (progress bool) {
	low := m.replica.LowOnSpace()
	list := m.candidates(l, true, func(_ log.SegmentStat, runs []segment.Run) bool { return low || m.expired(l, runs) })
	return m.each(list, transfers, "failed to evict a segment; its local copy stays", func(meta log.SegmentMeta) error {
		if l.PinnedLocal(meta.ID) {
			m.postpone(meta.ID, stepEvery)
			return log.ErrInUse
		}

		r, ok := l.RemoteSegment(meta.ID)
		if !ok {
			return fs.ErrNotExist
		}

		m.mu.Lock()
		_, intact := m.verified[meta.ID]
		m.mu.Unlock()

		if !intact { // this is the last chance to repair the object from this copy
			if err := m.verify(ctx, r); isDamage(err) {
				m.suspect(meta, err)
				return log.ErrInUse
			} else if err != nil {
				return err
			}
		}
		return m.evict(ctx, l, meta)
	})
}

// evict deletes the local copy of a segment whose object is intact.
func (m *Manager) evict(ctx context.Context, l *log.Log, meta log.SegmentMeta) error {
	if err := l.SaveSummary(meta, objectReader{ctx, m.bucket, m.Key(meta)}); err != nil {
		return err
	}
	m.replica.Lock()
	remove, err := l.Evict(meta) // a log that was replaced has no segments
	m.replica.Unlock()
	if err != nil {
		return err
	}
	m.bucket.Metrics.Evicted.Add(1)
	return remove()
}
