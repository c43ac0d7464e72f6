package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/codec"
)

// qos2Delivery binds a share group record to a session. It is replicated state, so it
// survives reconnects, restarts and failovers.
type qos2Delivery struct {
	kernel.QoS2ID
	group  ShareGroupID
	part   PartitionID
	offset int64
	// unbound is set once the delivery has no record bound to it, and only occupies its packet ID.
	unbound bool
}

// Operations in a QoS2Command.
const (
	OpBind     = 1 // bind the record
	OpAccept   = 2 // acked in the same entry; the packet ID stays in use
	OpComplete = 3 // free the packet ID
)

// QoS2Command changes outbound deliveries. runs is built with AppendQoS2Run.
func QoS2Command(runs []byte) []byte { return append([]byte{cmdQoS2}, runs...) }

// AppendBind encodes an OpBind.
func AppendBind(b []byte, id kernel.QoS2ID, epoch uint64, g ShareGroupID, p PartitionID, offset int64) []byte {
	b = binary.AppendUvarint(AppendQoS2Op(b, OpBind, id), epoch)
	b = binary.AppendUvarint(b, uint64(g))
	b = binary.AppendUvarint(b, uint64(p))
	return binary.AppendUvarint(b, uint64(offset))
}

// AppendQoS2Op encodes an OpAccept or OpComplete.
func AppendQoS2Op(b []byte, op byte, id kernel.QoS2ID) []byte {
	b = binary.AppendUvarint(append(b, op), uint64(id.PacketID))
	return binary.AppendUvarint(b, id.Count)
}

// AppendQoS2Run encodes a session's operations. changes holds the encoded operations, and ops is their number.
func AppendQoS2Run(b []byte, session string, ops int, changes []byte) []byte {
	b = codec.AppendString(b, session)
	b = binary.AppendUvarint(b, uint64(ops))
	return append(b, changes...)
}

// applyQoS2 applies a cmdQoS2 command.
func (m *Machine) applyQoS2(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err() == nil {
		session := d.String()
		for n := d.CountOf(2); n > 0 && d.Err() == nil; n-- {
			m.applyQoS2Op(session, d)
		}
	}
}

// outdated reports whether a command that depends on the leader's state was made in an earlier term. Such a command is
// skipped, because a session's record may have gone to another consumer since, or a group may need the records to be
// compacted. The entry's waiters then get an unknown outcome.
func (m *Machine) outdated(command []byte) bool {
	if m.reader.Term == m.entry.Term || len(command) == 0 || (command[0] != cmdQoS2 && command[0] != cmdCompact) {
		return false
	}
	if m.proposal != nil {
		m.proposal.outcome().Outdated = true
	}
	return true
}

func (m *Machine) applyQoS2Op(session string, d *entry.Decoder) {
	op, id := d.Byte(), d.QoS2ID()
	t := m.packetIDs[session]
	var old *qos2Delivery
	if t != nil {
		old = t.deliveries[id.PacketID]
	}
	if op != OpBind && old != nil && old.Count != id.Count {
		old = nil // stale: the packet ID was reused
	}

	switch op {
	case OpBind:
		epoch := d.Uint()
		p := &qos2Delivery{QoS2ID: id, group: ShareGroupID(d.Uint()), part: PartitionID(d.Uint()), offset: d.Offset()}
		if d.Err() != nil || epoch != m.packetIDs.epoch(session) {
			return
		}
		if old != nil {
			m.unbind(old)
		}
		m.packetIDs.of(session).addDelivery(p)
		m.notifyBound(session, p)
	case OpAccept:
		if old != nil {
			m.unbind(old)
		}
	case OpComplete:
		switch {
		case old == nil:
		case IsAbandonedName(session):
			m.unbindAbandoned(session, id.PacketID)
		default:
			delete(t.deliveries, id.PacketID)
			m.abandon(session, old)
		}
	default:
		d.Fail("unknown QoS 2 operation")
	}
}

func (t *packetIDTable) addDelivery(p *qos2Delivery) {
	if t.deliveries == nil {
		t.deliveries = make(map[uint16]*qos2Delivery)
	}
	t.deliveries[p.PacketID] = p
}

// notifyBound informs the shard of a binding. If the group is gone, only the packet ID
// remains.
func (m *Machine) notifyBound(session string, p *qos2Delivery) {
	g, part := m.groups[p.group], m.parts[p.part]
	if p.unbound || g == nil || part == nil || part.topic != g.topic {
		p.unbound = true
		return
	}
	g.boundCount++
	m.emit(g.topic, Event{Kind: EventBound, Group: g, Partition: part, Offset: p.offset, Session: session, QoS2ID: p.QoS2ID})
}

// unbind detaches the record from a delivery.
func (m *Machine) unbind(p *qos2Delivery) {
	if p.unbound {
		return
	}
	p.unbound = true
	if g, part := m.groups[p.group], m.parts[p.part]; g != nil && part != nil {
		g.boundCount--
		m.emit(g.topic, Event{Kind: EventUnbound, Group: g, Partition: part, Offset: p.offset})
	}
}

// forget deletes a session's packet ID table and abandons its bound records.
func (m *Machine) forget(session string) {
	t := m.packetIDs[session]
	if t == nil {
		return
	}

	delete(m.packetIDs, session)
	var held []*ShareGroup
	for _, packetID := range slices.Sorted(maps.Keys(t.deliveries)) {
		p := t.deliveries[packetID]
		if g := m.groups[p.group]; g != nil && !p.unbound && !slices.Contains(held, g) {
			held = append(held, g)
		}
		m.abandon(session, p)
	}

	for _, g := range held { // after the records have left the session's holders
		m.emit(g.topic, Event{Kind: EventForgotten, Group: g, Session: session})
	}
}

// dropQoS2 ends the QoS 2 deliveries of a deleted group.
func (m *Machine) dropQoS2(g *ShareGroup) {
	g.Deleted.Store(true)
	if g.boundCount == 0 {
		return
	}

	for name, t := range m.packetIDs {
		for packetID, p := range t.deliveries {
			switch {
			case p.group != g.ID:
			case IsAbandonedName(name):
				m.unbindAbandoned(name, packetID)
			default:
				p.unbound, p.group = true, 0
			}
		}
	}
	g.boundCount = 0
}

// QoS2Deliveries returns a session's outbound deliveries in order. It does not wait for
// in-flight changes.
func (m *Machine) QoS2Deliveries(session string) []kernel.QoS2Delivery {
	m.Lock()
	defer m.Unlock()

	t := m.packetIDs[session]
	if t == nil {
		return nil
	}

	list := slices.SortedFunc(maps.Values(t.deliveries), func(a, b *qos2Delivery) int { return cmp.Compare(a.Count, b.Count) })
	out := make([]kernel.QoS2Delivery, len(list))
	for i, p := range list {
		out[i] = kernel.QoS2Delivery{QoS2ID: p.QoS2ID, Received: p.unbound, Offset: p.offset}
		if g, part := m.groups[p.group], m.parts[p.part]; g != nil && part != nil {
			out[i].Group, out[i].Partition = g.spec.Address, part.Index
		} else {
			out[i].Received = true
		}
	}
	return out
}

// appendQoS2 encodes all outbound deliveries by session and packet ID.
func (ts packetIDTables) appendQoS2(b []byte) []byte {
	var with []string
	for session, t := range ts {
		if len(t.deliveries) > 0 {
			with = append(with, session)
		}
	}

	slices.Sort(with)
	b = binary.AppendUvarint(b, uint64(len(with)))
	for _, session := range with {
		t := ts[session]
		b = binary.AppendUvarint(codec.AppendString(b, session), uint64(len(t.deliveries)))
		for _, packetID := range slices.Sorted(maps.Keys(t.deliveries)) {
			p := t.deliveries[packetID]
			b = binary.AppendUvarint(b, uint64(packetID))
			b = binary.AppendUvarint(b, p.Count)
			b = binary.AppendUvarint(b, uint64(p.group))
			b = binary.AppendUvarint(b, uint64(p.part))
			b = entry.AppendBool(binary.AppendUvarint(b, uint64(p.offset)), p.unbound)
		}
	}
	return b
}

// decodeQoS2 reads the outbound deliveries, after the groups, and informs the shards.
func (m *Machine) decodeQoS2(d *entry.Decoder) {
	for n := d.CountOf(3); n > 0 && d.Err() == nil; n-- {
		session := d.String()
		t := m.packetIDs.of(session)
		for k := d.CountOf(6); k > 0 && d.Err() == nil; k-- {
			p := &qos2Delivery{
				QoS2ID:  d.QoS2ID(),
				group:   ShareGroupID(d.Uint()),
				part:    PartitionID(d.Uint()),
				offset:  d.Offset(),
				unbound: d.Bool(),
			}
			if d.Err() == nil {
				t.addDelivery(p)
				m.notifyBound(session, p)
				if p.unbound && IsAbandonedName(session) {
					m.unbindAbandoned(session, p.PacketID)
				}
			}
		}
	}
}

// abandon keeps the record of an ended delivery bound, under the reserved session name that abandonedName returns. It
// does nothing if the delivery has no record.
func (m *Machine) abandon(session string, p *qos2Delivery) {
	g, part := m.groups[p.group], m.parts[p.part]
	if p.unbound || g == nil || part == nil {
		return
	}
	m.unbind(p)
	o := &qos2Delivery{QoS2ID: p.QoS2ID, group: p.group, part: p.part, offset: p.offset}
	name := abandonedName(session, m.index)
	m.packetIDs.of(name).addDelivery(o)
	m.notifyBound(name, o)
}

// unbindAbandoned ends an abandoned delivery.
func (m *Machine) unbindAbandoned(name string, packetID uint16) {
	t := m.packetIDs[name]
	m.unbind(t.deliveries[packetID])
	delete(t.deliveries, packetID)
	if len(t.deliveries) == 0 {
		delete(m.packetIDs, name)
	}
}

// A record bound to a session may have reached the client, so it is rejected rather than
// redelivered when the session ends (MQTT-4.8.2-5). Until that is logged it stays bound
// under a reserved name, so that no crash or new leader delivers it.

// abandonedName returns the reserved session name for deliveries abandoned in a log
// entry. Real session names start with a tenant.
func abandonedName(session string, index uint64) string {
	return fmt.Sprintf("\x00%d\x00%s", index, session)
}

// IsAbandonedName reports whether name is reserved for abandoned deliveries.
func IsAbandonedName(name string) bool { return strings.HasPrefix(name, "\x00") }

// AbandonedSession returns the original session of an abandonedName.
func AbandonedSession(name string) string {
	_, session, _ := strings.Cut(name[1:], "\x00")
	return session
}
