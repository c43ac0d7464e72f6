package placement

import (
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/placement/internal/repair"
	"github.com/trivium-mq/trivium/kernel/placement/internal/snapshot"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Open opens a durable group from its newest checkpoint. Later log entries are applied
// in the background; see WaitReady.
func Open(cfg Config) (*Group, error) {
	g, store, meta, err := openState(cfg)
	if err != nil {
		return nil, err
	}
	for _, s := range g.shards {
		s.lease = g.lease
	}
	g.drivers.start(g)
	// Raft may call back before the proposer has the log, so the callbacks wait.
	wired := make(chan struct{})
	rg, err := raftgroup.Open(raftgroup.Config{
		Group: cfg.WAL, NodeID: cfg.Raft.NodeID, Checkpoints: store,
		Machine: deferredFSM{wired, g.fsm}, Restored: meta.Index,
		Bootstrap: cfg.Raft.Bootstrap, Transport: cfg.Raft.Transport, Timing: cfg.Raft.Timing,
		KeepBytes: cfg.Raft.KeepBytes, KeepPeers: cfg.Raft.KeepPeers, Logger: cfg.Logger,
		OnLease: g.onLease, Mono: g.clock.mono,
		Watch: func(l raftgroup.Leadership) {
			<-wired
			g.onLeadership(l)
		},
		OnFailure: g.fail,
	})
	if err != nil {
		g.closing = func() error { return nil }
		g.Close()
		return nil, fmt.Errorf("placement: open group %d: %w", cfg.ID, err)
	}
	g.prop.log, g.snapshots.Raft = rg, rg
	g.fetcher.SetInstall(g.installer(rg))
	g.raft.Store(rg)
	g.closing = rg.Close
	close(wired)
	g.checkMembership()
	return g, nil
}

// openState makes a group and loads its checkpoint. No goroutine runs yet, and
// it has no log.
func openState(cfg Config) (*Group, *checkpoint.Store, checkpoint.Meta, error) {
	var none checkpoint.Meta
	store, err := checkpoint.Open(cfg.FS, path.Join(cfg.Dir, "checkpoints"))
	if err != nil {
		return nil, nil, none, fmt.Errorf("placement: open group %d: %w", cfg.ID, err)
	}
	keys := kvstate.New(cfg.KV, cfg.ID, cfg.FS, cfg.Dir)
	meta, sv, kept, err := snapshot.Load(store, keys)
	if err != nil {
		return nil, nil, none, fmt.Errorf("placement: open group %d: %w", cfg.ID, err)
	}
	for _, cause := range store.Quarantined() {
		cfg.Logger.Error().Err(cause).Msg("set a corrupt checkpoint aside; recovering from the previous one")
	}
	sole := cfg.Raft.Transport == nil || raftgroup.Sole(meta.Configuration, cfg.Raft.NodeID)
	if err := checkLogContinues(cfg.WAL, meta.Index, len(store.Quarantined()) > 0, sole); err != nil {
		return nil, nil, none, fmt.Errorf("placement: open group %d: %w", cfg.ID, err)
	}
	if err := keys.Sweep(snapshot.KVFiles(kept)); err != nil {
		return nil, nil, none, fmt.Errorf("placement: open group %d: %w", cfg.ID, err)
	}
	g := newGroup(cfg)
	g.keyed, g.sole = keys, sole
	store.Attach(g.attached)
	for _, s := range g.shards {
		s.ahead = readAhead
	}
	m := g.fsm
	m.loadKeys = keys.Load
	m.open = func(alone bool, kept ...*log.Manifest) (*log.Log, error) {
		newest := kept[len(kept)-1]
		opts := log.Options{Cache: cfg.Cache, Source: cfg.WAL, SoleReplica: alone, Retained: kept[:len(kept)-1]}
		return log.Open(cfg.FS, path.Join(cfg.Dir, "segments"), opts, newest)
	}
	if m.log, err = m.open(sole, snapshot.Manifests(kept)...); err != nil {
		return nil, nil, none, fmt.Errorf("placement: open group %d: %w", cfg.ID, err)
	}
	m.logRef.Store(m.log)
	for _, missing := range m.log.Missing() {
		text := "a segment file is missing or corrupt; its records cannot be read"
		if !sole && cfg.Raft.Source != nil {
			text = "a segment file is missing or corrupt; fetching it from another replica"
		}
		cfg.Logger.Error().Err(missing.Err).Str("segment", log.SegmentName(missing.ID)).Msg(text)
	}
	for _, id := range m.log.Repaired() {
		cfg.Logger.Error().Str("segment", log.SegmentName(id)).Msg("repaired a corrupt segment file without data loss; check the disk")
	}
	g.fetcher = repair.NewFetcher(cfg.ID, cfg.Raft.Source, segmentStore{m}, &g.metrics.Repair, cfg.Logger)
	g.fetcher.Peers = func() bool { return !g.alone() }
	g.fetcher.IsLeader = func() bool { return g.leading.Load() != 0 }
	g.compactor = &compactor{g: g, wake: make(chan struct{}, 1), retryAt: make(map[PartitionID]int64)}
	g.snapshots = g.newSnapshotWriter(store, kept)
	m.snapshots, m.fetcher, m.index = g.snapshots, g.fetcher, meta.Index
	for _, s := range g.shards {
		s.fetcher = g.fetcher
	}
	g.disk.writeFailed = func() bool { return cfg.WAL.RetrySpace() != nil || g.snapshots.Full() }
	g.disk.leads = func() bool { return g.leading.Load() != 0 }
	g.disk.open(cfg, g.limits.DiskFloor)
	g.budget.open(&cfg, g.limits.RetentionBudget)
	g.prop.room, g.prop.flushLags = g.checkDisk, g.flushLags
	if err := m.restore(sv); err != nil {
		return nil, nil, none, fmt.Errorf("placement: open group %d: checkpoint %s: %w", cfg.ID, meta.ID(), errors.Join(err, m.log.Close()))
	}
	return g, store, meta, nil
}

// checkLogContinues returns an error if the log does not continue from the checkpoint at
// index or, on a single node, ends before it. It must run before the segments are
// opened, which deletes those that the checkpoint does not name.
func checkLogContinues(log *wal.Group, index uint64, corrupt, alone bool) error {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	if first > index+1 || first == 0 && index == 0 && corrupt {
		return fmt.Errorf("%w: the newest readable checkpoint is at %d, the log begins at %d", raftgroup.ErrCorrupt, index, first)
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	if alone && last > 0 && last < index {
		return fmt.Errorf("%w: the newest checkpoint is at %d, the log ends at %d", raftgroup.ErrCorrupt, index, last)
	}
	return nil
}

// checkDisk refuses publishes when the disk is low or flushes keep failing. Slow flushes
// only delay publishers; see flushLags.
func (g *Group) checkDisk() error {
	if !g.disk.low.Load() && g.cfg.WAL.CheckSpace() != nil {
		g.disk.check() // reserve the remaining log space for acks
	}
	if g.disk.refuses() {
		g.metrics.Refused.Add(1)
		return errLowDisk
	}
	if err := g.held(); err != nil {
		return err
	}
	if g.snapshots.Failing() && g.snapshots.Behind() {
		return errFlush
	}
	return nil
}

// flushLags reports whether publishers should wait for flushes to catch up.
func (g *Group) flushLags() bool { return g.snapshots.Behind() && !g.snapshots.Failing() }

// deferredFSM blocks calls until the group is fully constructed.
type deferredFSM struct {
	wired <-chan struct{}
	*fsm
}

func (l deferredFSM) Apply(entries []raftgroup.Entry) {
	<-l.wired
	l.fsm.Apply(entries)
}

// Restore replaces the whole state by that of a checkpoint which the leader
// has sent, since this node was too far behind.
func (m *fsm) Restore(meta checkpoint.Meta, r io.Reader) error {
	sv, rest, err := snapshot.Read(r, meta.Size)
	if err != nil {
		return fmt.Errorf("placement: restore checkpoint %s: %w", meta.ID(), err)
	}
	records, err := m.open(false, sv.Manifest) // the leader has the segments
	if err != nil {
		return fmt.Errorf("placement: restore checkpoint %s: %w", meta.ID(), err)
	}
	keyErr := m.out.run(func() error { return m.loadKeys(sv.Chain, rest, meta.Index) })
	m.mu.Lock()
	defer m.mu.Unlock()
	m.snapshots.Reset(sv.Manifest)
	m.clear()
	old := m.log
	m.log, m.index, m.broken = records, meta.Index, false
	m.logRef.Store(records)
	if err := errors.Join(keyErr, m.restore(sv)); err != nil {
		m.broken = true // the old state is gone
		return fmt.Errorf("placement: restore checkpoint %s: %w", meta.ID(), err)
	}
	m.fetcher.Notify()
	if err := old.Close(); err != nil {
		m.snapshots.Logger.Warn().Err(err).Msg("failed to close the segment files replaced by a checkpoint")
	}
	return nil
}

// clear drops all state before a restore. Remaining consumers and readers are redirected
// to the leader rather than told that their topic was deleted.
func (m *fsm) clear() {
	for _, s := range m.shards {
		m.emit(s, event{kind: evUnlead})
	}
	for _, p := range m.parts {
		p.replaced.Store(true)
	}
	for id := range m.topics {
		m.dropTopic(id)
	}
	clear(m.packetIDs)
	m.sinceFlush.Store(0)
	m.nextFlush = m.flushBytes
}
