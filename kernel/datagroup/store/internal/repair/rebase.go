package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
)

// A replica installs the newest checkpoint of a peer, and continues from there, if its peers have merged or
// deleted a segment that it cannot read, or if it is stuck at a log entry.
//
// A segment is lost only if every peer answers that it has neither an intact copy nor a checkpoint that
// replaces it. Until then the replica does not carry out a split. Its next checkpoint would lack records that a
// peer still has, and that peer would delete them if it installed the checkpoint.

// Stuck describes why a replica is stuck: it can write no checkpoint of its own until it has installed a peer's. The
// value is the Request for that checkpoint, of kind CheckpointAfterMerge or CheckpointAfterCancellation. The zero value
// means that the replica is not stuck.
type Stuck = Request

// NeedsCheckpoint reports whether a peer has a checkpoint that this replica needs. A
// leader cannot install one, and must first transfer its leadership.
func (f *Fetcher) NeedsCheckpoint() bool { return f.offered.Load() }

// SetStuck records what the replica waits for, and reports whether every peer has answered that it cannot send that.
func (f *Fetcher) SetStuck(stuck Stuck) (all bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stuck != stuck {
		f.stuck, f.allStuck = stuck, false
		f.later, f.furthest = nil, 0
		f.Notify()
	}
	return f.allStuck
}

// SetLaterMerges records the log indexes, in order, of the merges that follow the one at which the replica is stuck.
// It keeps the slice. At a leader it returns the first of them that no voter can pass, because each has abandoned
// that merge or an earlier one. Otherwise it returns 0.
func (f *Fetcher) SetLaterMerges(indexes []uint64) (furthest uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.later = indexes
	return f.furthest
}

// findFurthest asks the peers for the result of SetLaterMerges. It starts at the last merge, because a peer that
// may pass that one may pass them all.
func (f *Fetcher) findFurthest(ctx context.Context) (furthest uint64) {
	if !f.IsLeader() {
		return 0
	}

	f.mu.Lock()
	later := f.later
	f.mu.Unlock()

	for _, index := range slices.Backward(later) {
		r, err := f.source.Segment(ctx, f.Group, Request{Kind: CheckpointAfterMerge, Index: index}.ID(), 0)
		if err == nil {
			_ = r.Close() // findCheckpoint asks for it next
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
		furthest = index
	}
	return furthest
}

// Stuck returns what was passed to SetStuck.
func (f *Fetcher) Stuck() Stuck {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stuck
}

// SetInstall sets the function that installs a peer's checkpoint. No checkpoint is installed before this call.
func (f *Fetcher) SetInstall(fn func(io.Reader) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.install = fn
}

// rebase installs a peer's checkpoint if the replica is stuck, or if one replaces a segment that could not be fetched.
func (f *Fetcher) rebase(ctx context.Context, unsent []uint64) error {
	r := f.findCheckpoint(ctx, unsent)
	f.offered.Store(r != nil)
	if r == nil {
		return nil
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
	clear(f.answers)
	f.mu.Unlock()
	f.wanted() // forgets the segments that the checkpoint has replaced, so that the replica is Whole again

	f.offered.Store(false)
	f.metrics.Rebased.Add(1)
	f.Logger.Info().Uint32("data_group", f.Group).
		Msg("installed a peer's checkpoint because this replica cannot read segments that the others have merged or deleted")
	return nil
}

// findCheckpoint opens the checkpoint that rebase installs, or returns nil. It records the answers of the peers.
func (f *Fetcher) findCheckpoint(ctx context.Context, unsent []uint64) io.ReadCloser {
	if !f.hasPeers() {
		return nil
	}

	if stuck := f.Stuck(); stuck != (Stuck{}) {
		furthest := f.findFurthest(ctx)
		r, err := f.source.Segment(ctx, f.Group, stuck.ID(), 0)

		f.mu.Lock()
		f.allStuck = f.stuck == stuck && errors.Is(err, fs.ErrNotExist)
		f.furthest = 0
		if f.stuck == stuck && err != nil { // with a checkpoint, this replica may still carry out the later merges
			f.furthest = furthest
		}
		f.mu.Unlock()
		if err == nil {
			return r
		}
	}

	for _, id := range unsent {
		if _, listed := f.store.Log().Segment(id); !listed {
			continue // Raft has installed a checkpoint meanwhile
		}

		r, err := f.source.Segment(ctx, f.Group, Request{Kind: CheckpointWithout, Index: id}.ID(), 0)
		f.noteReplacement(id, errors.Is(err, fs.ErrNotExist))
		if err == nil {
			return r
		}
	}
	return nil
}

// noteReplacement records whether every peer has answered that no checkpoint replaces a segment.
func (f *Fetcher) noteReplacement(id uint64, none bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	switch {
	case f.answers[id] < noCopy:
	case none:
		f.answers[id] = lost
	default:
		f.answers[id] = noCopy
	}
}
