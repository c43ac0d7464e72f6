package snapshot

import (
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/log"
)

// Files lists the files that a checkpoint needs.
type Files struct {
	Manifest *log.Manifest
	Chain    kvstate.Chain
}

// Manifests returns the segment manifests of the checkpoints, in the same order.
func Manifests(kept []Files) []*log.Manifest {
	out := make([]*log.Manifest, len(kept))
	for i := range kept {
		out[i] = kept[i].Manifest
	}
	return out
}

// KVFiles lists the KV files that the retained checkpoints refer to.
func KVFiles(kept []Files) (files []keyfile.Meta) {
	for _, s := range kept {
		files = append(files, s.Chain...)
	}
	return files
}

// Load loads the newest intact checkpoint with its KV state, and the file list
// of the previous one for fallback. Corrupt checkpoints are set aside. Without any, the
// state is empty and the caller must check that the log is complete.
func Load(store *checkpoint.Store, keys *kvstate.State) (checkpoint.Meta, *State, []Files, error) {
	for {
		meta, r, err := store.Latest()
		if errors.Is(err, checkpoint.ErrNone) || errors.Is(err, checkpoint.ErrCorrupt) {
			state := &State{Manifest: &log.Manifest{}}
			kept := []Files{{Manifest: state.Manifest}}
			return checkpoint.Meta{}, state, kept, keys.Empty()
		}
		if err != nil {
			return meta, nil, nil, err
		}
		state, rest, err := Read(r, meta.Size)
		if err == nil {
			err = keys.Load(state.Chain, rest, meta.Index)
		}
		err = errors.Join(err, r.Close())
		if errors.Is(err, keyfile.ErrCorrupt) {
			if err := store.Quarantine(meta.ID(), err); err != nil {
				return meta, nil, nil, err
			}
			continue
		}
		if err != nil {
			return meta, nil, nil, fmt.Errorf("checkpoint %s: %w", meta.ID(), err)
		}
		kept := append(previous(store), Files{state.Manifest, state.Chain})
		return meta, state, kept, nil
	}
}

// previous returns the files of the previous checkpoint, or none if it is
// unreadable.
func previous(store *checkpoint.Store) []Files {
	list := store.List()
	if len(list) < 2 {
		return nil
	}
	meta, r, err := store.Read(list[1].ID())
	if err != nil {
		return nil
	}
	defer r.Close()
	state, _, err := Read(r, meta.Size)
	if err != nil {
		return nil
	}
	return []Files{{state.Manifest, state.Chain}}
}

// Attached reads a checkpoint's payload and returns the files to send after it.
func Attached(k *kvstate.State, m checkpoint.Meta, payload io.Reader) ([]string, *State, error) {
	state, rest, err := Read(payload, m.Size)
	if err != nil {
		return nil, state, err
	}
	if _, err := rest.Peek(1); !errors.Is(err, io.EOF) {
		return nil, state, err // the files are already inline
	}
	names := make([]string, len(state.Chain))
	for i, f := range state.Chain {
		names[i] = path.Join(k.Dir, f.Name())
	}
	return names, state, nil
}
