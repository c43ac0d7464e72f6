package placement

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// maxSession is the longest name of a session.
const maxSession = 2 * maxName

// AppendIdempotent is Append with an idempotency key, logged in the record's entry. A
// duplicate is dropped and completes without error; deduplication IDs are checked per
// target. If a full target rejects an atomic publish, no target gets it and its packet
// ID stays unused.
func (g *Group) AppendIdempotent(set *TargetSet, r *kernel.Record, once kernel.IdempotencyKey, done kernel.Completion, token uint64) error {
	if g.volatile { // the original does not survive the process either
		once = kernel.IdempotencyKey{ID: once.ID, Atomic: once.Session != "" || once.Atomic}
		if err := g.checkPartitionMemory(set); err != nil {
			return err
		}
	}
	return g.publish(&publication{set: set, r: r, key: once, done: done, token: token})
}

// ReleasePacketIDs frees a session's inbound packet IDs; it is idempotent. Unless it
// returns an error, done.Completed(token) follows the commit.
func (g *Group) ReleasePacketIDs(session string, packetIDs []uint16, done kernel.Completion, token uint64) error {
	b := entry.AppendString([]byte{cmdRelease}, session)
	b = binary.AppendUvarint(b, uint64(len(packetIDs)))
	for _, n := range packetIDs {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return g.prop.post(b, done, token)
}

// ForgetSession deletes a session's QoS 2 state and rejects its bound records. A missing
// session is not an error.
func (g *Group) ForgetSession(ctx context.Context, session string) error {
	if !g.fsm.hasPacketIDs(session) {
		return nil
	}
	_, err := g.do(ctx, entry.AppendString([]byte{cmdForget}, session))
	return err
}

// Used returns a session's inbound packet IDs with their use counts, and its highest
// count. It waits for in-flight changes.
func (g *Group) Used(ctx context.Context, session string) (used map[uint16]uint64, high uint64, err error) {
	if _, err := g.do(ctx, barrierCommand()); err != nil {
		return nil, 0, err
	}
	g.fsm.mu.Lock()
	defer g.fsm.mu.Unlock()
	if l := g.fsm.packetIDs[session]; l != nil {
		return maps.Clone(l.used), l.high, nil
	}
	return nil, 0, nil
}

// Sessions lists the sessions that have QoS 2 state.
func (g *Group) Sessions() []string {
	g.fsm.mu.Lock()
	defer g.fsm.mu.Unlock()
	list := make([]string, 0, len(g.fsm.packetIDs))
	for session := range g.fsm.packetIDs {
		if !isAbandonedName(session) {
			list = append(list, session)
		}
	}
	return list
}

func (m *fsm) hasPacketIDs(session string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.packetIDs[session] != nil
}

// post adds a command whose outcome goes to a completion.
func (p *proposer) post(body []byte, done kernel.Completion, token uint64) error {
	p.mu.Lock()
	if p.stopped || p.term == 0 {
		defer p.mu.Unlock()
		if p.stopped {
			return errStopped
		}
		return errNotLeading
	}
	d := p.entryFor(len(body))
	d.post(body, done, token)
	p.added(d, len(body))
	due := p.due()
	p.mu.Unlock()
	if due {
		p.sendDue()
	}
	return nil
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
		n = 1 + 3 + len(o.Session) + 3 + binary.MaxVarintLen64
	}
	if o.ID != (kernel.DedupID{}) {
		n += entry.IDSize
	}
	return n
}

// repeated consumes the next batch's packet ID, if any, and reports whether it is a
// duplicate. Otherwise it records the use.
func (m *fsm) repeated() bool {
	once := m.key
	m.key = kernel.IdempotencyKey{}
	return once.Session != "" && !m.packetIDs.of(once.Session).record(once.PacketID, once.Count)
}

// record stores a use and returns false for a duplicate.
func (l *packetIDTable) record(packetID uint16, count uint64) bool {
	if count <= l.high {
		return false
	}
	l.high = count
	l.use(packetID, count)
	return true
}

func (l *packetIDTable) use(packetID uint16, count uint64) {
	if l.used == nil {
		l.used = make(map[uint16]uint64)
	}
	l.used[packetID] = count
}

func (m *fsm) release(d *entry.Decoder) {
	l := m.packetIDs[d.String()]
	for n := d.Count(1); n > 0 && d.Err == nil; n-- {
		if packetID := d.PacketID(); l != nil {
			delete(l.used, packetID)
		}
	}
	if l != nil && len(l.used) == 0 {
		l.used = nil // a map does not shrink
	}
}

// checkKey rejects a key that cannot be logged.
func checkKey(o *kernel.IdempotencyKey) error {
	if o.Session == "" || len(o.Session) > maxSession || o.Count == 0 {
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
