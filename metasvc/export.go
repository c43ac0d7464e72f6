package metasvc

import (
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Export writes a checkpoint of the locally applied state to a separate directory and
// returns its metadata.
func (c *Catalog) Export(fsys vfs.FS, dir string) (checkpoint.Meta, error) {
	v := c.view.Load()
	meta, err := c.group.CheckpointMeta(v.index)
	if err != nil {
		return meta, fmt.Errorf("catalog: export: %w", err)
	}
	store, err := checkpoint.Open(fsys, dir)
	if err != nil {
		return meta, fmt.Errorf("catalog: export: %w", err)
	}
	if err := store.Write(meta, v.state.Write); err != nil {
		return meta, fmt.Errorf("catalog: export: %w", err)
	}
	return meta, nil
}

// Replay returns the state of a stopped catalog after everything in its checkpoints and log,
// committed or not.
func Replay(fsys vfs.FS, dir string, log *wal.Group) (*catalog.State, error) {
	store, err := checkpoint.Open(fsys, dir)
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}

	state, newest, err := readNewest(store)
	if err == nil {
		err = raftgroup.ReconcileLog(log, newest)
	}
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}

	err = raftgroup.Commands(log, newest.Index, func(e raftgroup.Entry) error {
		cmd, err := catalog.DecodeCommand(e.Data)
		if err != nil {
			return fmt.Errorf("catalog: entry %d: %w", e.Index, err)
		}
		state, _, _ = cmd.Apply(state, e.Term) // a rejected command changes nothing
		return state.CheckSupported()
	})
	return state, err
}

// Isolate makes a node the only member of a stopped catalog whose state Replay has returned.
// It removes all node records, assigns the ready data groups to the node and abandons the
// others, records a recovery at now, and applies more. It writes a checkpoint, so that the next start sees
// the recovery and none of the old members.
func Isolate(
	fsys vfs.FS,
	dir string,
	log *wal.Group,
	state *catalog.State,
	nodeID string,
	now time.Time,
	more ...catalog.Op,
) error {
	store, err := checkpoint.Open(fsys, dir)
	if err != nil {
		return fmt.Errorf("catalog: %w", err)
	}

	forget := catalog.Command{Ops: append([]catalog.Op{catalog.ForgetNodes{}, state.AddRecovery(now)}, more...)}
	state.DataGroups(func(old *catalog.DataGroup) {
		// new members replay the log, so the epoch must not fall
		g := catalog.DataGroup{ID: old.ID, Bootstrap: old.Bootstrap, Ready: old.Ready, Dedicated: old.Dedicated, Epoch: old.Epoch}
		if g.Ready {
			g.Replicas = []string{nodeID}
		}
		forget.Ops = append(forget.Ops, catalog.PutDataGroup{Group: g})
	})

	meta, err := raftgroup.Isolate(log, raftgroup.NewestCheckpoint(store), nodeID, forget.Append(nil))
	if err == nil {
		state, _, err = state.Apply(forget.Ops)
	}
	if err == nil {
		err = store.Write(meta, state.Write)
	}
	if err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	return nil
}

// readNewest reads the newest intact checkpoint, or returns an empty state if there is
// none.
func readNewest(store *checkpoint.Store) (*catalog.State, checkpoint.Meta, error) {
	meta, payload, err := store.Latest()
	if errors.Is(err, checkpoint.ErrNone) {
		return &catalog.State{}, checkpoint.Meta{}, nil
	}
	if err != nil {
		return nil, meta, err
	}
	state, err := catalog.Read(payload)
	return state, meta, errors.Join(err, payload.Close())
}
