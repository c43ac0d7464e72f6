package placement

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// maxSession is the longest name of a session.
const maxSession = 2 * maxName

// AppendIdempotent is Append with an idempotency key, logged in the record's entry. A
// duplicate is dropped and completes without error; deduplication IDs are checked per
// target. If a full target rejects an atomic publish, no target gets it and its packet
// ID stays unused. A publish of a fenced session completes with CodeFenced.
func (g *Group) AppendIdempotent(set *TargetSet, r *kernel.Record, once kernel.IdempotencyKey, done kernel.Completion, token uint64) error {
	if g.volatile { // the original does not survive the process either
		once = kernel.IdempotencyKey{ID: once.ID, Atomic: once.Session != "" || once.Atomic}
		if err := g.checkPartitionMemory(set); err != nil {
			return err
		}
	}
	return g.publish(&publication{set: set, r: r, key: once, done: done, token: token})
}

// SessionState is a session's QoS 2 state in one data group.
type SessionState struct {
	// PacketIDs holds the inbound packet IDs in use, each with a bit for every stored
	// kernel.IdempotencyKey.Part.
	PacketIDs  map[uint16]uint64
	Deliveries []kernel.QoS2Delivery
}

// FenceSession makes epoch the only one that may change a session's QoS 2 state, and returns
// that state. State last fenced before the epoch since belongs to an earlier session of that
// name and is deleted. It is idempotent, and returns CodeFenced if a later epoch came first.
func (g *Group) FenceSession(ctx context.Context, session string, epoch, since uint64) (s SessionState, err error) {
	if _, err := g.do(ctx, fenceCommand(session, epoch, since)); err != nil {
		return s, err
	}
	s.Deliveries = g.QoS2Deliveries(session)
	g.fsm.mu.Lock()
	defer g.fsm.mu.Unlock()
	if l := g.fsm.packetIDs[session]; l != nil {
		s.PacketIDs = maps.Clone(l.used)
	}
	return s, nil
}

// SessionUpdate lists changes of a session's packet IDs.
type SessionUpdate struct {
	// Sequence increases with each update of an epoch, so that a delayed repeat cannot free a
	// packet ID that the client has reused. An update with Sequence 0 is always applied.
	Sequence uint64
	Release  []uint16 // inbound IDs to free
	// Reserve takes outbound IDs that have no record. Complete ends outbound deliveries in
	// any state and rejects their unsettled records.
	Reserve, Complete []kernel.QoS2ID
}

// UpdateSession commits u. It returns CodeFenced unless epoch is the session's.
func (g *Group) UpdateSession(ctx context.Context, session string, epoch uint64, u SessionUpdate) error {
	_, err := g.do(ctx, updateCommand(session, epoch, u))
	return err
}

// ForgetSession deletes a session's QoS 2 state and rejects its bound records, unless it was
// fenced with a later epoch. A missing session is not an error.
func (g *Group) ForgetSession(ctx context.Context, session string, epoch uint64) error {
	_, err := g.do(ctx, sessionCommand(cmdForget, session, epoch))
	return err
}

func sessionCommand(kind byte, session string, epoch uint64) []byte {
	return binary.AppendUvarint(entry.AppendString([]byte{kind}, session), epoch)
}

func fenceCommand(session string, epoch, since uint64) []byte {
	return binary.AppendUvarint(sessionCommand(cmdFence, session, epoch), since)
}

func updateCommand(session string, epoch uint64, u SessionUpdate) []byte {
	b := binary.AppendUvarint(sessionCommand(cmdUpdate, session, epoch), u.Sequence)
	b = binary.AppendUvarint(b, uint64(len(u.Release)))
	for _, n := range u.Release {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, id := range u.Complete {
		b = appendPinOp(b, opComplete, id)
	}
	for _, id := range u.Reserve {
		b = appendBind(b, id, epoch, 0, 0, 0)
	}
	return b
}

var errFenced = kernel.Errorf(kernel.CodeFenced, "", "", "the session was taken over by another connection")

// applySession applies a cmdFence, cmdUpdate or cmdForget.
func (m *fsm) applySession(kind byte, d *entry.Decoder) (res commandResult) {
	session, epoch := d.String(), d.Uvarint()
	current := m.packetIDs.epoch(session)
	switch {
	case d.Err != nil:
	case kind == cmdForget:
		if current <= epoch {
			m.forget(session)
		}
	case current > epoch, kind == cmdUpdate && current != epoch:
		res.err = errFenced
	case kind == cmdFence:
		if since := d.Uvarint(); current < since {
			m.forget(session)
		}
		if l := m.packetIDs.of(session); l.epoch != epoch {
			l.epoch, l.sequence = epoch, 0
		}
	default:
		l, sequence := m.packetIDs.of(session), d.Uvarint()
		if sequence != 0 && sequence <= l.sequence {
			break
		}
		l.sequence = max(l.sequence, sequence)
		l.release(d)
		for len(d.B) > 0 && d.Err == nil {
			m.applyPin(session, d)
		}
	}
	return res
}

// Sessions lists the sessions that have QoS 2 state, in order.
func (g *Group) Sessions() []string {
	g.fsm.mu.Lock()
	defer g.fsm.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(g.fsm.packetIDs)), isAbandonedName)
}

// isFenced reports whether epoch may no longer change a session's QoS 2 state.
func (m *fsm) isFenced(session string, epoch uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.packetIDs.epoch(session) != epoch
}

// post adds a command that reports to a completion.
func (d *pendingEntry) post(body []byte, done kernel.Completion, token uint64) {
	d.commands = append(d.commands, body)
	d.proposal.commands = append(d.proposal.commands, nil) // keeps the answers in step
	if done != nil {
		d.proposal.pend = append(d.proposal.pend, pending{done, token, noBatch, 0})
	}
}

// keySectionSize is an upper bound on the encoded idempotency key.
func keySectionSize(o *kernel.IdempotencyKey) (n int) {
	if o.Session != "" {
		n = 1 + 3 + len(o.Session) + 3 + 1 + binary.MaxVarintLen64
	}
	if o.ID != (kernel.DedupID{}) {
		n += entry.IDSize
	}
	return n
}

// admitKey consumes the next batch's packet ID, if any, and records it. It returns false for
// a duplicate, and also errFenced for a batch of another epoch.
func (m *fsm) admitKey() (ok bool, err error) {
	key := m.key
	m.key = kernel.IdempotencyKey{}
	if key.Session == "" {
		return true, nil
	}
	if m.packetIDs.epoch(key.Session) != key.Epoch {
		return false, errFenced
	}
	l, part := m.packetIDs.of(key.Session), uint64(1)<<key.Part
	parts := l.used[key.PacketID]
	l.use(key.PacketID, parts|part)
	return parts&part == 0, nil
}

// putIfStoredCommand makes a put command depend on a batch of its entry, so that a duplicate
// or fenced publish does not replace a newer retained message.
func putIfStoredCommand(batch int32, put []byte) []byte {
	return append(binary.AppendUvarint([]byte{cmdPutIfStored}, uint64(batch)), put[1:]...)
}

func (l *packetIDTable) use(packetID uint16, parts uint64) {
	if l.used == nil {
		l.used = make(map[uint16]uint64)
	}
	l.used[packetID] = parts
}

func (l *packetIDTable) release(d *entry.Decoder) {
	for n := d.Count(1); n > 0 && d.Err == nil; n-- {
		delete(l.used, d.PacketID())
	}
	if len(l.used) == 0 {
		l.used = nil // a map does not shrink
	}
}

// checkKey rejects a key that cannot be logged.
func checkKey(o *kernel.IdempotencyKey) error {
	if o.Session == "" || len(o.Session) > maxSession {
		return fmt.Errorf("%w: invalid QoS 2 packet ID section", entry.ErrFormat)
	}
	return nil
}

// isDuplicate reports whether the partition already has id, and records it if not.
func (m *fsm) isDuplicate(p *partition, id kernel.DedupID) bool {
	known := m.ids.Seen(p.id, id, m.time)
	if known {
		m.metrics.Duplicates.Add(1)
		m.countDiscarded(kernel.DiscardDuplicate, 1)
	}
	return known
}

// dedupWindow returns a partition's deduplication window in milliseconds.
func (m *fsm) dedupWindow(id PartitionID) int64 {
	p := m.parts[id]
	if p == nil {
		return 0
	}
	keep := p.retention.DedupWindow()
	return int64((keep + time.Millisecond - 1) / time.Millisecond)
}

// missingTargets returns the targets that have not applied a message with id. The others
// hold it durably.
func (m *fsm) missingTargets(set *TargetSet, id kernel.DedupID, now int64) (missing []PartitionID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now = max(now, m.time)
	for _, part := range set.parts {
		if !m.ids.Contains(part, id, now) {
			missing = append(missing, part)
		}
	}
	return missing
}
