package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
)

// If its peers have compacted or deleted a missing segment, a replica cannot complete its current
// checkpoint. It installs the newest checkpoint of such a peer instead and continues from there.
//
// A segment is lost only if every peer answers that it has neither the file nor a checkpoint that
// replaces it. Until then the replica neither skips a compaction of the segment nor carries out a split.
// Its next checkpoint would lack records that a peer still has, and that peer would delete them if it
// installed the checkpoint.

// checkpointFlag marks a CheckpointID. Segment IDs are log indexes, which never reach it.
const checkpointFlag = 1 << 63

// CheckpointID returns the ID with which a Source selects the newest checkpoint, with its KV files, of a
// peer that has compacted or deleted a segment. Segment 0 selects that of any peer.
func CheckpointID(segment uint64) uint64 { return segment | checkpointFlag }

// ParseCheckpointID is the inverse of CheckpointID. ok is false for the ID of a segment.
func ParseCheckpointID(id uint64) (segment uint64, ok bool) {
	return id &^ checkpointFlag, id&checkpointFlag != 0
}

// failedFetch is a missing segment that no peer has sent during a Step.
type failedFetch struct {
	id     uint64
	noCopy bool // every peer lacks the file, or maxBadCopies downloads were corrupt
}

// NeedsCheckpoint reports whether only a peer's checkpoint can complete this replica. A
// leader cannot install one, and must first transfer its leadership.
func (f *Fetcher) NeedsCheckpoint() bool { return f.offered.Load() || f.behind.Load() }

// Rebase schedules the installation of a peer's checkpoint.
func (f *Fetcher) Rebase() {
	f.behind.Store(true)
	f.Notify()
}

// SetInstall sets the function that installs a peer's checkpoint. None is installed before.
func (f *Fetcher) SetInstall(fn func(io.Reader) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.install = fn
}

// rebase installs a peer's checkpoint if Rebase was called, or if one replaces a segment that could not be fetched.
func (f *Fetcher) rebase(ctx context.Context, failed []failedFetch) error {
	r, err := f.findCheckpoint(ctx, failed)
	f.offered.Store(r != nil)
	if r == nil {
		return err
	}

	f.mu.Lock()
	install := f.install
	f.mu.Unlock()
	if install == nil || f.IsLeader() {
		return r.Close()
	}

	if err := errors.Join(install(r), r.Close()); err != nil {
		return fmt.Errorf("repair: install a peer's checkpoint: %w", err)
	}

	f.mu.Lock()
	clear(f.unavailable)
	clear(f.lost)
	f.mu.Unlock()

	f.behind.Store(false)
	f.offered.Store(false)
	f.metrics.Rebased.Add(1)
	f.Logger.Info().Uint32("data_group", f.Group).Msg("installed a peer's checkpoint because segments that this replica needs have been compacted or deleted")
	return nil
}

// findCheckpoint opens the checkpoint that rebase installs, or returns nil. It records which of the
// segments are lost.
func (f *Fetcher) findCheckpoint(ctx context.Context, failed []failedFetch) (io.ReadCloser, error) {
	if f.behind.Load() {
		r, err := f.source.Segment(ctx, f.Group, CheckpointID(0), 0)
		if err != nil {
			return nil, fmt.Errorf("repair: fetch a peer's checkpoint: %w", err)
		}
		return r, nil
	}

	for _, segment := range failed {
		if st, ok := f.store.Log().Segment(segment.id); !ok || !st.Missing {
			continue // Raft has installed a checkpoint meanwhile
		}

		r, err := f.source.Segment(ctx, f.Group, CheckpointID(segment.id), 0)
		switch {
		case err == nil:
			f.setLost(segment.id, false)
			return r, nil
		case segment.noCopy && errors.Is(err, fs.ErrNotExist):
			f.setLost(segment.id, true)
		}
	}
	return nil, nil // Step reports the errors of the fetches
}

func (f *Fetcher) setLost(id uint64, lost bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lost[id] = lost
}
