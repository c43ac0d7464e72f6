package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// operatePause is the delay between attempts of an operation.
	operatePause = 300 * time.Millisecond
	// minTries is the minimum number of attempts. If the leader does not respond, attempts
	// continue until an election has had time to finish, because followers keep reporting a
	// dead leader for a while.
	minTries = 5
	// operateTime is the overall timeout of an operation.
	operateTime = 30 * time.Second
	// leaderTime is how long an operation waits for an election.
	leaderTime = 5 * time.Second
	// pollInterval is how often an operation checks whether it has taken effect.
	pollInterval = 50 * time.Millisecond
)

var (
	errLeaderChanged = kernel.NewError(kernel.CodeUnavailable, "the leader has changed")
	errStarting      = kernel.NewError(kernel.CodeUnavailable, "the node is starting")
)

// Barrier asks the leader of a group for a log index that covers every write confirmed
// before the call.
func (mgr *Manager) Barrier(ctx context.Context, group uint32) (uint64, error) {
	out, err := mgr.operateAt(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_BARRIER, Group: group})
	if kernel.CodeOf(err) == kernel.CodeUnknown { // a barrier changes nothing
		err = kernel.NewError(kernel.CodeUnavailable, "%v", err)
	}
	return out.GetIndex(), err
}

// operate runs an operation on the leader of its group, retrying across leader changes. It
// returns CodeUnknown if an attempt may have succeeded and no later one was answered.
func (mgr *Manager) operate(ctx context.Context, op *clusterpb.Operation) (*clusterpb.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, operateTime)
	defer cancel()

	unknown := false
	for try, begun := 1, time.Now(); ; try++ {
		out, err := mgr.operateAt(ctx, op)
		if !kernel.UnavailableOrUnknown(err) {
			return out, err
		}

		unanswered := kernel.CodeOf(err) == kernel.CodeUnknown
		unknown = unknown || unanswered
		_, noLeader := errors.AsType[leaderless](err)

		retry := !noLeader && (try < minTries || (unanswered && time.Since(begun) < leaderTime))
		switch {
		case retry && wakeup.Sleep(ctx, operatePause):
			op.Again = true
		case unknown:
			return nil, kernel.NewError(kernel.CodeUnknown,
				"the outcome is unknown, and the operation may still complete; check trivium cluster status: %v", err)
		default:
			return nil, err
		}
	}
}

// operateAt runs an operation on the current leader of its group.
func (mgr *Manager) operateAt(ctx context.Context, op *clusterpb.Operation) (*clusterpb.Outcome, error) {
	leader, err := mgr.awaitLeader(ctx, op.Group)
	if err != nil {
		return nil, err
	}
	if leader == mgr.Self().Raft {
		return mgr.execute(ctx, leader, op)
	}

	address, err := mgr.resolve(leader)
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "node", leader, "%v", err)
	}

	out, _, err := call(ctx, mgr, leader, address, clusterpb.NodeClient.Operate, op)
	if err != nil {
		return nil, kernel.NewError(kernel.CodeUnknown, "no response from the leader of %s: %v",
			kernel.Location{Group: op.Group}, err)
	}
	return out, out.Error.Err()
}

// leaderless wraps the error of an operation that timed out waiting for an election.
type leaderless struct{ error }

func (l leaderless) Unwrap() error { return l.error }

// leaderless returns an error that reports how many voters of a group are reachable.
func (v *view) leaderless(group uint32) error {
	g, _ := v.group(group)
	up, including := 0, ""
	for _, id := range g.GetVoters() {
		up += count(v.answers(id))
		if id == v.self {
			including = ", including this node"
		}
	}

	remedy := "trivium recover --force-new-cluster continues with one node"
	if group != metasvc.CatalogGroup {
		remedy = fmt.Sprintf("trivium cluster force-quorum %d continues with one replica", group)
	}
	return leaderless{kernel.NewError(kernel.CodeUnavailable, "%s has no leader: of its %d voters, %d are reachable%s; "+
		"changes require a quorum; if the quorum is lost permanently, %s",
		kernel.Location{Group: group}, len(g.GetVoters()), up, including, remedy)}
}

// awaitLeader waits until a group has a leader and returns its Raft ID.
func (mgr *Manager) awaitLeader(ctx context.Context, group uint32) (string, error) {
	if mgr.replicas.Load() == nil {
		return "", errStarting
	}

	timeout := time.After(leaderTime)
	for {
		changed := mgr.cfg.Leaders.Changed()
		if leader, _ := mgr.cfg.Leaders.Get(group); leader != "" {
			return leader, nil
		}
		select {
		case <-changed:
			continue
		case <-timeout:
		case <-ctx.Done():
		}
		return "", mgr.view().leaderless(group)
	}
}

// Operate implements clusterpb.NodeServer.
func (s service) Operate(ctx context.Context, op *clusterpb.Operation) (*clusterpb.Outcome, error) {
	from, err := s.clusterCaller(ctx)
	if err != nil {
		return nil, err
	}
	out, err := s.execute(ctx, from.Raft, op)
	if err != nil {
		out = &clusterpb.Outcome{Error: kernelpb.NewError(err)}
	}
	return out, nil
}

// execute runs an operation of the node with Raft ID from, if this node leads its group.
func (mgr *Manager) execute(ctx context.Context, from string, op *clusterpb.Operation) (*clusterpb.Outcome, error) {
	r := mgr.replicas.Load()
	replica := r.group(op.Group)
	if replica == nil {
		return nil, errLeaderChanged
	}
	if leads, _ := replica.Raft.Leader(); !leads {
		return nil, errLeaderChanged
	}
	// Operations change the cluster, so only this node and the members in the catalog may ask for them.
	if from != mgr.Self().Raft && mgr.view().node(from) == nil && !mgr.standbyMayRun(from, op) {
		return nil, kernel.NewError(kernel.CodeAccessRefused, "%v", errNotMember(Identity{Node: from}))
	}

	out, err := new(clusterpb.Outcome), error(nil)
	switch op.Kind {
	case clusterpb.Operation_REMOVE:
		if !op.Undo {
			return mgr.startRemoval(ctx, op)
		}
		err = mgr.cancelRemoval(ctx, string(op.Node))
	case clusterpb.Operation_DRAIN:
		err = mgr.drain(ctx, op)
	case clusterpb.Operation_PIN:
		out.Index, err = mgr.changeGroups(ctx, func(v *view) []catalog.DataGroup { return v.pin(op.Target, string(op.Node)) })
	case clusterpb.Operation_UNPIN:
		if _, err = mgr.changeGroups(ctx, mgr.unpin); err == nil {
			out.Index, err = mgr.requestRun(ctx)
		}
	case clusterpb.Operation_WITHDRAW:
		out.Index, err = mgr.withdrawSplits(ctx, func(*catalog.Split) bool { return true })
	case clusterpb.Operation_PAUSE:
		out.Index, err = mgr.pause(ctx, !op.Undo)
	case clusterpb.Operation_ISOLATE:
		out.Index, err = mgr.requestIsolation(ctx, kernelpb.TopicID(op.Topic))
	case clusterpb.Operation_MOVE:
		err = mgr.move(ctx, replica, string(op.Node))
	case clusterpb.Operation_BARRIER:
		out.Index, err = replica.Barrier(ctx)
	case clusterpb.Operation_CONFIGURE:
		out.Index, err = mgr.configure(ctx, op.Settings)
	case clusterpb.Operation_FINALIZE:
		out.Index, err = mgr.finalize(ctx)
	case clusterpb.Operation_SWITCH:
		out.SwitchNumber, err = mgr.commitSwitch(ctx, op)
	case clusterpb.Operation_RECOVER:
		return mgr.recoverGroup(ctx, op)
	case clusterpb.Operation_RELEASE:
		return mgr.release(ctx, replica, from)
	default:
		err = kernel.Errorf(kernel.CodeNotImplemented, "operation", op.Kind.String(), "unknown operation")
	}
	return out, err
}

// await polls until done returns true. It returns false if ctx ends or the node closes first.
func (mgr *Manager) await(ctx context.Context, done func(*catalog.State) bool) bool {
	for !done(mgr.replicas.Load().Catalog.State()) {
		if !wakeup.Sleep(ctx, pollInterval) || mgr.ctx.Err() != nil {
			return false
		}
	}
	return true
}
