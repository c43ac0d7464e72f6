package snapshot

import (
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/storage/log"
)

// Tables is a copy of the state machine's tables at one log index.
type Tables interface {
	// AppendTo encodes the tables. It is called again when a checkpoint is retried.
	AppendTo(b []byte) []byte
}

// Job is a flush or a compaction that a log entry has started. It is queued once every
// shard and the completer have reached that entry, which keeps the jobs in log order.
type Job struct {
	writer *Writer
	index  uint64
	plan   *log.Plan
	left   atomic.Int32 // shards and completer that have not reached index

	// Fields of a flush.
	bytes   int64 // log bytes since the previous flush
	tables  Tables
	windows [][]Window // by shard

	// Fields of a compaction, which writes no checkpoint.
	merge     bool
	ids       []uint64          // segments to compact
	partition entry.PartitionID // partition of a key compaction, or 0
}

// NewFlush returns the job that writes plan and a checkpoint at index. bytes is the log
// size since the previous flush. Each shard must call AddWindows, and the completer Reached.
func (w *Writer) NewFlush(index uint64, bytes int64, plan *log.Plan, tables Tables, shards int) *Job {
	j := &Job{writer: w, index: index, plan: plan, bytes: bytes, tables: tables, windows: make([][]Window, shards)}
	j.left.Store(int32(shards) + 1)
	return j
}

// NewMerge returns the job that compacts the segments ids or, if it is not 0, the keys of
// partition. Each shard and the completer must call Reached.
func (w *Writer) NewMerge(index uint64, plan *log.Plan, ids []uint64, partition entry.PartitionID, shards int) *Job {
	w.merging.Store(max(w.Now(), 1)) // also for a follower, which may become the leader
	j := &Job{writer: w, index: index, plan: plan, merge: true, ids: ids, partition: partition}
	j.left.Store(int32(shards) + 1)
	return j
}

// AddWindows adds a shard's windows to a flush and calls Reached.
func (j *Job) AddWindows(shard int, windows []Window) {
	j.windows[shard] = windows
	j.Reached()
}

// Reached reports that the caller has processed the log up to the job's index. The last
// call queues the job. It is safe for concurrent use.
func (j *Job) Reached() {
	if j.left.Add(-1) == 0 {
		j.writer.post(j)
	}
}
