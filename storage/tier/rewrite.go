package tier

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
)

// runOverhead is an upper bound on the bytes that a segment needs per run besides the batches. isSparse counts those
// bytes as live, so that a segment is not sparse again right after its rewrite.
const runOverhead = 256

// rewriteRetry is the pause before a segment that could not be rewritten is tried again.
const rewriteRetry = 10 * time.Second

// isSparse reports whether less than a quarter of a remote segment is live.
func isSparse(st log.SegmentStat) bool {
	return st.Remote && st.Runs > 0 && 4*(st.LiveBytes+runOverhead*int64(st.Runs)) < st.RawSize
}

// rewriteDue rewrites one sparse segment, so that a few records do not keep a whole object. A segment
// first waits for the delete delay, in which the rest of a backlog is often consumed.
func (m *Manager) rewriteDue(ctx context.Context, l *log.Log, term uint64) (progress bool) {
	now := m.replica.Now()
	sparse := make(map[uint64]time.Time)
	var due *log.SegmentStat
	for _, st := range l.Segments() {
		if !isSparse(st) {
			continue
		}
		since, ok := m.sparse[st.ID]
		if !ok {
			since = now
		}
		sparse[st.ID] = since
		if due == nil && now.Sub(since) >= m.bucket.cfg.DeleteDelay && !m.isDamaged(st.ID) {
			due = &st
		}
	}

	m.sparse = sparse
	if due == nil {
		return false
	}
	if !m.replica.Rewrite(ctx, term, *due) {
		// Retry after rewriteRetry, and let other segments go first.
		sparse[due.ID] = now.Add(rewriteRetry - m.bucket.cfg.DeleteDelay)
		return false
	}
	return true
}
