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

// As in Kafka, a consumer group has the committed offset that was sent last, whenever its transaction ended.
// Suppose that a transaction adds offset 5 for a partition, and a consumer then commits 9 outside it. When the
// transaction commits, the group must keep 9. Kafka gets that from the order of its offsets topic. Here the
// offsets of a transaction wait in its record, and a commit copies them to the group's keys.
//
// Each write of committed offsets therefore changes the open transactions that have earlier offsets for the
// same keys. An offset in a transaction is in one of these states:
//
//	pending     The commit of its transaction writes it.
//	superseded  A later offset was committed. The commit of its transaction leaves it out.
//	removed     The group's offset was deleted, so the transaction no longer has it.
//
// These invariants hold:
//
//   - The write and the changed records are in one log entry, so no leader sees one without the other.
//   - The writer has the turn of each ID that it changes, from before it reads the record until the entry is
//     committed. No such transaction can end in between.
//   - Only the holder of coordinator.superseding has several turns, and it has none when it acquires that. Two
//     writers therefore cannot wait for each other.
//   - table.groups has exactly the entries whose records name each group, so a write to a group without
//     open transactions takes no turn.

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

	// orders holds the pb.Offset.Order of each key that is written. It is nil if the write covers all offsets of the
	// groups.
	orders map[string]uint64

	// deletes is set if the write deletes the offsets. Earlier offsets are then removed from their transactions.
	deletes bool
}

// writeOf returns the write of entries outside a transaction, which is later than any offset in one. If entries is
// nil, it deletes all offsets of the group.
func writeOf(group groupKey, entries []kernel.KV) laterWrite {
	w := laterWrite{groups: []groupKey{group}}
	if entries == nil {
		w.deletes = true
		return w
	}

	w.deletes = entries[0].Value == nil
	w.orders = make(map[string]uint64, len(entries))
	for _, e := range entries {
		w.orders[string(e.Key)] = math.MaxUint64
	}
	return w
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
	isEarlier := w.orders == nil || w.orders[string(o.Key)] > o.Order
	changesState := w.deletes || !o.Superseded
	return isEarlier && changesState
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
			offsets := findGroup(e.record, []byte(g.name)).Offsets
			if !slices.ContainsFunc(offsets, w.supersedes) {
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

// supersede prepares the changes that a write makes to open transactions, and takes the turns of their IDs. The caller
// must hold no turn. It must store s.writes together with its own writes, call s.stored if that succeeds, and always
// call s.release.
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

// add takes the turn of an ID and prepares its next record, unless its transaction has ended since affected saw it.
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

// release gives up the turns and coordinator.superseding. It may be called repeatedly.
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
func (s *Service) WriteOffsets(
	ctx context.Context,
	l *leader.Leader,
	tenant string,
	created uint64,
	group string,
	entries []kernel.KV,
) error {
	c, ok := s.coordinators.At(l.Location())
	if !ok || c.leader != l {
		return rpc.ErrNotLeader
	}

	select {
	case <-c.loaded:
	case <-ctx.Done():
		return rpc.ErrNotLeader
	}

	earlier, err := c.supersede(ctx, writeOf(groupKey{tenantKey{tenant, created}, group}, entries))
	if err != nil {
		return err
	}
	defer earlier.release()

	if len(earlier.writes) == 0 {
		if len(entries) == 0 {
			return nil
		}
		return l.Put(ctx, entries)
	}

	if err := c.put(append(earlier.writes, entries...)); err != nil {
		return err
	}
	earlier.stored()
	return nil
}
