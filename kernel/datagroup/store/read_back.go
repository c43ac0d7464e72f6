package store

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
)

// Flushes wait for a logged compaction step, so no step may depend on the object store. If a topic
// with remote segments becomes compacted, the leader reads it back one run at a time: it downloads
// the segment, and only then logs a step that copies the run into a segment of its own. The other
// replicas read the run from the store or, if that fails, fetch the leader's copy. A sparse remote
// segment is rewritten in the same way.

const (
	// inputHold is how long the leader keeps its copy for the other replicas, counted from the step
	// or from the end of an outage.
	inputHold = 30 * time.Second
	// maxHeldInputs limits the disk space of those copies.
	maxHeldInputs = 32
)

// errNoRoom means that a segment cannot be downloaded at present.
var errNoRoom = errors.New("the object store is unavailable, or there is no room for the download")

// download gives a remote segment a local copy and holds it for a step that writes that many bytes.
func (c *compactor) download(ctx context.Context, in log.SegmentMeta, writes int64) error {
	g := c.g
	records := g.fsm.Log()
	if g.tier == nil || g.cfg.Bucket.Outage() != nil || !c.hasRoom(in.Size+writes) || c.inputs.full() {
		return errNoRoom
	}
	release := records.PinLocal(&log.Manifest{Segments: []log.SegmentMeta{in}})
	if err := g.fetcher.Exclusively(func() error { return g.tier.Download(ctx, records, in) }); err != nil {
		release()
		return err
	}
	c.inputs.hold(in.ID, release, g.clock.mono())
	return nil
}

// readBack proposes the step that copies run out of its remote segment, which the parameter in names. It reports whether
// it proposed the step.
func (c *compactor) readBack(ctx context.Context, run segment.Run, in log.SegmentMeta) bool {
	g := c.g
	id := PartitionID(run.Partition)
	term := g.leading.Load()

	if err := c.download(ctx, in, run.Bytes); err != nil {
		if !errors.Is(err, errNoRoom) && ctx.Err() == nil && g.cfg.Bucket.Outage() == nil && !errors.Is(err, fs.ErrNotExist) {
			// the Bucket logs an outage
			g.cfg.Logger.Warn().Err(err).Uint64("partition", run.Partition).
				Msg("failed to download a segment for compaction; superseded records stay until the next attempt")
			c.failed(id)
		}
		return false
	}

	if g.sent.Any() || !g.snapshots.ClaimMerge(g.clock.mono()) {
		return false
	}
	if c.propose(ctx, term, log.CompactionStep{Partition: run.Partition, First: run.Base, End: run.End}) != nil {
		g.snapshots.ReleaseMerge()
		return false
	}

	c.flushDue.Store(true)
	c.next = id + 1 // the other partitions may need the same segment
	return true
}

// rewrite logs a command that merges one segment, and waits until this replica has carried it out. It calls
// prepare, which may be nil, when no other compaction is pending.
func (c *compactor) rewrite(ctx context.Context, term, id uint64, command []byte, prepare func() error) error {
	g := c.g
	if !c.awaitMerge(ctx) || !g.snapshots.ClaimMerge(g.clock.mono()) {
		return kernel.Errorf(kernel.CodeUnavailable, "segment", log.SegmentName(id),
			"the data group is compacting other segments; try again")
	}

	var err error
	var applied <-chan fsm.CommandResult
	if prepare != nil {
		err = prepare()
	}
	if err == nil {
		applied, err = g.prop.commandIn(term, command)
	}
	if err == nil {
		_, err = result(ctx, applied)
	}
	if err != nil {
		g.snapshots.ReleaseMerge()
		return err
	}
	defer c.flushDue.Store(true)

	for {
		pending := g.snapshots.MergePending(g.clock.mono())
		if st, _ := g.fsm.Log().Segment(id); st.Runs == 0 && !st.Missing {
			return nil
		}
		if !pending || ctx.Err() != nil {
			return kernel.Errorf(kernel.CodeUnavailable, "segment",
				log.SegmentName(id), "the segment has not been rewritten; try again")
		}
		time.Sleep(retainPoll)
	}
}

// awaitMerge waits a few seconds for the pending compaction, and reports whether there is none.
func (c *compactor) awaitMerge(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, compactBurst)
	defer cancel()
	for c.g.snapshots.MergePending(c.g.clock.mono()) {
		if ctx.Err() != nil {
			return false
		}
		time.Sleep(retainPoll)
	}
	return true
}

// releaseInputs releases the local copies that are due. It then requests a flush, because only a checkpoint removes the
// segments that have no live records left.
func (c *compactor) releaseInputs(now int64) {
	if c.inputs.expire(now, c.g.cfg.Bucket.Outage() != nil) {
		c.flushDue.Store(true)
	}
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

// expire releases the segments that have been held for inputHold without an outage, and reports
// whether there were any.
func (h *heldInputs) expire(now int64, outage bool) (released bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, input := range h.held {
		if outage {
			input.since = now
		} else if now-input.since >= int64(inputHold) {
			input.release()
			delete(h.held, id)
			released = true
		}
	}
	return released
}
