package broker

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// coordinators returns the sorted Raft IDs of the nodes that should coordinate a
// protocol's consumer groups. That is the leader, where share groups live, because a
// client's coordinator lookup does not say which kind of group it means. Only if the
// leader has no listener for the protocol do the other nodes stand in.
func (b *Broker) coordinators(p kernel.Protocol) []string {
	leader := []string{b.node.ID()}
	var others []string
	for _, m := range b.node.Members() {
		switch {
		case !listens(m.Listeners, p):
		case m.Self:
			return leader
		case m.Reachable && !m.Draining && m.Reported:
			others = append(others, m.Raft)
		}
	}
	if len(others) == 0 {
		return leader
	}
	slices.Sort(others)
	return others
}

// listens reports whether a node advertises a listener for the protocol.
func listens(fronts map[string]string, p kernel.Protocol) bool {
	for name := range fronts {
		if name, _, _ := strings.Cut(name, "/"); name == string(p) {
			return true
		}
	}
	return false
}

// Coordinator picks the coordinator for a name by rendezvous hashing, so that losing a
// node moves only its own groups. nodes must not be empty.
func Coordinator(nodes []CoordinatorEpoch, tenant, name string) (node CoordinatorEpoch) {
	best := uint64(0)
	for i, n := range nodes {
		if s := score(n.Node, tenant, name); i == 0 || s > best {
			node, best = n, s
		}
	}
	return node
}

func score(node, tenant, name string) uint64 {
	h := fnv.New64a()
	for _, s := range []string{node, tenant, name} {
		_, _ = h.Write([]byte(s))
		_, _ = h.Write([]byte{0})
	}
	return mix(h.Sum64())
}

// mix is the splitmix64 finalizer.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// CoordinatorEpoch is an uninterrupted period in which a node coordinates consumer
// groups. Later periods have higher numbers. Requests from an earlier one are stale,
// because another node may have coordinated in between.
type CoordinatorEpoch struct {
	Node   string
	Number uint64
}

// FencingToken identifies a coordinator by protocol and epoch.
type FencingToken struct {
	Protocol kernel.Protocol
	CoordinatorEpoch
}

// Coordination lists the nodes that coordinate a protocol's consumer groups.
type Coordination struct {
	Nodes []CoordinatorEpoch // by name; at least one
	// Last is the highest epoch ever issued, or 0 if unknown. If it rises by more than the
	// number of new epochs in Nodes, the observer missed one.
	Last uint64
}

// coordinatorSet is the last published set of coordinators for one protocol. It is KV
// state, so it survives failover:
//
//	key   "c/" protocol
//	value version, highest epoch, node count, then name and epoch of each
type coordinatorSet struct {
	loaded bool
	last   uint64
	list   []CoordinatorEpoch // in the order of names

}

// coordinatorSets holds the coordinators of all protocols. Changing a set takes mu for
// writing. A coordinator's write holds mu for reading from the epoch check until it is
// ordered in the log, so a stale coordinator cannot write after the change.
type coordinatorSets struct {
	mu     sync.RWMutex
	of     map[kernel.Protocol]*coordinatorSet
	closed bool // the broker is stopping; its successor may have changed the set
}

// get returns a protocol's set. mu must be held for writing.
func (o *coordinatorSets) get(p kernel.Protocol) *coordinatorSet {
	if o.of == nil {
		o.of = make(map[kernel.Protocol]*coordinatorSet)
	}
	if o.of[p] == nil {
		o.of[p] = &coordinatorSet{}
	}
	return o.of[p]
}

// close rejects all further coordinator writes.
func (o *coordinatorSets) close() {
	o.mu.Lock()
	o.closed = true
	o.mu.Unlock()
}

const (
	tenurePrefix            = "c/"
	coordinatorEpochVersion = 1
	// tenureWait bounds the writing of a change.
	tenureWait = 2 * time.Second
)

// Coordinators returns the reachable nodes that coordinate a protocol's consumer groups,
// at least one. The result is persisted before it is returned.
func (b *Broker) Coordinators(ctx context.Context, p kernel.Protocol) (Coordination, error) {
	o := &b.coordinatorSets
	o.mu.RLock()
	now, known := o.of[p].current(b, p)
	o.mu.RUnlock()
	if known {
		return now, nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	t := o.get(p)
	if !t.loaded {
		if err := t.load(b.durable, p); err != nil {
			return Coordination{}, err
		}
	}
	if now, known = t.current(b, p); known {
		return now, nil
	}
	last, list := t.next(b.coordinators(p))
	err := error(node.StoppingError())
	if !o.closed {
		err = b.saveCoordinators(ctx, p, appendTenures(nil, last, list))
	}
	if err != nil {
		t.loaded, t.list = false, nil // the write may still commit
		return Coordination{}, kernel.Errorf(kernel.CodeUnavailable, "", "", "failed to update the group coordinators: %v", err)
	}
	t.last, t.list = last, list
	return t.coordination(list), nil
}

// saveCoordinators persists a coordinator set.
func (b *Broker) saveCoordinators(ctx context.Context, p kernel.Protocol, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, tenureWait)
	defer cancel()
	defer context.AfterFunc(b.ctx, cancel)()
	wait, err := b.durable.BeginPut(b.lead.Data, []placement.KV{{Key: tenureKey(p), Value: value}})
	if err != nil {
		return err
	}
	return wait(ctx)
}

// published returns the last published set, or false if it is unknown.
func (t *coordinatorSet) published(b *Broker) (Coordination, bool) {
	switch {
	case t == nil || !t.loaded:
		return Coordination{}, false
	case len(t.list) > 0:
		return t.coordination(t.list), true
	}
	return t.coordination([]CoordinatorEpoch{{Node: b.node.ID()}}), b.node.Alone() // a standalone node always coordinates
}

// current returns the published set and whether it is up to date.
func (t *coordinatorSet) current(b *Broker, p kernel.Protocol) (Coordination, bool) {
	now, known := t.published(b)
	if !known || len(t.list) == 0 {
		return now, known
	}
	return now, slices.EqualFunc(t.list, b.coordinators(p), func(x CoordinatorEpoch, node string) bool { return x.Node == node })
}

// coordination converts list to a Coordination.
func (t *coordinatorSet) coordination(list []CoordinatorEpoch) Coordination {
	return Coordination{Nodes: list, Last: t.last}
}

// next assigns epochs: existing coordinators keep theirs, and new ones get the next.
func (t *coordinatorSet) next(nodes []string) (last uint64, list []CoordinatorEpoch) {
	last, list = t.last, make([]CoordinatorEpoch, len(nodes))
	for i, node := range nodes {
		at := slices.IndexFunc(t.list, func(x CoordinatorEpoch) bool { return x.Node == node })
		if at < 0 {
			last++
			list[i] = CoordinatorEpoch{node, last}
		} else {
			list[i] = t.list[at]
		}
	}
	return last, list
}

func tenureKey(p kernel.Protocol) []byte { return []byte(tenurePrefix + string(p)) }

func appendTenures(b []byte, last uint64, list []CoordinatorEpoch) []byte {
	b = codec.AppendUint(append(b, coordinatorEpochVersion), last)
	b = codec.AppendUint(b, uint64(len(list)))
	for _, t := range list {
		b = codec.AppendUint(codec.AppendString(b, t.Node), t.Number)
	}
	return b
}

// load reads the persisted set.
func (t *coordinatorSet) load(g *placement.Group, p kernel.Protocol) error {
	value, err := g.Get(tenureKey(p))
	if err != nil {
		return err
	}
	t.last, t.list = 0, nil
	if value != nil {
		r := codec.Reader{B: value}
		if v := r.Byte(); r.Err() == nil && v != coordinatorEpochVersion {
			return fmt.Errorf("unknown version %d of the coordinator set", v)
		}
		t.last = r.Uint()
		for range r.Count() {
			if r.Err() != nil {
				break
			}
			t.list = append(t.list, CoordinatorEpoch{r.String(), r.Uint()})
		}
		if err := r.Done(); err != nil {
			return fmt.Errorf("decode the coordinator set: %w", err)
		}
	}
	t.loaded = true
	return nil
}

// CommitOffsetsBy is CommitOffsets through a coordinator. It returns CodeFenced if the
// coordinator is stale.
func (c *Conn) CommitOffsetsBy(ctx context.Context, by CoordinatorEpoch, group string, commits []OffsetCommit) error {
	entries, err := c.offsetEntries(group, commits)
	if err != nil {
		return err
	}
	return c.b.putBy(ctx, FencingToken{c.about.Protocol, by}, c.tenant.name, group, entries)
}

func (b *Broker) coordinates(ctx context.Context, by FencingToken, tenant, group string) (Coordination, error) {
	now, err := b.Coordinators(ctx, by.Protocol)
	if err == nil {
		err = now.check(by, tenant, group)
	}
	return now, err
}

// check returns CodeFenced unless by is the group's current coordinator.
func (c *Coordination) check(by FencingToken, tenant, group string) error {
	if Coordinator(c.Nodes, tenant, group) != by.CoordinatorEpoch {
		return kernel.Errorf(kernel.CodeFenced, KindGroup, group, "the group coordinator has changed")
	}
	return nil
}

// putBy writes entries for a coordinator, or returns CodeFenced. The next coordinator
// either sees the write or it never happens. A started write finishes even if ctx ends.
func (b *Broker) putBy(ctx context.Context, by FencingToken, tenant, group string, entries []placement.KV) error {
	if _, err := b.coordinates(ctx, by, tenant, group); err != nil || len(entries) == 0 {
		return err
	}
	wait, err := b.beginBy(ctx, by, tenant, group, entries)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(b.ctx, commitWait)
	defer cancel()
	return wait(ctx)
}

// beginBy orders entries in the log if by is still the coordinator.
func (b *Broker) beginBy(ctx context.Context, by FencingToken, tenant, group string, entries []placement.KV) (wait func(context.Context) error, err error) {
	o := &b.coordinatorSets
	o.mu.RLock()
	defer o.mu.RUnlock()
	t := o.of[by.Protocol]
	now, known := t.published(b)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case o.closed || !known:
		return nil, kernel.Errorf(kernel.CodeUnavailable, KindGroup, group, "the group coordinator is not known yet")
	}
	if err := now.check(by, tenant, group); err != nil {
		return nil, err
	}
	return b.durable.BeginPut(b.lead.Data, entries)
}
