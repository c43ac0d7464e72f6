package placement

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/keyfile"
	slog "github.com/trivium-mq/trivium/storage/log"
)

// keptState lists the files that a retained checkpoint needs.
type keptState struct {
	manifest *slog.Manifest
	chain    kvstate.Chain
}

func manifests(kept []keptState) []*slog.Manifest {
	out := make([]*slog.Manifest, len(kept))
	for i := range kept {
		out[i] = kept[i].manifest
	}
	return out
}

// loadSnapshot loads the newest intact checkpoint with its KV state, and the file list
// of the previous one for fallback. Corrupt checkpoints are set aside. Without any, the
// state is empty and the caller must check that the log is complete.
func loadSnapshot(store *checkpoint.Store, keys *kvstate.State) (checkpoint.Meta, *snapshotState, []keptState, error) {
	for {
		meta, r, err := store.Latest()
		if errors.Is(err, checkpoint.ErrNone) || errors.Is(err, checkpoint.ErrCorrupt) {
			sv := &snapshotState{manifest: &slog.Manifest{}}
			kept := []keptState{{manifest: sv.manifest}}
			return checkpoint.Meta{}, sv, kept, keys.Empty()
		}
		if err != nil {
			return meta, nil, nil, err
		}
		sv, rest, err := readSnapshot(r, meta.Size)
		if err == nil {
			err = keys.Load(sv.chain, rest, meta.Index)
		}
		err = errors.Join(err, r.Close())
		if errors.Is(err, keyfile.ErrDamaged) {
			if err := store.SetAside(meta.ID(), err); err != nil {
				return meta, nil, nil, err
			}
			continue
		}
		if err != nil {
			return meta, nil, nil, fmt.Errorf("checkpoint %s: %w", meta.ID(), err)
		}
		kept := append(olderSnapshot(store), keptState{sv.manifest, sv.chain})
		return meta, sv, kept, nil
	}
}

// olderSnapshot returns the files of the previous checkpoint, or none if it is
// unreadable.
func olderSnapshot(store *checkpoint.Store) []keptState {
	list := store.List()
	if len(list) < 2 {
		return nil
	}
	meta, r, err := store.Read(list[1].ID())
	if err != nil {
		return nil
	}
	defer r.Close()
	sv, _, err := readSnapshot(r, meta.Size)
	if err != nil {
		return nil
	}
	return []keptState{{sv.manifest, sv.chain}}
}

// readSnapshot reads the state at the start of a payload. The returned reader continues
// with any inline KV data.
func readSnapshot(r io.Reader, size int64) (*snapshotState, *bufio.Reader, error) {
	br := bufio.NewReaderSize(io.LimitReader(r, size), 64<<10)
	version, err := br.ReadByte()
	if err != nil {
		return nil, nil, entry.Truncated(err)
	}
	if version != stateVersion {
		return nil, nil, fmt.Errorf("%w: state version %d, want %d", entry.ErrFormat, version, stateVersion)
	}
	state, err := readBytes(br, size)
	if err != nil {
		return nil, nil, err
	}
	sv, err := decodeSnapshot(state)
	if err != nil {
		return nil, nil, err
	}
	sv.chain, err = kvstate.ReadChain(br)
	return sv, br, err
}

// readBytes reads a length-prefixed byte string.
func readBytes(r *bufio.Reader, limit int64) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, entry.Truncated(err)
	}
	if n > uint64(limit) {
		return nil, fmt.Errorf("%w: %d bytes", entry.ErrFormat, n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, entry.Truncated(err)
	}
	return b, nil
}
