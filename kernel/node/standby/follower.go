package standby

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// cutInterval is the least time between two requests for a cut.
	cutInterval = 200 * time.Millisecond
	// pollInterval is how often the standby checks its logs, and looks for a request of the operator.
	pollInterval = 50 * time.Millisecond
	// maxPending limits the cuts that wait for the logs. Beyond it, every second one is dropped.
	maxPending = 512
	// stallTime is how long the cut must have stood still before the status says why.
	stallTime = 2 * time.Second
	// idleStoreInterval is how often a cut is stored if only its time has changed.
	idleStoreInterval = 10 * time.Second
)

// pendingCut is a cut that the logs may not have reached.
type pendingCut struct {
	*cluster.Cut
	askedAt time.Time // on this machine's monotonic clock; the cut is of a later moment
}

// progress is what a follower has reached. It is a value.
type progress struct {
	wholeState
	askedAt  time.Time // of the cut; zero if it is from before the replicas were opened
	mustSave bool      // the cut cannot advance until the state is saved
	waiting  string    // why the last attempt has not advanced the cut
}

// following reports whether the open replicas are whole.
func (p progress) following() bool { return p.cut != nil && !p.saved }

// follower advances the cut of a standby while its replicas are open. It is safe for concurrent use.
type follower struct {
	dir    directory
	limits raftgroup.ApplyLimits
	node   *node.Node // set before run

	mu         sync.Mutex
	state      progress
	received   []pendingCut // not yet taken by advance
	failure    error        // of the last request for a cut
	answeredAt time.Time    // when the last request that has returned a cut was sent

	// Only the goroutine of run uses these fields.
	pending      []pendingCut // oldest first
	lastCutAt    time.Time    // when the last cut arrived, or run began
	lastCutBytes int64        // the bytes that had been appended to the log by then
	stored       *cluster.Cut // what the last write has put into the cut file; nil if that is unknown
	storedAt     time.Time
}

// load reads the stored state, and sets the limits for it.
func (f *follower) load() error {
	whole, err := f.dir.whole()
	if err != nil {
		return err
	}
	state := progress{wholeState: whole}
	f.setProgress(state)

	if !state.following() {
		f.limits.SetPaused(false)
		return nil
	}
	if !f.limits.Protect(whole.cut.Positions) {
		return fmt.Errorf("a replica is ahead of %s; delete that file, so that the standby takes a new cut", f.dir.file(cutFileName))
	}
	f.limits.Advance(whole.cut.Positions)
	return f.dir.dropSaved()
}

func (f *follower) progress() progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

func (f *follower) setProgress(p progress) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state = p
}

// run follows the cluster until ctx ends.
func (f *follower) run(ctx context.Context) {
	var asking sync.WaitGroup
	defer asking.Wait()
	asking.Go(func() { f.requestCuts(ctx) })

	f.noteCut()
	for wakeup.Sleep(ctx, pollInterval) {
		f.setProgress(f.advance(f.progress()))
	}

	// Store the newest cut before stopping. A promotion reads the cut's time from the file, and an old time would overstate
	// the loss.
	p := f.progress()
	isFileOutdated := f.stored != nil && f.stored != p.cut
	if p.following() && isFileOutdated {
		_ = f.store(p.cut) // after a failure the file still has a valid cut
	}
}

func (f *follower) requestCuts(ctx context.Context) {
	for ctx.Err() == nil {
		asked := time.Now()
		cut, err := f.node.Cluster.RequestCut(ctx)

		f.mu.Lock()
		f.failure = err
		if err == nil {
			f.answeredAt = asked
		}
		if err == nil && len(f.received) < maxPending {
			f.received = append(f.received, pendingCut{cut, asked})
		}
		f.mu.Unlock()

		wakeup.Sleep(ctx, cutInterval-time.Since(asked))
	}
}

// takeReceived adds the new cuts to the pending ones, and returns the error of the last request.
func (f *follower) takeReceived() error {
	if len(f.pending) > maxPending {
		kept := f.pending[:0]
		for i := 0; i < len(f.pending); i += 2 {
			kept = append(kept, f.pending[i])
		}
		f.pending = kept
	}

	f.mu.Lock()
	received, failure := f.received, f.failure
	f.received = nil
	f.mu.Unlock()

	if len(received) > 0 {
		f.pending = append(f.pending, received...)
		f.noteCut()
	}
	return failure
}

func (f *follower) noteCut() {
	f.lastCutAt = time.Now()
	f.lastCutBytes = f.node.WAL.Stats().AppendedBytes
}

// logGrowsWithoutCuts reports whether the cluster goes on writing although it takes no cuts, as it does while one of its
// data groups has no leader. Entries stay in the log until they are applied, so waiting for a cut would fill the disk.
func (f *follower) logGrowsWithoutCuts() bool {
	return time.Since(f.lastCutAt) >= kernel.StandbyLagLimit &&
		f.node.WAL.Stats().AppendedBytes-f.lastCutBytes >= datadir.LogUnit(f.dir.fs, f.dir.path)
}

// advance stores the newest cut that the replicas have reached, if there is one, and returns the new progress.
func (f *follower) advance(p progress) progress {
	failure := f.takeReceived()
	p.waiting = ""
	mustApply := f.logGrowsWithoutCuts()
	if mustApply && !p.following() {
		f.pending = nil
		f.limits.SetPaused(false)
	}

	if len(f.pending) > 0 {
		newest := f.pending[len(f.pending)-1].Cut
		if p.following() {
			p = f.adopt(p)
			p.mustSave = !f.hasReplicasOf(newest)
		} else {
			p = f.finishCopy(p, newest)
		}
	}

	p.mustSave = p.following() && (p.mustSave || mustApply || f.limits.Refused()) && !f.limits.Diverged()
	if failure != nil {
		p.waiting = failure.Error()
	}
	return p
}

// finishCopy tries to make copying replicas whole. They apply entries as they arrive, so at any time some are beyond
// each cut that the others have reached. Once they lack no file and are close to the cluster, they therefore pause until
// their logs have reached a later cut.
func (f *follower) finishCopy(p progress, newest *cluster.Cut) progress {
	p.waiting = f.lacks(newest)
	isClose := !slices.ContainsFunc(f.pending[0].Positions, func(at raftgroup.Position) bool {
		log := f.log(at.Group)
		return log != nil && log.Epoch() == at.Epoch && log.LastIndex() < at.Index
	})
	if p.waiting == "" && !isClose {
		p.waiting = "it is copying checkpoints and logs"
	}

	f.limits.SetPaused(p.waiting == "")
	if p.waiting != "" {
		return p
	}
	return f.adopt(p)
}

// adopt makes the newest pending cut that the logs have reached the standby's state, and returns the new progress. If it
// cannot, the state stays as it is, and the next poll tries again.
//
// A promotion can drop the log entries after the stored cut, but cannot undo an entry that was applied. So no replica may
// ever be beyond the stored cut, and the order of the steps is fixed: stop the replicas, store the cut, and only then let
// them apply up to it.
func (f *follower) adopt(p progress) progress {
	endsCopy := !p.following()

	// The cuts and the logs arrive independently, so the newest cuts are often ahead of some log.
	i, waiting := f.newestReached()
	p.waiting = cmp.Or(waiting, p.waiting)
	if i < 0 {
		return p
	}
	next := f.pending[i]

	// Protect makes the replicas refuse checkpoints. It fails if a copying replica has already passed the cut, and a later
	// cut will then do.
	if !f.limits.Protect(next.Positions) {
		return p
	}

	// Until Protect, a copying replica could install a checkpoint. That replaces its log, and may name segments that it
	// has yet to fetch, so the earlier checks are repeated.
	_, lags := f.firstLagging(next.Cut)
	if lags || (endsCopy && f.lacks(next.Cut) != "") {
		return p
	}

	if endsCopy || f.mustStore(next.Cut) {
		if err := f.store(next.Cut); err != nil {
			// A failed write may still have left the file. It would declare the replicas whole while they go on copying, so
			// the node stops if it cannot delete the file.
			if endsCopy && f.dir.remove(cutFileName) != nil {
				f.node.Fail(err)
			}
			p.waiting = fmt.Sprintf("it cannot store its position: %v", err)
			return p
		}
	}

	f.limits.Advance(next.Positions)
	f.pending = slices.Delete(f.pending, 0, i+1)

	// The replicas are whole again, so the state that was saved before the copy only takes up space.
	if endsCopy {
		if err := f.dir.dropSaved(); err != nil {
			f.node.Fail(fmt.Errorf("delete the saved state: %w", err))
		}
	}
	return progress{wholeState: wholeState{cut: next.Cut}, askedAt: next.askedAt, waiting: p.waiting}
}

// newestReached returns the index of the newest pending cut whose entries are all in the logs, or -1. If a later cut is
// pending, waiting says what the next one waits for.
func (f *follower) newestReached() (index int, waiting string) {
	for i, cut := range slices.Backward(f.pending) {
		group, lags := f.firstLagging(cut.Cut)
		if !lags {
			return i, waiting
		}
		waiting = fmt.Sprintf("it waits for the log of %s", kernel.Location{Group: group})
	}
	return -1, waiting
}

// mustStore reports whether a cut must be written to the cut file. The cuts of an idle cluster differ only in their times,
// on which nothing but reports depends, so most of those are not worth a sync.
func (f *follower) mustStore(cut *cluster.Cut) bool {
	isSame := f.stored != nil && f.stored.Sealed == cut.Sealed && slices.Equal(f.stored.Positions, cut.Positions)
	return !isSame || time.Since(f.storedAt) >= idleStoreInterval
}

// store writes the cut file.
func (f *follower) store(cut *cluster.Cut) error {
	f.stored = nil // after a failure, the file may hold either cut
	if err := f.dir.write(cutFileName, cutFile{Raft: f.node.ID(), Cut: cut}); err != nil {
		return err
	}

	f.stored = cut
	f.storedAt = time.Now()
	return nil
}

// log returns the Raft group of an open replica, or nil.
func (f *follower) log(group uint32) *raftgroup.Group {
	if group == metasvc.CatalogGroup {
		return f.node.Catalog.Raft()
	}
	if replica, ok := f.node.Replica(group); ok {
		return replica.Raft()
	}
	return nil
}

// firstLagging returns a group whose log lacks its position in a cut, if there is one.
func (f *follower) firstLagging(cut *cluster.Cut) (group uint32, found bool) {
	for _, at := range cut.Positions {
		if log := f.log(at.Group); log == nil || !log.Has(at) {
			return at.Group, true
		}
	}
	return 0, false
}

// hasReplicasOf reports whether each group of a cut has an open replica of the right epoch.
func (f *follower) hasReplicasOf(cut *cluster.Cut) bool {
	return !slices.ContainsFunc(cut.Positions, func(at raftgroup.Position) bool {
		log := f.log(at.Group)
		return log == nil || log.Epoch() != at.Epoch
	})
}

// damagedGroups returns the data groups that have lost a segment since the replicas became whole.
func (f *follower) damagedGroups() (groups []uint32) {
	if !f.progress().following() {
		return nil
	}

	for _, r := range f.node.Replicas() {
		if !r.Store.FullyReplicated() {
			groups = append(groups, r.ID)
		}
	}
	return groups
}

// lacks says what the replicas need, other than log entries, to be whole at a cut. It returns "" if that is nothing.
func (f *follower) lacks(cut *cluster.Cut) string {
	replicas := f.node.Replicas()
	if !f.hasReplicasOf(cut) || len(replicas)+1 != len(cut.Positions) {
		return "it is creating or deleting replicas"
	}

	var missing int64
	complete := true
	for _, r := range replicas {
		complete = complete && r.Store.FullyReplicated()
		missing += r.Store.MissingBytes()
	}
	if !complete {
		return fmt.Sprintf("it has yet to fetch %s of segments", humanize.IBytes(uint64(missing)))
	}
	return ""
}
