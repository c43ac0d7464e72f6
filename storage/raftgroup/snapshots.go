package raftgroup

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/checkpoint"
)

// snapshots adapts the checkpoint store to raft.SnapshotStore.
type snapshots struct {
	store  *checkpoint.Store
	group  uint32
	limits *ApplyLimits // may be nil
}

func (g *Group) snapshots() snapshots {
	return snapshots{store: g.cfg.Checkpoints, group: g.cfg.Group.ID(), limits: g.cfg.ApplyLimits}
}

var _ raft.SnapshotStore = snapshots{}

// snapshotStream passes the checkpoint metadata to fsm.Restore.
type snapshotStream struct {
	io.ReadCloser
	meta checkpoint.Meta
}

func snapshotMeta(m checkpoint.Meta) (meta *raft.SnapshotMeta, err error) {
	defer func() { // DecodeConfiguration panics on invalid input
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: configuration of checkpoint %s: %v", ErrCorrupt, m.ID(), p)
		}
	}()
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 m.ID(),
		Index:              m.Index,
		Term:               m.Term,
		Size:               m.Size,
		Configuration:      raft.DecodeConfiguration(m.Configuration),
		ConfigurationIndex: m.ConfigurationIndex,
	}, nil
}

// List implements raft.SnapshotStore.
func (s snapshots) List() ([]*raft.SnapshotMeta, error) {
	list := s.store.List()
	out := make([]*raft.SnapshotMeta, len(list))
	for i, m := range list {
		var err error
		if out[i], err = snapshotMeta(m); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Open implements raft.SnapshotStore.
func (s snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, r, err := s.store.Export(id)
	if err != nil {
		return nil, nil, err
	}
	meta, err := snapshotMeta(m)
	if err != nil {
		_ = r.Close()
		return nil, nil, err
	}
	return meta, &snapshotStream{ReadCloser: r, meta: m}, nil
}

// Create implements raft.SnapshotStore, for checkpoints that a leader sends.
//
// A follower may already have a newer checkpoint, which Group.Install has taken from another follower. Create then refuses the
// leader's. Otherwise the state machine would go back to the older checkpoint, while Raft continues after the newer one, and the
// entries between the two would never be applied. The leader retries, and succeeds once it has written the newer checkpoint too.
func (s snapshots) Create(_ raft.SnapshotVersion, index, term uint64, c raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if index < NewestCheckpoint(s.store).Index {
		return nil, checkpoint.ErrStale
	}

	w, err := s.store.Create(checkpoint.Meta{
		Index:              index,
		Term:               term,
		Configuration:      raft.EncodeConfiguration(c),
		ConfigurationIndex: configurationIndex,
	})
	if err != nil {
		return nil, err
	}
	if err := s.limits.beginInstall(s.group); err != nil {
		return nil, errors.Join(err, w.Abort())
	}
	return sink{w, s}, nil
}

// sink implements raft.SnapshotSink.
type sink struct {
	*checkpoint.Writer
	of snapshots
}

func (s sink) ID() string   { return s.Meta().ID() }
func (s sink) Close() error { return s.Commit() }

func (s sink) Cancel() error {
	s.of.limits.endInstall(s.of.group, 0)
	return s.Abort()
}

// Install installs a checkpoint fetched from another member outside Raft, for a follower
// whose own checkpoint is unusable. Log entries after it are kept if they match. The
// checkpoint must be at least as new as the local one, and a leader refuses it. The writer
// is always committed or aborted.
func (g *Group) Install(w *checkpoint.Writer) error {
	g.gate.Lock()
	defer g.gate.Unlock()

	if g.stopped {
		return errors.Join(ErrClosed, w.Abort())
	}
	g.inflight.Wait()
	meta, old := w.Meta(), g.raft.Load()
	_ = old.VerifyLeader().Error() // wait for the library's current work; see restart
	if old.State() == raft.Leader || meta.Index < NewestCheckpoint(g.cfg.Checkpoints).Index {
		return errors.Join(fmt.Errorf(
			"raftgroup: group %d cannot install checkpoint %s: the node is the leader or has a newer one",
			g.cfg.Group.ID(), meta.ID()), w.Abort())
	}
	if err := g.cfg.ApplyLimits.beginInstall(g.cfg.Group.ID()); err != nil {
		return errors.Join(err, w.Abort())
	}
	if err := old.Shutdown().Error(); err != nil {
		return g.broken(errors.Join(err, w.Abort()))
	}

	err := w.Commit()
	newest := NewestCheckpoint(g.cfg.Checkpoints) // the leader may have sent a newer one just before the shutdown
	if err == nil {
		err = g.restoreCheckpoint(newest.ID())
	}
	if err == nil {
		err = g.start(newest)
	}
	if err != nil {
		return g.broken(err)
	}
	return nil
}

// restoreCheckpoint restores the machine from a stored checkpoint.
func (g *Group) restoreCheckpoint(id string) error {
	meta, r, err := g.cfg.Checkpoints.Read(id)
	if err != nil {
		return err
	}
	err = errors.Join(g.cfg.Machine.Restore(meta, r), r.Close())
	if err == nil {
		g.fsm.begin(meta)
	}
	return err
}

// broken marks the group as permanently stopped after its library has shut down. The
// caller holds gate.
func (g *Group) broken(err error) error {
	g.stopped = true
	err = fmt.Errorf("raftgroup: restart of group %d: %w", g.cfg.Group.ID(), err)
	g.cfg.Logger.Error().Err(err).Msg("raft group stopped")
	if g.cfg.OnFailure != nil {
		g.cfg.OnFailure(err)
	}
	return err
}
