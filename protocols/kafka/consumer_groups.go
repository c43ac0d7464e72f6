package kafka

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/kafka/group"
)

const (
	// viewRefreshInterval is how often the coordinator list is refreshed. viewMaxAge
	// is the maximum age of a list on which NOT_COORDINATOR is based.
	viewRefreshInterval = time.Second
	viewMaxAge          = 100 * time.Millisecond
	// viewExpiry is how long the list stays valid without contact to the leader. After
	// that this node stops coordinating, because clients would otherwise never
	// discover that another node has taken over.
	viewExpiry = 10 * time.Second
	// viewTimeout limits how long a refresh waits for a leader.
	viewTimeout = time.Second
)

// coordinatorView caches the list of nodes that coordinate consumer groups. The leader
// maintains the list and rejects commits with a stale coordinator epoch, so nodes may
// briefly disagree without harm. It is safe for concurrent use.
type coordinatorView struct {
	srv *Server

	mu    sync.Mutex
	nodes []broker.CoordinatorEpoch
	own   broker.CoordinatorEpoch // this node's entry in nodes, or zero
	last  uint64                  // highest epoch assigned, or 0 if unknown
	at    time.Time
	stale chan struct{} // capacity 1; requests a refresh
}

// view returns the coordinators, refreshing a list older than age. Without a leader it
// returns the cached list until viewExpiry.
func (k *coordinatorView) view(ctx context.Context, age time.Duration) ([]broker.CoordinatorEpoch, error) {
	k.mu.Lock()
	nodes, at := k.nodes, k.at
	k.mu.Unlock()
	if nodes != nil && time.Since(at) <= age {
		return nodes, nil
	}
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	queries := time.Now()
	now, err := k.srv.node.Coordinators(ctx, protocol)
	if err != nil {
		if nodes != nil && time.Since(at) <= viewExpiry {
			return nodes, nil
		}
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if queries.After(k.at) {
		k.update(now, queries)
	}
	return k.nodes, nil
}

// update installs a new list. If this node's epoch changed, or an epoch of another
// node was missed, another node may have coordinated the local groups. They are then
// unloaded before anything is committed in the new epoch. k.mu must be held.
func (k *coordinatorView) update(now broker.Coordination, queries time.Time) {
	var own broker.CoordinatorEpoch
	begun := uint64(0) // since the last view
	for _, t := range now.Nodes {
		if t.Node == k.srv.cfg.Node {
			own = t
		}
		if t.Number > k.last {
			begun++
		}
	}
	if missed := k.last > 0 && now.Last > k.last+begun; own != k.own || missed {
		k.srv.groups.BeginEpoch(own.Number)
	}
	k.nodes, k.own, k.last, k.at = now.Nodes, own, now.Last, queries
}

// epoch returns the cached coordinator epoch of this node.
func (k *coordinatorView) epoch() broker.CoordinatorEpoch {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.own
}

// of returns the node that coordinates a group.
func (k *coordinatorView) of(ctx context.Context, key group.Key, age time.Duration) (string, error) {
	nodes, err := k.view(ctx, age)
	if err != nil {
		return "", err
	}
	return broker.Coordinator(nodes, key.Tenant, key.Group).Node, nil
}

// watch unloads groups that have moved to another coordinator, until ctx is done.
func (k *coordinatorView) watch(ctx context.Context) {
	tick := time.NewTicker(viewRefreshInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-k.stale:
		case <-ctx.Done():
			return
		}
		if k.srv.groups.Empty() {
			continue
		}
		nodes, err := k.view(ctx, 0)
		k.srv.groups.Retain(func(key group.Key) bool {
			return err == nil && broker.Coordinator(nodes, key.Tenant, key.Group).Node == k.srv.cfg.Node
		})
	}
}

// invalidate triggers a refresh after the leader has rejected this node's epoch.
func (k *coordinatorView) invalidate() {
	select {
	case k.stale <- struct{}{}:
	default:
	}
}

// checkCoordinator returns 0 if the user may read the group, this node coordinates it,
// and its stored metadata is loaded. Otherwise it returns an error code.
func (c *conn) checkCoordinator(name string) int16 {
	if code := c.authorizeGroup(name); code != 0 {
		return code
	}
	key := c.groupKey(name)
	for _, age := range []time.Duration{2 * viewRefreshInterval, viewMaxAge} {
		node, err := c.srv.coordinators.of(c.ctx, key, age)
		if err != nil {
			return groupCode(err)
		}
		if node == c.srv.cfg.Node {
			ctx, cancel := context.WithTimeout(c.ctx, leaderWaitTimeout)
			defer cancel()
			return int16(c.srv.groups.Load(ctx, key))
		}
	}
	return kerr.NotCoordinator.Code
}

// isCoordinator reports whether this node coordinates the group, according to the
// cached list.
func (c *conn) isCoordinator(name string) bool {
	node, err := c.srv.coordinators.of(c.ctx, c.groupKey(name), 2*viewRefreshInterval)
	return err == nil && node == c.srv.cfg.Node
}

// brokerByNode returns the broker with the given Raft name.
func brokerByNode(list []advertisedBroker, node string) (advertisedBroker, bool) {
	i := slices.IndexFunc(list, func(r advertisedBroker) bool { return r.node == node })
	if i < 0 {
		return advertisedBroker{}, false
	}
	return list[i], true
}

// groupKey returns the key of a group in the connection's tenant.
func (c *conn) groupKey(name string) group.Key {
	return group.Key{Tenant: c.client.Identity().Tenant, Group: name}
}

// groupStore implements group.Store on the leader's replicated key-value state.
type groupStore struct{ srv *Server }

func (m groupStore) token(epoch uint64) broker.FencingToken {
	return broker.FencingToken{Protocol: protocol, CoordinatorEpoch: broker.CoordinatorEpoch{Node: m.srv.cfg.Node, Number: epoch}}
}

// Load implements group.Store.
func (m groupStore) Load(ctx context.Context, epoch uint64, key group.Key) ([]byte, group.Error) {
	ctx, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
	defer cancel()
	value, err := m.srv.node.GroupMetadata(ctx, m.token(epoch), key.Tenant, key.Group)
	if kernel.CodeOf(err) == kernel.CodeCorrupt {
		return []byte{}, group.OK // non-nil, so that it is treated as unreadable
	}
	return value, m.groupError(err)
}

// Save implements group.Store.
func (m groupStore) Save(ctx context.Context, epoch uint64, key group.Key, value []byte) group.Error {
	return m.groupError(m.srv.node.PutGroupMetadata(ctx, m.token(epoch), key.Tenant, key.Group, value))
}

// HasOffsets implements group.Store.
func (m groupStore) HasOffsets(key group.Key) bool {
	return m.srv.cfg.Replica.HasOffsets(key.Tenant, key.Group)
}

// groupError maps a kernel error to a group error.
func (m groupStore) groupError(err error) group.Error {
	switch kernel.CodeOf(err) {
	case kernel.CodePressure:
		// The disk is full; the group continues from memory.
		return group.OK
	case kernel.CodeFenced:
		m.srv.coordinators.invalidate()
		return group.NotCoordinator
	case kernel.CodeTooLarge:
		return group.Full
	}
	if err != nil {
		return group.NotAvailable
	}
	return group.OK
}

// Unreadable implements group.Store.
func (m groupStore) Unreadable(key group.Key, err error) {
	m.srv.cfg.Log.Error().Err(err).Str("tenant", key.Tenant).Str("group", key.Group).
		Msg("failed to read consumer group metadata; members must rejoin")
}

// maxConcurrentLoads is how many groups ListGroups loads in parallel.
const maxConcurrentLoads = 16

// loadGroups loads the groups of the connection's tenant that this node coordinates.
func (c *conn) loadGroups() error {
	s := c.srv
	ctx, cancel := context.WithTimeout(c.ctx, leaderWaitTimeout)
	defer cancel()
	if _, err := s.coordinators.view(ctx, 2*viewRefreshInterval); err != nil {
		return err
	}
	tenant := c.client.Identity().Tenant
	names, err := s.node.StoredGroups(ctx, groupStore{s}.token(s.coordinators.epoch().Number), tenant)
	if err != nil {
		return err
	}
	var work sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentLoads)
	for _, name := range names {
		slots <- struct{}{}
		work.Go(func() {
			s.groups.Load(ctx, group.Key{Tenant: tenant, Group: name}) // a group that fails to load is not listed
			<-slots
		})
	}
	work.Wait()
	return nil
}
