package leader

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Leader serves one data group for one term. It is the local datagroup.Group, and is safe for
// concurrent use. After the term its methods return CodeUnavailable.
type Leader struct {
	host     *Host
	location kernel.Location
	store    *store.Replica
	term     uint64
	ctx      context.Context
	cancel   context.CancelFunc
	ready    atomic.Bool
	alone    atomic.Bool // see Alone

	// Share groups created up to the revision inherited may have consumers that are about to
	// rejoin, until rejoinBy.
	inherited uint64
	rejoinBy  time.Time

	claimsEnded chan struct{} // closed when the claim period is over
	awaited     awaitedProcesses
	shovelLeft  kernel.Notifier // see awaitPreviousShovel

	inboxes Inboxes // nil in an in-memory group; constant once the leader serves

	forwarding forwarding

	work      ownWork
	delayed   delayedAppends
	deletions chan struct{} // semaphore of the timers that delete share groups

	delayTenants sync.Map // the names of the tenants by the IDs of their delay topics

	mu sync.Mutex
	reconciler
	groups map[store.ShareGroupID]*shareGroup

	// putting makes appends with key-value writes reach the log in the order of their PutCheck.
	putting sync.Mutex
}

func newLeader(h *Host, loc kernel.Location, replica *store.Replica, term uint64) *Leader {
	l := &Leader{
		host:        h,
		location:    loc,
		store:       replica,
		term:        term,
		claimsEnded: make(chan struct{}),
		deletions:   make(chan struct{}, maxDeletions),
		groups:      make(map[store.ShareGroupID]*shareGroup),
	}
	l.ctx, l.cancel = context.WithCancel(h.ctx)
	l.reconciler.init()
	l.forwarding.leader = l
	return l
}

// run serves until the term ends. The steps before it serves take the same time for any number of topics, which keeps a
// failover short.
func (l *Leader) run() {
	if l.store.WaitReady(l.ctx) != nil || !l.awaitUnsealed() || !l.finishSplit() {
		return
	}

	h := l.host
	start := h.startLock(l.location.Group)
	// A leadership transfer may hold the lock for a while, so the leadership is checked again afterwards.
	start.Lock()
	if l.ctx.Err() != nil || !leads(l.store) {
		start.Unlock()
		return
	}

	// Consumers of an earlier leader on another node may be about to join this one.
	if h.hasPeers(l.store) {
		l.inherited, l.rejoinBy = h.revision.Load(), h.cfg.Now().Add(h.cfg.RejoinWait)
	}
	l.alone.Store(!hasPeers(l.store))
	l.ready.Store(true)
	l.noteReplicas(h.cfg.View.State())
	for _, fn := range h.onLead {
		fn(l)
	}

	// The leader becomes reachable last, so that no request arrives before the services have seen it.
	h.router.Register(l.ctx, l.location, &datagrouppb.Group_ServiceDesc, service{l})
	h.groups.SetLocal(l.ctx, l.location, l)
	start.Unlock()

	h.workers.Go(l.collectClaims)
	h.workers.Go(l.forgetProducers)
	if !l.location.IsProcess() {
		h.workers.Go(l.runSplits)
	}
	if h.forwarder != nil {
		h.workers.Go(l.forwarding.run)
	}

	// verify returns only when the term ends.
	l.verify()
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, g := range l.groups {
		g.stopTimer()
	}
}

// sealPoll is how often a new leader checks whether its group is still sealed.
const sealPoll = 50 * time.Millisecond

// awaitUnsealed waits while the group accepts no writes, so that its clients wait as they do for an election. It returns
// false if the term ends first.
func (l *Leader) awaitUnsealed() bool {
	for raft := l.store.Raft(); raft != nil && raft.Sealed(); {
		if !wakeup.Sleep(l.ctx, sealPoll) {
			return false
		}
	}
	return true
}

// leads reports whether this node leads a group. After a leadership transfer it returns false
// a moment before the term's context ends.
func leads(store *store.Replica) bool {
	raft := store.Raft()
	if raft == nil {
		return true
	}
	isLeader, _ := raft.Leader()
	return isLeader
}

// hasPeers reports whether another node can lead a group.
func hasPeers(store *store.Replica) bool {
	raft := store.Raft()
	return raft != nil && !raft.Alone()
}

// Alone implements datagroup.Leader.
func (l *Leader) Alone() bool { return l.alone.Load() }

// noteReplicas makes Alone return false for the rest of the term once the catalog assigns a second replica. That happens
// before the new replica can vote.
func (l *Leader) noteReplicas(state *catalog.State) {
	if g, ok := state.DataGroup(l.location.Group); ok && len(g.Replicas) > 1 && l.alone.Swap(false) {
		go l.logAllHolders()
	}
}

// Context returns a context that ends with the term.
func (l *Leader) Context() context.Context { return l.ctx }

// Location returns the data group.
func (l *Leader) Location() kernel.Location { return l.location }

// Term returns the Raft term, from which the Kafka leader epoch is derived.
func (l *Leader) Term() uint64 { return l.term }

// Store returns the replica. Only the leader may create, configure or drop its topics and share
// groups.
func (l *Leader) Store() *store.Replica { return l.store }

// Put durably writes key-value state, all entries or none, unless the term has ended.
func (l *Leader) Put(ctx context.Context, kvs []kernel.KV) error {
	wait, err := l.store.BeginPut(l.term, kvs)
	if err != nil {
		return err
	}
	return wait(ctx)
}

// Partition opens a partition of a topic in the node's view. It waits until the store has it.
// Errors: CodeNotFound, CodeUnavailable.
func (l *Leader) Partition(topic kernel.TopicID, index int32) (*store.Partition, error) {
	if err := l.Sync(l.ctx, topic, l.host.cfg.View.Revision()); err != nil {
		return nil, err
	}
	return l.store.PartitionOf(topic, index)
}

// ShareGroup returns the store's ID of a share group in the node's view. It waits until the store
// has it. Errors: CodeNotFound, CodeUnavailable.
func (l *Leader) ShareGroup(topic kernel.TopicID, name string) (store.ShareGroupID, error) {
	info, err := l.find(l.ctx, topic, name, l.host.cfg.View.Revision())
	return info.ID, err
}

// await waits until ch is closed, for at most rpc.Timeout. It returns CodeUnavailable otherwise;
// what names the event in that error.
func (l *Leader) await(ctx context.Context, ch <-chan struct{}, what string) error {
	timer := time.NewTimer(rpc.Timeout)
	defer timer.Stop()
	select {
	case <-ch:
		return nil
	case <-l.ctx.Done():
	case <-ctx.Done():
	case <-timer.C:
	}
	if l.ctx.Err() != nil {
		return rpc.ErrNotLeader
	}
	return kernel.NewError(kernel.CodeUnavailable, "%v timed out waiting for %s", l.location, what)
}

// SyncCatalog waits until the node's view has all catalog changes that were committed before the call.
func (l *Leader) SyncCatalog(ctx context.Context) error {
	revision, err := l.host.cfg.Barrier(ctx)
	if err != nil {
		return err
	}
	return l.awaitRevision(ctx, revision)
}

// awaitRevision waits until the leader has noted all catalog changes up to a revision.
func (l *Leader) awaitRevision(ctx context.Context, revision uint64) error {
	h := l.host
	for h.revision.Load() < revision {
		h.mu.Lock()
		advanced, reached := h.advanced, h.revision.Load() >= revision
		h.mu.Unlock()
		if reached {
			break
		}
		if err := l.await(ctx, advanced, "its catalog replica"); err != nil {
			return err
		}
	}

	if l.ctx.Err() != nil {
		return rpc.ErrNotLeader
	}
	return nil
}
