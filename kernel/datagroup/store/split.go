package store

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
)

// A leader splits its group in three calls: PrepareSplit while it serves, then Resign and LogSplit. The
// group serves again in its next term. See docs/internals/cluster.md.

var (
	errIncomplete         = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "the leader is still fetching segments"}
	errIncompleteMajority = &kernel.Error{
		Code:   kernel.CodeUnavailable,
		Detail: "most replicas are down or still fetching segments",
	}
)

// PrepareSplit does the slow parts of a split while the replica serves in term. It needs s.Group and
// s.Topics, and sets s.Copied. After it has succeeded, the replica moves no segments to the
// object store for the rest of the term.
func (rep *Replica) PrepareSplit(ctx context.Context, term uint64, s *Split) error {
	if rep.disk.low.Load() {
		return errLowDisk
	}
	if !rep.majorityIsComplete(ctx) {
		return errIncompleteMajority
	}

	err := rep.copySegments(ctx, s) // most objects are copied while uploads go on
	if err != nil {
		return err
	}

	rep.tierHeld.Store(true)
	// This flush leaves little for the split's own flush to write. It is also ordered after the uploads that were
	// logged.
	flushed, err := rep.prop.commandIn(term, fsm.FlushCommand())
	if err == nil {
		_, err = result(ctx, flushed)
	}
	if err == nil {
		err = rep.awaitFlush(ctx)
	}
	if err == nil {
		err = rep.copySegments(ctx, s)
	}
	rep.tierHeld.Store(err == nil && rep.leading.Load() == term)
	return err
}

// majorityIsComplete reports whether the new group of a split would get a quorum at once. A replica that
// lacks segments creates its part of that group only after it has fetched them.
func (rep *Replica) majorityIsComplete(ctx context.Context) bool {
	status, ok := rep.cfg.Raft.Source.(ReplicaStatus)
	if !ok || rep.onlyCopy() {
		return true
	}

	whole := status.FullyReplicated(ctx, rep.cfg.ID)
	voters := rep.Raft().Voters()
	complete := 0
	for _, voter := range voters {
		if voter.ID == rep.cfg.Raft.NodeID || slices.Contains(whole, voter.ID) { // copySegments checks this replica
			complete++
		}
	}
	return complete > len(voters)/2
}

// copySegments copies the remote segments that the new group of s needs, except those in s.Copied.
func (rep *Replica) copySegments(ctx context.Context, s *Split) error {
	records := rep.fsm.Log()
	used, _, complete := rep.segmentsOf(s)
	if !complete || !rep.FullyReplicated() {
		return errIncomplete
	}

	copied := setOf(s.Copied)
	remote := slices.DeleteFunc(used, func(meta log.SegmentMeta) bool {
		_, uploaded := records.RemoteSegment(meta.ID)
		return !uploaded || copied[meta.ID]
	})
	if len(remote) == 0 {
		return nil
	}
	if rep.tier == nil {
		return kernel.NewError(kernel.CodePrecondition,
			"some segments are in the object store, but none is configured; set object_store.bucket")
	}
	if err := rep.tier.CopyTo(ctx, s.Group, remote); err != nil {
		return err
	}

	for _, meta := range remote {
		s.Copied = append(s.Copied, meta.ID)
	}
	return nil
}

func setOf(ids []uint64) map[uint64]bool {
	set := make(map[uint64]bool, len(ids))
	for _, id := range ids {
		set[id] = true
	}
	return set
}

// segmentsOf divides the segments by whether the new group of s needs them. complete reports that none is
// missing; a missing one counts as used.
func (rep *Replica) segmentsOf(s *Split) (used []log.SegmentMeta, unused []uint64, complete bool) {
	var partitions []uint64
	for _, t := range s.Topics {
		for _, p := range rep.partitions(t.ID) {
			if t.Includes(p.Index) {
				partitions = append(partitions, uint64(p.ID))
			}
		}
	}
	rep.fsm.Lock()
	defer rep.fsm.Unlock()
	records := rep.fsm.Log()
	used, unused = records.SegmentsOf(partitions)
	return used, unused, records.Complete()
}

// Resign stops serving in term as if it had ended, although the node still leads the Raft group. The
// caller must then start an election. Resign returns CodeUnavailable if the term is over.
func (rep *Replica) Resign(term uint64) error {
	rep.leadership.mu.Lock()
	defer rep.leadership.mu.Unlock()
	if rep.leading.Load() != term {
		return errNotLeading
	}
	rep.onUnlead()
	return nil
}

// LogSplit logs a split after Resign, as the last entry of term, and waits until it is applied. Errors:
// CodePrecondition and CodeUnavailable (no effect), CodeUnknown.
func (rep *Replica) LogSplit(ctx context.Context, term uint64, s *Split) error {
	applied, err := rep.proposeSplit(term, s)
	if err == nil {
		_, err = result(ctx, applied)
	}
	return err
}

// proposeSplit proposes the split command. It sets s.Omitted only now, because s may have more topics than when it was
// prepared.
func (rep *Replica) proposeSplit(term uint64, s *Split) (<-chan fsm.CommandResult, error) {
	_, unused, _ := rep.segmentsOf(s)
	copied := setOf(s.Copied) // the new group must know these objects to delete them
	s.Omitted = slices.DeleteFunc(unused, func(id uint64) bool { return copied[id] })
	return rep.prop.lastCommand(term, fsm.SplitCommand(s))
}

// lastCommand proposes a command in a term in which the proposer has stepped down.
func (p *proposer) lastCommand(term uint64, body []byte) (<-chan fsm.CommandResult, error) {
	p.sendMu.Lock()
	defer p.sendMu.Unlock()

	p.mu.Lock()
	if p.stopped || p.term != 0 {
		p.mu.Unlock()
		return nil, errNotLeading
	}

	e := p.newEntry()
	applied := p.request(e, body)
	p.start(e, term)
	h := entry.Header{Time: p.clock.wall(), Boot: p.boot, Counter: e.proposal.counter, Term: term}
	p.mu.Unlock()
	p.send(e, h)
	return applied, nil
}

// WithdrawSplit logs, as the leader of term, that the split to a new group must not take effect, and ends the
// effect of PrepareSplit. Errors: CodePrecondition if the log has the split, CodeUnavailable (no effect), CodeUnknown.
func (rep *Replica) WithdrawSplit(ctx context.Context, term uint64, group uint32) error {
	applied, err := rep.prop.commandIn(term, fsm.WithdrawSplitCommand(group))
	if err == nil {
		_, err = result(ctx, applied)
	}
	if err == nil {
		rep.tierHeld.Store(false)
	}
	return err
}

// SplitWithdrawn reports whether the replica has applied the withdrawal of the split to a new group.
func (rep *Replica) SplitWithdrawn(group uint32) bool { return rep.fsm.SplitWithdrawn(group) }

// DeleteSplitCopies deletes the objects that PrepareSplit has copied for a split that was withdrawn.
func (rep *Replica) DeleteSplitCopies(ctx context.Context, group uint32) error {
	if rep.tier == nil {
		return nil
	}
	return rep.tier.DeleteCopies(ctx, group)
}

// LastSplit returns the Split.Group and Split.Note of the last split that the replica has applied, which
// may be the one that created its group. group is 0 if there was none. pending reports that the replica
// has yet to create the new group's replica and remove the keys that have left.
func (rep *Replica) LastSplit() (group uint32, note []byte, pending bool) { return rep.fsm.LastSplit() }

// SessionCopies returns the groups that splits of this one have given a copy of a session's QoS 2 state.
// A caller that fences, updates or deletes the session here must do so there too.
func (rep *Replica) SessionCopies(session string) []uint32 { return rep.fsm.SessionCopies(session) }

// dropPartition forgets a partition that has left, and its windows. The shard does not lead.
func (s *shard) dropPartition(p *partition) {
	state := &p.topic.state
	state.parts = slices.DeleteFunc(slices.Clone(state.parts), func(other *partition) bool { return other == p })
	for _, sg := range state.shares {
		windows := slices.DeleteFunc(slices.Clone(sg.windows), func(w *window) bool { return w.part == p })
		sg.windows = windows
		sg.stat.windows.Store(&windows)
		s.markChanged(sg)
	}
}
