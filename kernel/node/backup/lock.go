package backup

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/backup/backuppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// stateKey is the key of the catalog value that holds a backuppb.State.
const stateKey = "backup"

var (
	errNotDue    = errors.New("no backup is due")
	errAbandoned = errors.New("the backup was interrupted, because its node stopped or lost contact with the cluster")
)

// bucketLock lets one process of the cluster at a time write and prune the backups in the bucket,
// and records the outcomes. The lock ends with the process. Within a process, the caller
// must not call acquire before the previous holder has called release.
type bucketLock struct {
	controller    *controller.Client
	cluster, node string
	now           func() time.Time
}

// stateIn returns a copy of the stored state. A state that belongs to another cluster, as after a restore, is ignored.
func (l *bucketLock) stateIn(c *catalog.State) *backuppb.State {
	state := new(backuppb.State)
	if value, _ := c.Value(stateKey); proto.Unmarshal(value, state) != nil || state.Cluster != l.cluster {
		return &backuppb.State{Cluster: l.cluster}
	}
	return state
}

func (l *bucketLock) state() *backuppb.State { return l.stateIn(l.controller.State()) }

func (l *bucketLock) mine(state *backuppb.State) bool {
	return state.Running != nil && kernel.ProcessID(state.Running.Process) == l.controller.Process()
}

// abandoned reports whether the state lists a running backup that no longer runs: its process has ended or is unknown,
// or it is this process, which is not making a backup when it asks. acquire ends such a backup.
func (l *bucketLock) abandoned(c *catalog.State, state *backuppb.State) bool {
	holder := kernel.ProcessID(state.Running.GetProcess()) // 0 if it took the lock before it had registered
	return state.Running != nil && (holder == 0 || l.mine(state) || c.ProcessEnded(holder))
}

// update commits the changes that fn makes to the state. fn may run more than once.
func (l *bucketLock) update(ctx context.Context, fn func(*catalog.State, *backuppb.State)) error {
	_, err := l.controller.Update(ctx, func(tx *controller.Tx) error {
		tx.Lock(stateKey)
		state := l.stateIn(tx.State)
		fn(tx.State, state)
		if proto.Equal(state, l.stateIn(tx.State)) {
			return nil
		}
		value, err := proto.Marshal(state)
		tx.Add(catalog.PutValue{Key: stateKey, Value: value})
		return err
	})
	return err
}

// acquire records an abandoned backup as failed, and then takes the lock if it is free and due agrees.
func (l *bucketLock) acquire(ctx context.Context, due func(*backuppb.State) bool) error {
	var refused error
	err := l.update(ctx, func(c *catalog.State, state *backuppb.State) {
		if l.abandoned(c, state) {
			l.end(state, nil, errAbandoned)
		}
		switch {
		case state.Running != nil:
			refused = kernel.NewError(kernel.CodeLimit, "node %s is writing another backup to the bucket", state.Running.Node)
		case !due(state):
			refused = errNotDue
		default:
			refused = nil
			state.Running = &backuppb.Run{Process: uint32(l.controller.Process()), Node: l.node, Begun: l.now().UnixMilli()}
		}
	})
	if err != nil {
		return err
	}
	return refused
}

// check returns nil if this process has the lock. It waits while the process has no lease.
func (l *bucketLock) check(ctx context.Context) error {
	if err := l.controller.AwaitLease(ctx); err != nil {
		return err
	}
	if !l.mine(l.state()) {
		return errAbandoned
	}
	return nil
}

// release records the outcome and frees the lock, if this process still has it. A backup that
// was stored can have a failure too, and is a success only if it is complete.
func (l *bucketLock) release(ctx context.Context, stored *Report, failure error) error {
	return l.update(ctx, func(_ *catalog.State, state *backuppb.State) {
		if l.mine(state) {
			l.end(state, stored, failure)
		}
	})
}

func (l *bucketLock) end(state *backuppb.State, stored *Report, failure error) {
	run := state.Running
	state.Running = nil
	now := l.now().UnixMilli()
	complete := stored != nil && stored.Incomplete() == nil
	if complete {
		state.Success = &backuppb.Run{
			Node:   run.Node,
			Begun:  run.Begun,
			Ended:  now,
			Id:     stored.ID,
			Bytes:  stored.Bytes,
			Stored: stored.Stored,
		}
	}

	if failure != nil {
		state.Failure = &backuppb.Run{Node: run.Node, Begun: run.Begun, Ended: now, Error: []byte(failure.Error())}
		if stored != nil && !complete {
			state.Failure.Id = stored.ID
		}
		state.Failures++
	}
}
