package fsm

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/codec"
)

// maxSession is the longest name of a session.
const maxSession = 2 * MaxName

// packetIDTable holds a session's QoS 2 packet IDs: inbound ones awaiting PUBREL and
// outbound ones in flight. It is replicated state, so every replica detects the same
// duplicates.
type packetIDTable struct {
	epoch      uint64                   // the attachment that may change the table
	sequence   uint64                   // of its last SessionUpdate
	used       map[uint16]uint64        // see Machine.PacketIDs
	deliveries map[uint16]*qos2Delivery // by packet ID
	copies     []uint32                 // the groups that splits have given a copy of the table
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
		b = ls[session].appendTo(codec.AppendString(b, session))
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
	for n := d.CountOf(3); n > 0 && d.Err() == nil; n-- {
		l := ls.of(d.String())
		l.decode(d)
	}
}

func (l *packetIDTable) decode(d *entry.Decoder) {
	l.epoch, l.sequence = d.Uint(), d.Uint()
	for n := d.CountOf(2); n > 0 && d.Err() == nil; n-- {
		packetID := d.PacketID()
		l.use(packetID, d.Uint())
	}
}

func (l *packetIDTable) use(packetID uint16, parts uint64) {
	if l.used == nil {
		l.used = make(map[uint16]uint64)
	}
	l.used[packetID] = parts
}

func (l *packetIDTable) release(d *entry.Decoder) {
	for n := d.CountOf(1); n > 0 && d.Err() == nil; n-- {
		delete(l.used, d.PacketID())
	}
	if len(l.used) == 0 {
		l.used = nil // a map does not shrink
	}
}

// FenceCommand raises a session's epoch. It deletes state last fenced before since.
func FenceCommand(session string, epoch, since uint64) []byte {
	return encodeCommand(cmdFence, &storepb.FenceSession{Session: []byte(session), Epoch: epoch, FirstEpoch: since})
}

// UpdateCommand changes a session's packet IDs if epoch is the session's.
func UpdateCommand(session string, epoch uint64, u SessionUpdate) []byte {
	b := codec.AppendString([]byte{cmdUpdate}, session)
	b = binary.AppendUvarint(b, epoch)
	b = binary.AppendUvarint(b, u.Sequence)
	b = binary.AppendUvarint(b, uint64(len(u.Release)))
	for _, n := range u.Release {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, id := range u.Complete {
		b = AppendQoS2Op(b, OpComplete, id)
	}
	for _, id := range u.Reserve {
		b = AppendBind(b, id, epoch, 0, 0, 0)
	}
	return b
}

// ForgetCommand deletes a session's QoS 2 state, unless it has a later epoch.
func ForgetCommand(session string, epoch uint64) []byte {
	return encodeCommand(cmdForget, &storepb.ForgetSession{Session: []byte(session), Epoch: epoch})
}

// PutIfStoredCommand makes a put command depend on a batch of its entry, so that a duplicate
// or fenced publish does not replace a newer retained message.
func PutIfStoredCommand(batch int32, put []byte) []byte {
	return append(binary.AppendUvarint([]byte{cmdPutIfStored}, uint64(batch)), put[1:]...)
}

// fenceSession applies a cmdFence.
func (m *Machine) fenceSession(d *entry.Decoder) (res CommandResult) {
	var c storepb.FenceSession
	decodeCommand(d, &c)
	if d.Err() != nil {
		return res
	}
	session := string(c.Session)
	current := m.packetIDs.epoch(session)
	if current > c.Epoch {
		return CommandResult{Err: ErrFenced}
	}
	if current < c.FirstEpoch {
		m.forget(session)
	}
	if l := m.packetIDs.of(session); l.epoch != c.Epoch {
		l.epoch, l.sequence = c.Epoch, 0
	}
	return res
}

// forgetSession applies a cmdForget.
func (m *Machine) forgetSession(d *entry.Decoder) {
	var c storepb.ForgetSession
	decodeCommand(d, &c)
	if session := string(c.Session); d.Err() == nil && m.packetIDs.epoch(session) <= c.Epoch {
		m.forget(session)
	}
}

// updateSession applies a cmdUpdate.
func (m *Machine) updateSession(d *entry.Decoder) (res CommandResult) {
	session, epoch := d.String(), d.Uint()
	if d.Err() != nil {
		return res
	}
	if m.packetIDs.epoch(session) != epoch {
		return CommandResult{Err: ErrFenced}
	}
	l, sequence := m.packetIDs.of(session), d.Uint()
	if sequence != 0 && sequence <= l.sequence {
		return res
	}
	l.sequence = max(l.sequence, sequence)
	l.release(d)
	for len(d.B) > 0 && d.Err() == nil {
		m.applyQoS2Op(session, d)
	}
	return res
}

// admitKey consumes the next batch's packet ID, if any, and records it. It returns false for
// a duplicate, and also ErrFenced for a batch of another epoch.
func (m *Machine) admitKey() (ok bool, err error) {
	key := m.key
	m.key = kernel.IdempotencyKey{}
	if key.Session == "" {
		return true, nil
	}
	if m.packetIDs.epoch(key.Session) != key.Epoch {
		return false, ErrFenced
	}
	l, part := m.packetIDs.of(key.Session), uint64(1)<<key.Part
	parts := l.used[key.PacketID]
	l.use(key.PacketID, parts|part)
	return parts&part == 0, nil
}

// checkKey rejects a key that cannot be logged.
func checkKey(o *kernel.IdempotencyKey) error {
	if o.Session == "" || len(o.Session) > maxSession {
		return fmt.Errorf("%w: invalid QoS 2 packet ID section", entry.ErrFormat)
	}
	return nil
}

// IsFenced reports whether epoch may no longer change a session's QoS 2 state.
func (m *Machine) IsFenced(session string, epoch uint64) bool {
	m.Lock()
	defer m.Unlock()
	return m.packetIDs.epoch(session) != epoch
}

// PacketIDs returns a copy of a session's inbound packet IDs in use, each with a bit for
// every stored kernel.IdempotencyKey.Part.
func (m *Machine) PacketIDs(session string) map[uint16]uint64 {
	m.Lock()
	defer m.Unlock()
	if l := m.packetIDs[session]; l != nil {
		return maps.Clone(l.used)
	}
	return nil
}

// Sessions lists the names that have QoS 2 state in order, including those of abandoned
// deliveries.
func (m *Machine) Sessions() []string {
	m.Lock()
	defer m.Unlock()
	return slices.Sorted(maps.Keys(m.packetIDs))
}
