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
)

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

// uploadDue uploads some of the segments that are not remote.
func (m *Manager) uploadDue(ctx context.Context, l *log.Log, term uint64) (progress bool) {
	low := m.replica.LowOnSpace()
	list := m.candidates(l, &m.uploads, low, func(st log.SegmentStat, runs []segment.Run) obstacle {
		return m.prepareUpload(ctx, l, term, st, runs, low)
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

// prepareUpload returns why a segment is not due for an upload, or nil if it is due. Before it returns nil, it tries to
// copy the runs of compacted topics out of the segment, because those topics stay local.
func (m *Manager) prepareUpload(
	ctx context.Context,
	l *log.Log,
	term uint64,
	st log.SegmentStat,
	runs []segment.Run,
	low bool,
) obstacle {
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
	if len(compacted) > 0 && 2*compactedBytes >= st.LiveBytes { // compaction moves those runs out soon
		return m.whileCompacted(compacted)
	}

	mergeable := st.RawSize < smallSegment || 2*st.LiveBytes < st.RawSize
	young := func() bool { return m.replica.Now().Sub(time.UnixMilli(newest)) < mergeDelay }
	if mergeable && !low && young() {
		if retained := m.localRetention(l, others); retained != nil {
			return func() bool { return young() && retained() }
		}
	}

	switch {
	case len(compacted) > maxSeparated && low:
		return nil
	case len(compacted) > maxSeparated:
		return m.whileCompacted(compacted)
	}
	separated := !slices.ContainsFunc(compacted, func(r segment.Run) bool { return !m.replica.Separate(ctx, term, r) })
	if !separated && !low {
		return transient
	}
	return nil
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
	if err := l.Check(meta.ID); err != nil { // check after Sum, so that the check also vouches for the bytes that Sum read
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
	list := m.candidates(l, &m.evictions, low, func(_ log.SegmentStat, runs []segment.Run) obstacle {
		if low {
			return nil
		}
		return m.localRetention(l, runs)
	})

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

		if !intact { // once the local copy is gone, it can no longer repair the object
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
