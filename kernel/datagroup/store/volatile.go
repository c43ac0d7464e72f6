package store

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// OpenVolatile opens an in-memory group, which confirms without persisting and has no KV
// state. Its topics should use retention Delete.
//
// A backlog moves to files in cfg.Dir; see Limits.VolatileBytes. The group creates that
// directory when it needs it, and Close removes it. Its parent must exist. If cfg.FS is
// nil, all records stay in memory.
func OpenVolatile(cfg Config) (*Replica, error) {
	rep := newReplica(cfg)
	rep.volatile = true
	if cfg.FS == nil {
		rep.fsm.SetLog(log.NewVolatile())
		rep.prop.room = rep.held
	} else {
		rep.spiller = newSpiller(rep)
		rep.fsm.SetLog(rep.spiller.log)
		rep.prop.room = rep.spiller.admit
		rep.prop.flushLags = rep.spiller.lags
		rep.disk.writeFailed = rep.spiller.full.Load
		rep.disk.unused = func() bool { return !rep.spiller.due() }
		rep.disk.open(cfg, path.Dir(cfg.Dir), rep.limits.DiskFloor)
	}

	l := newMemLog(rep.fsm)
	rep.prop.log = l
	rep.closing = l.Close
	rep.drivers.start(rep)
	go l.run() // until Close
	rep.onLead(VolatileTerm)
	return rep, nil
}

// spillRetry is the pause after a failed write.
const spillRetry = time.Second

// spiller bounds the memory of an in-memory group. It spills the records, that is, moves
// them to segment files, and frees the files of settled records. No other replica has to
// write the same files, so it needs no log entries and no checkpoints. While consumers keep
// up, it writes nothing.
type spiller struct {
	g    *Replica
	log  *log.Log
	wake chan struct{} // capacity 1

	full    atomic.Bool // the last spill ran out of space
	failing atomic.Bool // the last spill failed

	writing sync.Mutex // held by write
	segment uint64     // ID of the last segment written

	// Owned by run.
	excluded map[uint64]bool // corrupt segments, which cannot be merged
}

func newSpiller(rep *Replica) *spiller {
	return &spiller{
		g:        rep,
		log:      log.NewScratch(rep.cfg.FS, rep.cfg.Dir, rep.cfg.Cache, rep.fetcher),
		wake:     make(chan struct{}, 1),
		excluded: make(map[uint64]bool),
	}
}

// due reports whether the records should be spilled. The other half of the memory takes
// the publishes that arrive meanwhile.
func (s *spiller) due() bool { return s.log.Bytes() > s.g.limits.VolatileBytes/2 }

// behind reports whether the memory is used up.
func (s *spiller) behind() bool { return s.log.Bytes() > s.g.limits.VolatileBytes }

// lags reports whether publishers should wait for a spill, instead of being refused.
func (s *spiller) lags() bool { return s.behind() && !s.failing.Load() && !s.g.disk.low.Load() }

// admit refuses publishes when the disk is low or spills fail, as checkDisk does for a
// durable group.
func (s *spiller) admit(usesReserve bool) error {
	isExempt := usesReserve && s.g.disk.hasReserve() && !s.full.Load() && !s.behind()
	if s.g.disk.refuses() && !isExempt {
		s.g.metrics.Refused.Add(1)
		return errLowDisk
	}
	if s.failing.Load() && s.behind() {
		return errSpill
	}
	return s.g.held(usesReserve)
}

// run calls step on each wakeup until ctx ends.
func (s *spiller) run(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		s.g.losses.step(ctx)
		ok := s.step(ctx)
		s.g.prop.unblocked.Broadcast()
		if !ok && !s.g.drivers.sleep(spillRetry) {
			return
		}
	}
}

// step deletes the settled segments, and then spills or merges. It returns false if it
// could not spill.
func (s *spiller) step(ctx context.Context) bool {
	if err := s.log.Sweep(); err != nil {
		s.g.cfg.Logger.Warn().Err(err).Msg("failed to delete settled files of non-durable queues; they stay until the node stops")
	}
	if !s.due() {
		s.full.Store(false)
		s.failing.Store(false)
		s.removeSettled(ctx)
		s.merge(ctx)
		return true
	}

	s.g.disk.check()
	if free, floor := s.g.Disk(); s.g.disk.low.Load() && free < floor {
		return false // the remaining space is reserved for the durable groups' acks
	}

	err := s.write(ctx, s.log.BeginFlush)
	if ctx.Err() != nil {
		return false
	}

	s.full.Store(errors.Is(err, vfs.ErrNoSpace))
	s.g.disk.check()
	s.failing.Store(err != nil)
	s.g.tasks.Report(spillTask, err)
	if err != nil {
		s.g.metrics.FlushFailures.Add(1)
		s.g.cfg.Logger.Error().Err(err).
			Msg("failed to write the messages of non-durable queues to disk; they stay in memory, will retry")
	}
	return err == nil
}

// merge rewrites sparse or small segments, so that a few unsettled records do not keep
// large files.
func (s *spiller) merge(ctx context.Context) {
	free, floor := s.g.Disk()
	unit := s.g.limits.FlushBytes / 2 // spills wait for a merge, so it is kept short
	ids := snapshot.ChooseMerge(s.log.Segments(), s.excluded, unit, max(free-floor, free/4))
	if len(ids) == 0 {
		return
	}

	err := s.write(ctx, func(id uint64) *log.Plan { return s.log.Merge(id, ids...) })
	if err == nil {
		s.g.metrics.Merges.Add(1)
		wakeup.Signal(s.wake) // to delete the sources
		return
	}

	if errors.Is(err, log.ErrCorrupt) {
		for _, id := range ids {
			s.excluded[id] = true
		}
	}
	if ctx.Err() == nil {
		s.g.cfg.Logger.Warn().Err(err).Msg("failed to compact the files of non-durable queues; their disk space is not reclaimed")
	}
}

// omit rewrites a segment without its unreadable records.
func (s *spiller) omit(ctx context.Context, f *finding) error {
	return s.write(ctx, func(id uint64) *log.Plan {
		plan := s.log.Merge(id, f.segment.ID)
		plan.Omit(f.losses)
		return plan
	})
}

// write writes and installs the segment that begin plans. After an error the records stay
// where they were.
func (s *spiller) write(ctx context.Context, begin func(id uint64) *log.Plan) error {
	s.writing.Lock()
	defer s.writing.Unlock()

	if err := s.g.cfg.FS.MkdirAll(s.g.cfg.Dir); err != nil {
		return err
	}
	s.g.fsm.Lock()
	plan := begin(s.segment + 1)
	s.g.fsm.Unlock()
	defer plan.Release()

	err := plan.WritePaced(func(int) error { return ctx.Err() })

	s.g.fsm.Lock()
	defer s.g.fsm.Unlock()
	if err != nil {
		return errors.Join(err, s.log.AbortAll())
	}
	s.segment++
	return s.log.Install(plan)
}

// close removes the directory and ends the group's disk alarm. The log must be closed.
func (s *spiller) close() {
	cfg := &s.g.cfg
	names, err := cfg.FS.List(cfg.Dir)
	for _, name := range names {
		err = errors.Join(err, cfg.FS.Remove(path.Join(cfg.Dir, name)))
	}
	if err == nil {
		err = cfg.FS.Remove(cfg.Dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn().Err(err).Msg("failed to delete the files of non-durable queues; the next start deletes them")
	}

	if s.g.disk.low.Load() {
		s.g.disk.change(false, s.g.disk.freeBytes.Load())
	}
}
