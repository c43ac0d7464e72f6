package node

import (
	"cmp"
	"context"
	"path"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Replica is this node's replica of a data group.
type Replica struct {
	ID    uint32
	Store *placement.Group
}

// Replicas returns the open replicas, sorted by ID. The caller must not modify the slice. A
// replica is closed when it moves to another node; its methods then return CodeUnavailable.
func (n *Node) Replicas() []Replica {
	if list := n.replicas.Load(); list != nil {
		return *list
	}
	return nil
}

// Replica returns this node's replica of a data group, if it has one.
func (n *Node) Replica(id uint32) (*placement.Group, bool) {
	for _, r := range n.Replicas() {
		if r.ID == id {
			return r.Store, true
		}
	}
	return nil, false
}

// openReplica opens a replica. With bootstrap set, an empty one starts the group as its only
// member. Calls must not overlap.
func (n *Node) openReplica(id uint32, bootstrap bool) error {
	var store *placement.Group
	opened := make(chan struct{})
	defer close(opened)
	cfg := n.storeConfig(id, bootstrap)
	cfg.OnLead = n.watchLeader(id, func(term uint64) {
		<-opened
		n.cfg.OnLead(id, store, term)
	})
	store, err := placement.Open(cfg)
	if err != nil {
		return err
	}
	list := append(slices.Clone(n.Replicas()), Replica{id, store})
	slices.SortFunc(list, func(a, b Replica) int { return cmp.Compare(a.ID, b.ID) })
	n.replicas.Store(&list)
	return nil
}

// storeConfig returns the configuration of a replica.
func (n *Node) storeConfig(id uint32, bootstrap bool) placement.Config {
	limits := n.cfg.Limits
	if limits.FlushBytes == 0 {
		limits.FlushBytes = n.logUnit
	}
	return placement.Config{
		ID: id, FS: n.fs, Dir: path.Join(n.cfg.DataDir, datadir.GroupDir(id)),
		WAL: n.WAL.Group(id), KV: n.kv, Cache: n.cache,
		Raft: placement.Raft{
			NodeID: n.ID(), Bootstrap: n.bootstrapServers(bootstrap),
			Transport: n.transport(id), Source: n.source(), Timing: n.timing(),
			KeepBytes: 1, // the log from the older checkpoint on is enough
		},
		Logger: n.log, Now: n.cfg.Now, Limits: limits, Discards: n.Discards,
		OnFailure: n.Fail, OnDisk: n.Alarms.SetDisk, Hold: n.Alarms.PublishError,
		OnDeadLetters: func(b *placement.DeadLetterBatch) {
			if n.awaitStart() {
				n.cfg.OnDeadLetters(id, b)
			}
		},
		Watch: func(index uint64, written []placement.KV) {
			if n.awaitStart() {
				n.cfg.OnKV(id, index, written)
			}
		},
		OnCorruption: func(topic kernel.TopicID, partition int32, bad placement.CorruptRange) {
			if n.awaitStart() {
				n.cfg.OnCorruption(id, topic, partition, bad)
			}
		},
	}
}

// yield prepares the planned transfer of a group's leadership. The caller must call resume
// when the transfer has succeeded or failed.
func (n *Node) yield(ctx context.Context, r Replica) (resume func()) {
	resume = func() {}
	if n.started.Load() {
		pause, cancel := context.WithTimeout(ctx, yieldTime)
		defer cancel()
		resume = n.cfg.OnYield(pause, r.ID)
	}
	// Commit the last acks, so that the next leader does not redeliver the messages.
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	r.Store.CommitAcks(ctx)
	return resume
}

// StoreLimits bounds the resources of the data groups.
type StoreLimits = placement.Limits
