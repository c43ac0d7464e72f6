package leader

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A split is the last entry of a term, so for clients it is a leader change in both groups. The leader
// that sees the request in the catalog stops serving, logs the split and starts an election. The next
// leader of either group commits the catalog's switch before it serves, so no leader ever serves with a
// view and a store that disagree about what the group owns.
//
// Until it is logged, a split can be withdrawn, on request or because it keeps failing. The withdrawal is a
// log entry too, and the earlier of the two wins. The catalog drops the request only after that entry, so
// no leader with an outdated view can split a group of which the catalog says that it stays whole.

const (
	// splitRetry is the pause after a failed attempt to split. Each attempt may cost clients a leader change.
	splitRetry = 5 * time.Second
	// splitPatience is how long a leader repeats a split that fails before it withdraws it.
	splitPatience = time.Minute
	// splitPoll is how often a new leader checks whether its replica has written the files of a split.
	splitPoll = 5 * time.Millisecond
	// campaignRetry is the pause before a leader that has resigned asks for an election again.
	campaignRetry = time.Second
)

// OnSplit adds a hook that selects the keys which leave in a split. change is what the catalog will
// apply. After the split the source must not write those keys. fn must not block.
func (h *Host) OnSplit(fn func(state *catalog.State, change *catalog.FinishSplit) []store.KeySelector) {
	h.onSplit = append(h.onSplit, fn)
}

// finishSplit waits until the store's last split has its files and is in the view. It returns false if
// the term ends first.
func (l *Leader) finishSplit() bool {
	h := l.host
	group, note, pending := l.store.LastSplit()
	for pending && wakeup.Sleep(l.ctx, splitPoll) {
		_, _, pending = l.store.LastSplit()
	}

	for l.ctx.Err() == nil && group != 0 && !h.cfg.View.State().SplitDone(group) {
		command, err := catalog.DecodeCommand(note)
		if err == nil {
			err = h.cfg.Commit(l.ctx, command.Ops...)
		}
		if err != nil && l.ctx.Err() == nil && !h.cfg.View.State().SplitDone(group) {
			l.Tasks().Report(splitTask, err)
			h.cfg.Logger.Warn().Err(err).Uint32("data_group", l.location.Group).
				Msg("failed to record a split in the catalog; the data group does not serve until it succeeds")
			wakeup.Sleep(l.ctx, retryWait)
		}
	}
	return l.ctx.Err() == nil
}

// runSplits carries out or withdraws the splits that the catalog requests during the term.
func (l *Leader) runSplits() {
	h := l.host
	for l.ctx.Err() == nil {
		h.mu.Lock()
		advanced, failure := h.advanced, h.splitFailures[l.location.Group]
		h.mu.Unlock()

		request, ok := h.cfg.View.State().PendingSplit(l.location.Group)
		var retry <-chan time.Time
		switch {
		case !ok:
		case request.Withdrawing || l.store.SplitWithdrawn(request.Group) || failure.lasts(request):
			l.withdrawSplit(request)
			continue
		case time.Since(failure.last) < splitRetry:
			retry = time.After(splitRetry - time.Since(failure.last))
		default:
			l.attemptSplit(request)
			continue
		}

		select {
		case <-advanced:
		case <-retry:
		case <-l.ctx.Done():
		}
	}
}

// attemptSplit ends the term with a split, unless its preparation fails or a withdrawal is requested meanwhile.
func (l *Leader) attemptSplit(request *catalog.Split) {
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()

	withdrawing := func(state *catalog.State) bool {
		pending, ok := state.PendingSplit(request.Source)
		return !ok || pending.Group != request.Group || pending.Withdrawing
	}
	unwatch := l.host.cfg.View.Watch(func(_, state *catalog.State, _ []catalog.Op) {
		if withdrawing(state) {
			cancel()
		}
	})
	s, err := l.prepareSplit(ctx, request)
	unwatch()

	switch {
	case l.ctx.Err() != nil || withdrawing(l.host.cfg.View.State()):
	case err != nil:
		l.splitFailed(request, err)
	default:
		l.split(request, s)
	}
}

// withdrawSplit logs the withdrawal of a split and then drops it from the catalog. After a failure it pauses.
func (l *Leader) withdrawSplit(request *catalog.Split) {
	h := l.host
	log := h.cfg.Logger.With().Uint32("data_group", request.Source).Uint32("new_data_group", request.Group).Logger()
	err := l.store.WithdrawSplit(l.ctx, l.term, request.Group)
	if err == nil {
		err = h.cfg.Commit(l.ctx, catalog.DropSplit{Group: request.Group})
	}
	if err != nil {
		if l.ctx.Err() == nil {
			log.Warn().Err(err).Msg("failed to withdraw a split; will retry")
		}
		wakeup.Sleep(l.ctx, retryWait)
		return
	}

	log.Info().Msg("withdrew a split")
	h.workers.Go(func() {
		for {
			err := l.store.DeleteSplitCopies(l.ctx, request.Group)
			if err == nil {
				return
			}
			log.Warn().Err(err).Msg(
				"failed to delete the objects of a withdrawn split from the bucket; retrying while this node leads")
			if !wakeup.Sleep(l.ctx, splitPatience) {
				return
			}
		}
	})
}

// splitFailure records the times of this node's first and last failed attempts at one split.
type splitFailure struct {
	group       uint32 // the data group that the split would create
	first, last time.Time
}

// lasts reports whether the requested split has failed for splitPatience.
func (f splitFailure) lasts(request *catalog.Split) bool {
	return f.group == request.Group && f.last.Sub(f.first) >= splitPatience
}

func (l *Leader) splitFailed(request *catalog.Split, err error) {
	h := l.host
	h.cfg.Logger.Warn().Err(err).Uint32("data_group", request.Source).Uint32("new_data_group", request.Group).
		Msg("failed to split a data group; will retry")
	h.mu.Lock()
	defer h.mu.Unlock()

	failure := h.splitFailures[request.Source]
	if failure.group != request.Group {
		failure = splitFailure{group: request.Group, first: time.Now()}
	}
	failure.last = time.Now()
	h.splitFailures[request.Source] = failure
}

// prepareSplit does the parts of a split that can run while the leader still serves clients.
func (l *Leader) prepareSplit(ctx context.Context, request *catalog.Split) (*store.Split, error) {
	if err := l.SyncCatalog(ctx); err != nil { // for the inbox topics that earlier leaders have created
		return nil, err
	}
	s := new(store.Split)
	l.describeSplit(request, s)
	err := l.store.PrepareSplit(ctx, l.term, s)
	for _, slots := range request.Slots {
		inbox, exists := l.host.cfg.View.State().Topic(slots.Tenant, kernel.Inbox, routing.InboxTopic(request.Source))
		if err == nil && exists && l.inboxes != nil {
			err = l.inboxes.CheckSplit(inbox.ID)
		}
	}
	return s, err
}

// describeSplit sets the fields of s that follow from the view and the members of the group.
func (l *Leader) describeSplit(request *catalog.Split, s *store.Split) {
	h := l.host
	state := h.cfg.View.State()
	change := catalog.FinishSplit{Split: *request, Epoch: l.store.Raft().Epoch()}
	s.Group = request.Group
	s.Epoch = change.Epoch
	s.Members = l.store.Raft().Voters()
	for _, m := range s.Members {
		change.Replicas = append(change.Replicas, m.ID)
	}
	s.Members = append(s.Members, l.store.Raft().Standbys()...)

	s.Topics = nil
	for _, t := range request.Topics {
		s.Topics = append(s.Topics, store.SplitTopic{ID: t.ID, Partitions: t.Partitions})
	}

	change.Split.Slots = slices.DeleteFunc(slices.Clone(request.Slots), func(slots catalog.SplitSlots) bool {
		return state.TenantCreated(slots.Tenant) != slots.Created
	})

	for _, slots := range change.Split.Slots {
		if t, ok := state.Topic(slots.Tenant, kernel.Inbox, routing.InboxTopic(request.Source)); ok {
			inbox := catalog.InboxCopy{From: t.ID, ID: kernel.NewTopicID(), Name: routing.InboxTopic(request.Group)}
			change.Inboxes = append(change.Inboxes, inbox)
			s.Topics = append(s.Topics, store.SplitTopic{ID: inbox.From, CopyID: inbox.ID})
		}
	}

	s.Keys = nil
	for _, fn := range h.onSplit {
		s.Keys = append(s.Keys, fn(state, &change)...)
	}
	s.Note = (&catalog.Command{Ops: []catalog.Op{change}}).Append(nil)
}

// split ends the term with a prepared split.
func (l *Leader) split(request *catalog.Split, s *store.Split) {
	h := l.host
	h.cfg.Logger.Info().Uint32("data_group", request.Source).Uint32("new_data_group", request.Group).Msg("splitting a data group")
	l.endAlone()
	resume := h.Yield(l.ctx, l.location.Group)
	resigned := l.store.Resign(l.term) == nil
	l.cancel()
	if resigned {
		l.describeSplit(request, s) // again, now that this leader can create no more topics
		if err := l.store.LogSplit(h.ctx, l.term, s); err != nil && h.ctx.Err() == nil {
			l.splitFailed(request, err)
		}
	}

	resume()
	for resigned && !errors.Is(l.store.Raft().Campaign(l.term), raftgroup.ErrNotLeader) {
		resigned = wakeup.Sleep(h.ctx, campaignRetry)
	}
}

// endAlone makes Alone return false, and logs the holders that a group without other replicas has left unlogged. The
// leaders after a split need them to accept claims.
func (l *Leader) endAlone() {
	if !l.alone.Swap(false) {
		return
	}
	l.mu.Lock()
	groups := slices.Collect(maps.Values(l.groups))
	l.mu.Unlock()
	var logging sync.WaitGroup
	for _, g := range groups {
		logging.Go(func() { _ = l.logHolders(g) }) // after a failure the records are delivered again
	}
	logging.Wait()
}

// checkMoved returns rpc.ErrMoved if the view has a partition in another data group.
func (l *Leader) checkMoved(p datagroup.Partition) error {
	t, ok := l.host.cfg.View.State().TopicByID(p.Topic)
	if ok && p.Index >= 0 && p.Index < t.Partitions && t.LocationOf(p.Index) != l.location {
		return rpc.ErrMoved
	}
	return nil
}
