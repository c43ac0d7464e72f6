package placement

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// flusher writes snapshots to disk one at a time, in the background. The order is
// segment, install, KV files, checkpoint, log truncation, so that a crash at any point
// leaves a complete checkpoint.
type flusher struct {
	fsm       *fsm
	compactor *compactor
	log       replicator
	store     *checkpoint.Store
	keys      *kvstate.State
	checkDisk func()      // called after each write
	sending   func() bool // peers are fetching a checkpoint's segments; may be nil
	alone     func() bool // no other node has to make the same segments
	clock     clock
	metrics   *Metrics
	logger    zerolog.Logger
	again     bool        // a flush must be requested
	full      atomic.Bool // the last flush ran out of space
	failing   atomic.Bool // the last step failed, also after retries
	// pause waits, in a merge; false: the group stops. nil: nothing waits.
	pause   func(time.Duration) bool
	merging atomic.Int64 // when the merge in progress was asked for, 0 = none
	dead    int64        // bytes that only checkpoints refer to
	asked   int          // checkpoints requested to free them

	mu       sync.Mutex
	kept     []keptState     // of the checkpoints that are kept, newest last
	holds    []*hold         // checkpoints protected by backups
	excluded map[uint64]bool // segments that cannot be compacted
	queue    []*pendingSnapshot
	warned   bool          // about the length of queue, since it was last empty
	waiting  atomic.Int32  // length of queue
	wake     chan struct{} // capacity 1
	stepped  chan struct{} // capacity 1: a step has ended
}

func (s *flusher) post(c *pendingSnapshot) {
	s.mu.Lock()
	s.queue = append(s.queue, c)
	s.waiting.Store(int32(len(s.queue)))
	warn := len(s.queue) > maxPendingFlushes && !s.warned
	s.warned = warn || s.warned && len(s.queue) > 1
	s.mu.Unlock()
	if warn {
		s.logger.Warn().Int("limit", maxPendingFlushes).Msg("too many flushes to segment files are pending; publishers are delayed")
	}
	signal(s.wake)
}

func (s *flusher) front() *pendingSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 {
		return nil
	}
	return s.queue[0]
}

// step writes the next checkpoint and reports whether there was one. A failed snapshot
// is retried at the next step, unless the disk was full.
func (s *flusher) step() (more bool, err error) {
	if s.again {
		s.again = false
		s.request()
	}
	c := s.front()
	if c == nil {
		return false, nil
	}
	if c.plan.Aborted() { // abandoned while it was being queued
		if c.compact {
			return s.finish(c), nil
		}
		c.plan.Release()
		s.addUnflushed(c.bytes)
		return s.pop(c), nil
	}
	if c.compact {
		return s.merge(c)
	}
	defer s.checkDisk()
	if err := s.checkpoint(c); err != nil {
		if s.alone() && errors.Is(err, vfs.ErrNoSpace) {
			err = errors.Join(err, s.abandonAll())
		}
		return false, fmt.Errorf("placement: flush at index %d: %w", c.index, err)
	}
	more = s.pop(c)
	s.full.Store(false)
	s.metrics.Checkpoints.Add(1)
	return more, nil
}

// pop removes a snapshot from the queue and reports whether more remain.
func (s *flusher) pop(c *pendingSnapshot) (more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) > 0 && s.queue[0] == c {
		s.queue = s.queue[1:]
	}
	s.waiting.Store(int32(len(s.queue)))
	return len(s.queue) > 0
}

// request proposes a flush. If that fails, a later Apply retries.
func (s *flusher) request() {
	s.fsm.prop.command(flushCommand()) //nolint:errcheck // see above
}

// abandonAll drops the pending snapshots on a full disk, because most of their records
// may be settled before space returns. The next step requests a flush of the rest.
// Installed segments stay for that flush.
func (s *flusher) abandonAll() error {
	m := s.fsm
	m.mu.Lock() // blocks new snapshots
	err := m.log.AbortAll()
	s.mu.Lock()
	queue := s.queue
	s.queue = nil
	s.waiting.Store(0)
	s.mu.Unlock()
	m.mu.Unlock()
	var bytes int64
	for _, c := range queue {
		c.plan.Release()
		bytes += c.bytes
	}
	s.merging.Store(0)
	s.addUnflushed(bytes)
	s.again = true
	s.full.Store(true)
	kept, _ := s.withHolds(s.keeps())
	return errors.Join(err, m.log.Sweep(manifests(kept)...))
}

// addUnflushed counts an abandoned snapshot's log as unflushed again.
func (s *flusher) addUnflushed(bytes int64) {
	m := s.fsm
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nextFlush = m.sinceFlush.Add(bytes) + m.flushBytes/4
}

// wasteful reports whether a flush would free space: dead segments held by old
// checkpoints, or a long and mostly settled log.
func (s *flusher) wasteful() bool {
	if s.waiting.Load() > 0 || s.full.Load() {
		return false
	}
	var dead int64
	for _, st := range s.fsm.logRef.Load().Segments() {
		if st.Runs == 0 && !st.Missing {
			dead += st.Size
		}
	}
	log, needed := s.fsm.sinceFlush.Load(), s.fsm.logRef.Load().HeadBytes()
	return (dead > 0 || log >= s.fsm.flushBytes/4) && dead+log > 2*needed
}

func (s *flusher) checkpoint(c *pendingSnapshot) error {
	if err := c.plan.Write(); err != nil {
		return err
	}
	if err := s.install(c.plan); err != nil {
		return err
	}
	// Raft may not have recorded this index as applied yet; the retry then succeeds.
	meta, err := s.log.CheckpointMeta(c.index)
	if err != nil {
		return err
	}
	chain, err := s.keys.Save(c.index)
	if err != nil {
		return err
	}
	err = s.store.Write(meta, func(w io.Writer) error { return c.write(w, chain) })
	if err != nil {
		return err
	}
	s.keys.Saved(chain, c.index)
	manifest, err := c.plan.Manifest()
	if err != nil {
		return err
	}
	kept := s.keep(c, keptState{manifest, chain})
	c.plan.Release()
	s.clean(kept)
	return nil
}

// keep records a new checkpoint's files and returns those of all retained checkpoints.
func (s *flusher) keep(c *pendingSnapshot, state keptState) []keptState {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) > 0 && s.queue[0] == c { // else another state was restored meanwhile
		s.kept = append(s.kept, state)
		s.kept = s.kept[max(0, len(s.kept)-keptCheckpoints):]
	}
	return slices.Clone(s.kept)
}

func (s *flusher) keeps() []keptState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.kept)
}

// clean deletes files that no retained checkpoint needs. The log is kept from the older
// checkpoint, for fallback. Failures only cost disk space until the next call.
func (s *flusher) clean(kept []keptState) {
	kept, oldest := s.withHolds(kept)
	if err := s.fsm.logRef.Load().Sweep(manifests(kept)...); err != nil {
		s.logger.Warn().Err(err).Msg("failed to delete old segment files; will retry at the next checkpoint")
	}
	if err := s.keys.Sweep(kvFiles(kept)); err != nil {
		s.logger.Warn().Err(err).Msg("failed to delete old KV files; will retry at the next checkpoint")
	}
	if err := s.keys.PurgeTombstones(oldest); err != nil {
		s.logger.Warn().Err(err).Msg("failed to purge KV tombstones; will retry at the next checkpoint")
	}
	if err := s.log.TruncatePrefix(oldest); err != nil {
		s.logger.Warn().Err(err).Msg("failed to truncate the log; will retry at the next checkpoint")
	}
}

// install makes readers find the records in the segment. A plan that was
// installed before an error stays installed.
func (s *flusher) install(p *log.Plan) error {
	if _, err := p.Manifest(); err == nil {
		return nil
	}
	s.fsm.mu.Lock()
	defer s.fsm.mu.Unlock()
	return s.fsm.log.Install(p)
}

// behind reports whether too much of the log is waiting to be flushed.
func (s *flusher) behind() bool {
	return s.waiting.Load() > maxPendingFlushes || s.fsm.sinceFlush.Load() > maxPendingFlushes*s.fsm.flushBytes
}

// maxPendingFlushes is how many flushes may wait for their checkpoint before publishers
// are delayed.
const maxPendingFlushes = 16

// reset drops the snapshots of a replaced state.
func (s *flusher) reset(state keptState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue, s.kept = nil, []keptState{state}
	s.waiting.Store(0)
	s.merging.Store(0)
}

const (
	// finalFlushBytes is the unflushed log size above which shutdown writes a checkpoint.
	// Less than that replays quickly.
	finalFlushBytes = 1 << 20
	// finalFlushWait bounds shutdown's wait for the checkpoint. One already being written is
	// finished.
	finalFlushWait = 3 * time.Second
)

// finalFlush writes a checkpoint at shutdown to shorten the next start. Durability does
// not depend on it.
func (g *Group) finalFlush() {
	s := g.flusher
	if s == nil || !g.drivers.started || g.leading.Load() == 0 || g.disk.low.Load() || s.full.Load() || s.behind() {
		return
	}
	if g.fsm.sinceFlush.Load() < finalFlushBytes && !s.pending() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), finalFlushWait)
	defer cancel()
	_, err := g.do(ctx, flushCommand())
	if err == nil {
		err = g.awaitFlush(ctx)
	}
	if err != nil {
		g.cfg.Logger.Warn().Err(err).Uint32("placement", g.cfg.ID).Msg("failed to write a checkpoint at shutdown; the next start will take longer")
	}
}

// awaitFlush waits until all applied flushes have their checkpoints or have failed.
func (g *Group) awaitFlush(ctx context.Context) error {
	for _, s := range g.shards {
		s.call(func() {}) // each shard adds its part first
	}
	if err := g.out.run(func() error { return nil }); err != nil {
		return err
	}
	for g.flusher.pending() {
		select {
		case <-g.flusher.stepped:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if g.flusher.full.Load() {
		return errLowDisk
	}
	return nil
}

// pending reports whether a checkpoint is in progress.
func (s *flusher) pending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.queue, func(c *pendingSnapshot) bool { return !c.compact })
}
