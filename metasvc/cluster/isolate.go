package cluster

import (
	"context"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// settleTime is how long Isolate waits for a data group that is changing its replicas.
const settleTime = operateTime * 3 / 4

// Isolate splits a topic off into a dedicated data group, unless it is in one, and returns that group once
// it has a leader. Errors: CodeNotFound, CodePrecondition and CodeInvalid (no effect), CodeUnavailable, and
// CodeUnknown if the split is still pending after operateTime.
func (mgr *Manager) Isolate(ctx context.Context, topic kernel.TopicID) (group uint32, err error) {
	ctx, cancel := context.WithTimeout(ctx, operateTime)
	defer cancel()

	for begun := time.Now(); ; {
		out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_ISOLATE, Topic: topic[:]})
		if err != nil {
			return 0, err
		}

		// The pending split may be another one, or the group may not be settled. The request is then repeated.
		requested := false
		done := mgr.await(ctx, func(s *catalog.State) bool {
			t, ok := s.TopicByID(topic)
			if !ok {
				return s.Revision() >= out.Index
			}
			split, pending := s.PendingSplit(t.Location.Group)
			requested = requested || (pending && split.Dedicated && split.Lists(topic))
			group = dedicatedGroup(s, t)
			return s.Revision() >= out.Index && !pending
		})

		switch {
		case !done:
			return 0, kernel.NewError(kernel.CodeUnknown, "the split is not finished and continues; check trivium cluster status")
		case group != 0:
			_, _ = mgr.awaitLeader(ctx, group) // the split is done even if the election takes longer
			return group, nil
		case requested:
			return 0, kernel.NewError(kernel.CodePrecondition,
				"the split was withdrawn; the log of the data group's leader has the reason")
		case time.Since(begun) > settleTime:
			return 0, kernel.NewError(kernel.CodeUnavailable,
				"the topic's data group is changing its replicas; try again when trivium cluster status shows that it is done")
		}
		wakeup.Sleep(ctx, operatePause)
	}
}

// dedicatedGroup returns the dedicated data group that has all partitions of a topic, or 0.
func dedicatedGroup(s *catalog.State, t *kernel.Topic) uint32 {
	if g, ok := s.DataGroup(t.Location.Group); ok && g.Dedicated && len(t.Locations()) == 1 {
		return g.ID
	}
	return 0
}

// requestIsolation runs on the catalog leader. It begins the split unless the topic's group has a pending
// one or is not settled, and returns the catalog's revision.
func (mgr *Manager) requestIsolation(ctx context.Context, topic kernel.TopicID) (uint64, error) {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()

	cat := mgr.replicas.Load().Catalog
	state := cat.State()
	t, ok := state.TopicByID(topic)
	if !ok {
		return 0, kernel.Errorf(kernel.CodeNotFound, "topic", topic.String(), "the topic does not exist")
	}

	_, pending := state.PendingSplit(t.Location.Group)
	switch {
	case !state.CanLeave(t):
		return 0, kernel.Errorf(kernel.CodePrecondition, "topic", t.Name,
			"'%s' is stored on the node of its connection, not in a data group", t.Name)
	case len(t.Locations()) > 1:
		return 0, kernel.Errorf(kernel.CodePrecondition, "topic", t.Name,
			"the partitions of '%s' are in several data groups, and groups do not merge", t.Name)
	case pending || dedicatedGroup(state, t) != 0:
		return state.Revision(), nil
	}

	if ready, err := mgr.readyToSplit(t.Location.Group); !ready {
		return state.Revision(), err
	}

	split := catalog.Split{
		Source:    t.Location.Group,
		Group:     state.NextDataGroupID(),
		Topics:    []catalog.SplitTopic{{ID: topic}},
		Dedicated: true,
	}
	res, err := cat.Do(ctx, catalog.BeginSplit{Split: split})
	return res.Revision, err
}

// readyToSplit reports whether a data group is settled. The error is CodePrecondition if a split could raise a disk alarm.
func (mgr *Manager) readyToSplit(group uint32) (bool, error) {
	v := mgr.view()
	p := mgr.newPlanner(v, time.Now())
	for _, g := range p.Groups {
		if g.ID != group {
			continue
		}
		if id := p.Cramped(g); id != "" {
			return false, kernel.NewError(kernel.CodePrecondition,
				"node %s has no room to split data group %d, which takes up to %s for a while",
				v.name(id), group, humanize.IBytes(uint64(g.Peak())))
		}
		return g.Settled(), nil
	}
	return false, nil
}
