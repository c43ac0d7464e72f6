package transaction

import (
	"context"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// As in Kafka, a group has the committed offset that was sent last, whenever its transaction ended.
// Each write of an offset therefore supersedes the earlier ones in open transactions, in the same
// log entry.

// groupKey names a consumer group.
type groupKey struct {
	tenant tenantKey
	name   string
}

// index updates groups before an entry gets its next record. The caller holds mu.
func (t *table) index(e *entry, next *pb.Record) {
	for _, g := range e.record.GetGroups() {
		k := groupKey{e.key.tenant, string(g.Name)}
		delete(t.groups[k], e)
		if len(t.groups[k]) == 0 {
			delete(t.groups, k)
		}
	}
	for _, g := range next.GetGroups() {
		k := groupKey{e.key.tenant, string(g.Name)}
		if t.groups[k] == nil {
			t.groups[k] = make(map[*entry]struct{})
		}
		t.groups[k][e] = struct{}{}
	}
}

// laterWrite describes a write of committed offsets. The zero value writes none.
type laterWrite struct {
	groups []groupKey
	orders map[string]uint64 // pb.Offset.Order by key; nil for all offsets of the groups
	// deletes is set if the offsets are deleted. Earlier ones then also cease to be pending.
	deletes bool
}

// commitOf returns the write that commits the transaction of r, which may be nil.
func commitOf(k key, r *pb.Record) laterWrite {
	w := laterWrite{orders: make(map[string]uint64)}
	for _, g := range r.GetGroups() {
		w.groups = append(w.groups, groupKey{k.tenant, string(g.Name)})
		for _, o := range g.Offsets {
			w.orders[string(o.Key)] = o.Order
		}
	}
	return w
}

// supersedes reports whether the write changes an offset of one of its groups.
func (w laterWrite) supersedes(o *pb.Offset) bool {
	return (w.deletes || !o.Superseded) && (w.orders == nil || w.orders[string(o.Key)] > o.Order)
}

// apply returns a copy of r that the write has changed.
func (w laterWrite) apply(r *pb.Record) *pb.Record {
	next := proto.CloneOf(r)
	for _, k := range w.groups {
		g := findGroup(next, []byte(k.name))
		if g != nil && w.deletes {
			g.Offsets = slices.DeleteFunc(g.Offsets, w.supersedes)
		}
		for _, o := range g.GetOffsets() {
			o.Superseded = o.Superseded || w.supersedes(o)
		}
	}
	return next
}

// affected returns the IDs whose records a write changes.
func (t *table) affected(w laterWrite) map[key]bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	var keys map[key]bool
	for _, g := range w.groups {
		for e := range t.groups[g] {
			if !slices.ContainsFunc(findGroup(e.record, []byte(g.name)).Offsets, w.supersedes) {
				continue
			}
			if keys == nil {
				keys = make(map[key]bool)
			}
			keys[e.key] = true
		}
	}
	return keys
}

// superseded holds the turns and next records of the IDs that a laterWrite changes.
type superseded struct {
	c      *coordinator // nil if there are none
	next   map[*entry]*pb.Record
	writes []kernel.KV
}

// supersede prepares the changes of a write to open transactions. The caller must have no turn. It
// stores the writes with its own, calls stored if that succeeds, and always calls release.
func (c *coordinator) supersede(ctx context.Context, w laterWrite) (s superseded, err error) {
	keys := c.ids.affected(w)
	if len(keys) == 0 {
		return s, nil
	}
	if c.superseding.Acquire(ctx, 1) != nil {
		return s, kernel.NewError(kernel.CodeUnavailable, "an earlier commit of offsets is still running")
	}

	s = superseded{c: c, next: make(map[*entry]*pb.Record)}
	for k := range keys {
		if err := s.add(ctx, k, w); err != nil {
			s.release()
			return superseded{}, err
		}
	}
	return s, nil
}

func (s *superseded) add(ctx context.Context, k key, w laterWrite) error {
	e, err := s.c.enter(ctx, k)
	if err != nil {
		return err
	}
	r, _ := s.c.ids.read(e)
	if r.GetState() != pb.State_ONGOING {
		s.c.ids.release(e)
		return nil
	}
	s.next[e] = w.apply(r)
	value, err := proto.Marshal(s.next[e])
	s.writes = append(s.writes, kernel.KV{Key: k.encode(), Value: value})
	return err
}

// stored makes the next records current, and releases their turns.
func (s *superseded) stored() {
	for e, r := range s.next {
		s.c.ids.replace(e, r, false)
	}
	s.release()
}

// release may be called repeatedly.
func (s *superseded) release() {
	if s.c == nil {
		return
	}
	for e := range s.next {
		s.c.ids.release(e)
	}
	s.c.superseding.Release(1)
	*s = superseded{}
}

// WriteOffsets commits or deletes offsets of a group outside a transaction, in the term of l, which
// leads the tenant's home group. The entries are all values or all deletions. Open transactions will
// not commit their earlier offsets for the same keys or, if entries is nil, for the whole group.
// Errors: those of leader.Leader.Put.
func (s *Service) WriteOffsets(ctx context.Context, l *leader.Leader, tenant string, created uint64, group string, entries []kernel.KV) error {
	c, ok := s.coordinators.At(l.Location())
	if !ok || c.leader != l {
		return rpc.ErrNotLeader
	}

	select {
	case <-c.loaded:
	case <-ctx.Done():
		return rpc.ErrNotLeader
	}

	w := laterWrite{groups: []groupKey{{tenantKey{tenant, created}, group}}, deletes: entries == nil || entries[0].Value == nil}
	if entries != nil {
		w.orders = make(map[string]uint64, len(entries))
	}
	for _, e := range entries {
		w.orders[string(e.Key)] = math.MaxUint64
	}

	earlier, err := c.supersede(ctx, w)
	if err != nil {
		return err
	}
	defer earlier.release()

	switch {
	case len(earlier.writes) > 0:
		if err = c.put(append(earlier.writes, entries...)); err == nil {
			earlier.stored()
		}
	case len(entries) > 0:
		err = l.Put(ctx, entries)
	}
	return err
}
