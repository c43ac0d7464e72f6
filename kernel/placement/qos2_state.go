package placement

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// qos2Delivery binds a share group record to a session. It is replicated state, so it
// survives reconnects, restarts and failovers.
type qos2Delivery struct {
	kernel.QoS2ID
	group  GroupID
	part   PartitionID
	offset int64
	taken  bool
}

// Operations in a cmdQoS2 command.
const (
	opBind     = 1 // bind the record
	opAccept   = 2 // acked in the same entry; the packet ID stays in use
	opComplete = 3 // free the packet ID
)

// appendBind encodes an opBind.
func appendBind(b []byte, id kernel.QoS2ID, epoch uint64, g GroupID, p PartitionID, offset int64) []byte {
	b = binary.AppendUvarint(appendPinOp(b, opBind, id), epoch)
	b = binary.AppendUvarint(b, uint64(g))
	b = binary.AppendUvarint(b, uint64(p))
	return binary.AppendUvarint(b, uint64(offset))
}

func appendPinOp(b []byte, op byte, id kernel.QoS2ID) []byte {
	b = binary.AppendUvarint(append(b, op), uint64(id.PacketID))
	return binary.AppendUvarint(b, id.Count)
}

func appendPinRun(b []byte, session string, ops int, changes []byte) []byte {
	b = entry.AppendString(b, session)
	b = binary.AppendUvarint(b, uint64(ops))
	return append(b, changes...)
}

// applyQoS2 applies a cmdQoS2 command.
func (m *fsm) applyQoS2(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err == nil {
		session := d.String()
		for n := d.Count(2); n > 0 && d.Err == nil; n-- {
			m.applyPin(session, d)
		}
	}
}

// outdated reports whether a command that depends on the leader's state was made in an
// earlier term: a session's record may have gone to another consumer since, or a group may
// need the records to be compacted. The entry's waiters then get an unknown outcome.
func (m *fsm) outdated(command []byte) bool {
	if m.reader.Term == m.entry.Term || len(command) == 0 || command[0] != cmdQoS2 && command[0] != cmdCompact {
		return false
	}
	if m.proposal != nil {
		m.proposal.outdated = true
	}
	return true
}

func (m *fsm) applyPin(session string, d *entry.Decoder) {
	op, id := d.Byte(), d.PinID()
	l := m.packetIDs[session]
	var old *qos2Delivery
	if l != nil {
		old = l.pins[id.PacketID]
	}
	if op != opBind && old != nil && old.Count != id.Count {
		old = nil // stale: the packet ID was reused
	}
	switch op {
	case opBind:
		epoch := d.Uvarint()
		p := &qos2Delivery{QoS2ID: id, group: GroupID(d.Uvarint()), part: PartitionID(d.Uvarint()), offset: d.Offset()}
		if d.Err != nil || epoch != m.packetIDs.epoch(session) {
			return
		}
		if old != nil {
			m.unbind(old)
		}
		m.packetIDs.of(session).pin(p)
		m.notifyBound(session, p)
	case opAccept:
		if old != nil {
			m.unbind(old)
		}
	case opComplete:
		switch {
		case old == nil:
		case isAbandonedName(session):
			m.unbindAbandoned(session, id.PacketID)
		default:
			delete(l.pins, id.PacketID)
			m.abandon(session, old)
		}
	default:
		d.Fail("unknown QoS 2 operation")
	}
}

func (l *packetIDTable) pin(p *qos2Delivery) {
	if l.pins == nil {
		l.pins = make(map[uint16]*qos2Delivery)
	}
	l.pins[p.PacketID] = p
}

// notifyBound informs the shard of a binding. If the group is gone, only the packet ID
// remains.
func (m *fsm) notifyBound(session string, p *qos2Delivery) {
	g, part := m.groups[p.group], m.parts[p.part]
	if p.taken || g == nil || part == nil || part.topic != g.topic {
		p.taken = true
		return
	}
	g.boundCount++
	m.emit(g.topic.shard, event{kind: evBound, share: g, part: part, n: p.offset, session: session, pin: p.QoS2ID})
}

// unbind detaches the record from a delivery.
func (m *fsm) unbind(p *qos2Delivery) {
	if p.taken {
		return
	}
	p.taken = true
	if g, part := m.groups[p.group], m.parts[p.part]; g != nil && part != nil {
		g.boundCount--
		m.emit(g.topic.shard, event{kind: evUnbound, share: g, part: part, n: p.offset})
	}
}

// forget deletes a session's packet ID table and abandons its bound records.
func (m *fsm) forget(session string) {
	l := m.packetIDs[session]
	if l == nil {
		return
	}
	delete(m.packetIDs, session)
	var held []*shareGroup
	for _, packetID := range slices.Sorted(maps.Keys(l.pins)) {
		p := l.pins[packetID]
		if g := m.groups[p.group]; g != nil && !p.taken && !slices.Contains(held, g) {
			held = append(held, g)
		}
		m.abandon(session, p)
	}
	for _, g := range held { // after the records have left the session's holders
		m.emit(g.topic.shard, event{kind: evForgotten, share: g, session: session})
	}
}

// dropQoS2 ends the QoS 2 deliveries of a deleted group.
func (m *fsm) dropQoS2(g *shareGroup) {
	g.deleted.Store(true)
	if g.boundCount == 0 {
		return
	}
	for name, l := range m.packetIDs {
		for packetID, p := range l.pins {
			switch {
			case p.group != g.id:
			case isAbandonedName(name):
				m.unbindAbandoned(name, packetID)
			default:
				p.taken, p.group = true, 0
			}
		}
	}
	g.boundCount = 0
}

// QoS2Deliveries returns a session's outbound deliveries in order. It does not wait for
// in-flight changes.
func (g *Group) QoS2Deliveries(session string) []kernel.QoS2Delivery {
	m := g.fsm
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.packetIDs[session]
	if l == nil {
		return nil
	}
	list := slices.SortedFunc(maps.Values(l.pins), func(a, b *qos2Delivery) int { return cmp.Compare(a.Count, b.Count) })
	out := make([]kernel.QoS2Delivery, len(list))
	for i, p := range list {
		out[i] = kernel.QoS2Delivery{QoS2ID: p.QoS2ID, Received: p.taken, Offset: p.offset}
		if g, part := m.groups[p.group], m.parts[p.part]; g != nil && part != nil {
			out[i].Group, out[i].Partition = g.spec.Address, part.index
		} else {
			out[i].Received = true
		}
	}
	return out
}

// appendQoS2 encodes all outbound deliveries by session and packet ID.
func (ls packetIDTables) appendQoS2(b []byte) []byte {
	var with []string
	for session, l := range ls {
		if len(l.pins) > 0 {
			with = append(with, session)
		}
	}
	slices.Sort(with)
	b = binary.AppendUvarint(b, uint64(len(with)))
	for _, session := range with {
		l := ls[session]
		b = binary.AppendUvarint(entry.AppendString(b, session), uint64(len(l.pins)))
		for _, packetID := range slices.Sorted(maps.Keys(l.pins)) {
			p := l.pins[packetID]
			b = binary.AppendUvarint(b, uint64(packetID))
			b = binary.AppendUvarint(b, p.Count)
			b = binary.AppendUvarint(b, uint64(p.group))
			b = binary.AppendUvarint(b, uint64(p.part))
			b = entry.AppendBool(binary.AppendUvarint(b, uint64(p.offset)), p.taken)
		}
	}
	return b
}

// decodeQoS2 reads the outbound deliveries, after the groups, and informs the shards.
func (m *fsm) decodeQoS2(d *entry.Decoder) {
	for n := d.Count(3); n > 0 && d.Err == nil; n-- {
		session := d.String()
		l := m.packetIDs.of(session)
		for k := d.Count(6); k > 0 && d.Err == nil; k-- {
			p := &qos2Delivery{
				QoS2ID: d.PinID(), group: GroupID(d.Uvarint()), part: PartitionID(d.Uvarint()),
				offset: d.Offset(), taken: d.Bool(),
			}
			if d.Err == nil {
				l.pin(p)
				m.notifyBound(session, p)
				if p.taken && isAbandonedName(session) {
					m.unbindAbandoned(session, p.PacketID)
				}
			}
		}
	}
}

// packetIDTable holds a session's QoS 2 packet IDs: inbound ones awaiting PUBREL and
// outbound ones in flight. It is replicated state, so every replica detects the same
// duplicates.
type packetIDTable struct {
	epoch    uint64                   // the attachment that may change the table
	sequence uint64                   // of its last SessionUpdate
	used     map[uint16]uint64        // see SessionState.PacketIDs
	pins     map[uint16]*qos2Delivery // by packet ID
}

// packetIDTables maps session names to their tables. A table lasts until its session is
// deleted.
type packetIDTables map[string]*packetIDTable

// epoch returns 0 for a missing session, which fences every attachment.
func (ls packetIDTables) epoch(session string) uint64 {
	if l := ls[session]; l != nil {
		return l.epoch
	}
	return 0
}

func (ls packetIDTables) of(session string) *packetIDTable {
	l := ls[session]
	if l == nil {
		l = &packetIDTable{}
		ls[session] = l
	}
	return l
}

// appendTo encodes all, by session.
func (ls packetIDTables) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(ls)))
	for _, session := range slices.Sorted(maps.Keys(ls)) {
		b = ls[session].appendTo(entry.AppendString(b, session))
	}
	return b
}

func (l *packetIDTable) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, l.epoch), l.sequence)
	b = binary.AppendUvarint(b, uint64(len(l.used)))
	for _, packetID := range slices.Sorted(maps.Keys(l.used)) {
		b = binary.AppendUvarint(b, uint64(packetID))
		b = binary.AppendUvarint(b, l.used[packetID])
	}
	return b
}

func (ls packetIDTables) decode(d *entry.Decoder) {
	for n := d.Count(3); n > 0 && d.Err == nil; n-- {
		l := ls.of(d.String())
		l.decode(d)
	}
}

func (l *packetIDTable) decode(d *entry.Decoder) {
	l.epoch, l.sequence = d.Uvarint(), d.Uvarint()
	for n := d.Count(2); n > 0 && d.Err == nil; n-- {
		packetID := d.PacketID()
		l.use(packetID, d.Uvarint())
	}
}
