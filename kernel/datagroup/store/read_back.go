package store

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
)

// Flushes wait for a logged compaction step, so no step may depend on the object store. If a topic
// with remote segments becomes compacted, the leader reads it back one run at a time: it downloads
// the segment, and only then logs a step that copies the run into a segment of its own. The other
// replicas read the run from the store or, if that fails, fetch the leader's copy.

const (
	// inputHold is how long the leader keeps its copy for the other replicas, counted from the step
	// or from the end of an outage.
	inputHold = 30 * time.Second
	// maxHeldInputs limits the disk space of those copies.
	maxHeldInputs = 32
)

// readBack proposes the step that copies a run out of the remote segment in, and reports whether it did.
func (c *compactor) readBack(ctx context.Context, run segment.Run, in log.SegmentMeta) bool {
	g := c.g
	id := PartitionID(run.Partition)
	term := g.leading.Load()
	records := g.fsm.Log()
	if g.tier == nil || g.cfg.Bucket.Outage() != nil || !c.hasRoom(in.Size+run.Bytes) || c.inputs.full() {
		return false
	}
	release := records.PinLocal(&log.Manifest{Segments: []log.SegmentMeta{in}})
	if err := g.fetcher.Exclusively(func() error { return g.tier.Download(ctx, records, in) }); err != nil {
		release()
		if ctx.Err() == nil && g.cfg.Bucket.Outage() == nil && !errors.Is(err, fs.ErrNotExist) { // the Bucket logs an outage
			g.cfg.Logger.Warn().Err(err).Uint64("partition", run.Partition).
				Msg("failed to download a segment for compaction; superseded records stay until the next attempt")
			c.failed(id)
		}
		return false
	}
	c.inputs.hold(in.ID, release, g.clock.mono())
	if g.sent.Any() || !g.snapshots.ClaimMerge(g.clock.mono()) {
		return false
	}
	if c.propose(ctx, term, log.CompactionStep{Partition: run.Partition, First: run.Base, End: run.End}) != nil {
		g.snapshots.ReleaseMerge()
		return false
	}
	c.flushDue = true
	c.next = id + 1 // the other partitions may need the same segment
	return true
}

// heldInputs keeps the local copies of segments that were read back. The zero value is ready to use.
// It is safe for concurrent use.
type heldInputs struct {
	mu   sync.Mutex
	held map[uint64]*heldInput // by segment ID
}

type heldInput struct {
	release func()
	since   int64 // monotonic
}

func (h *heldInputs) full() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.held) >= maxHeldInputs
}

// hold takes over the pin of a segment.
func (h *heldInputs) hold(id uint64, release func(), now int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.held == nil {
		h.held = make(map[uint64]*heldInput)
	}
	if old := h.held[id]; old != nil {
		old.release()
	}
	h.held[id] = &heldInput{release, now}
}

// expire releases the segments that have been held for inputHold without an outage.
func (h *heldInputs) expire(now int64, outage bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, input := range h.held {
		if outage {
			input.since = now
		} else if now-input.since >= int64(inputHold) {
			input.release()
			delete(h.held, id)
		}
	}
}
