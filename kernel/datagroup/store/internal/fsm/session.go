package fsm

import (
	"cmp"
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
	epoch      uint64                   // the session epoch that may change the table
	sequence   uint64                   // of its last SessionUpdate
	used       map[uint16]InboundID     // by packet ID
	deliveries map[uint16]*qos2Delivery // by packet ID
	copies     []uint32                 // the groups that splits have given a copy of the table
}

// InboundID is what a data group has stored under an inbound packet ID.
type InboundID struct {
	Parts  uint64 // has a bit for every stored kernel.IdempotencyKey.Part
	Digest uint64 // the kernel.IdempotencyKey.Digest of the publish; 0 if it had none
}

// packetIDTables maps session names to their tables. A table lasts until its session is
// deleted.
type packetIDTables map[string]*packetIDTable

// epoch returns a session's epoch. For a missing session it returns 0, which fences every connection.
func (ts packetIDTables) epoch(session string) uint64 {
	if t := ts[session]; t != nil {
		return t.epoch
	}
	return 0
}

func (ts packetIDTables) of(session string) *packetIDTable {
	t := ts[session]
	if t == nil {
		t = &packetIDTable{}
		ts[session] = t
	}
	return t
}

// appendTo encodes all tables, ordered by session.
func (ts packetIDTables) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(ts)))
	for _, session := range slices.Sorted(maps.Keys(ts)) {
		b = ts[session].appendTo(codec.AppendString(b, session))
	}
	return b
}

func (t *packetIDTable) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, t.epoch), t.sequence)
	b = binary.AppendUvarint(b, uint64(len(t.used)))
	for _, packetID := range slices.Sorted(maps.Keys(t.used)) {
		b = binary.AppendUvarint(b, uint64(packetID))
		b = binary.AppendUvarint(b, t.used[packetID].Parts)
	}
	return b
}

func (ts packetIDTables) decode(d *entry.Decoder) {
	for n := d.CountOf(3); n > 0 && d.Err() == nil; n-- {
		t := ts.of(d.String())
		t.decode(d)
	}
}

func (t *packetIDTable) decode(d *entry.Decoder) {
	t.epoch, t.sequence = d.Uint(), d.Uint()
	for n := d.CountOf(2); n > 0 && d.Err() == nil; n-- {
		packetID := d.PacketID()
		t.use(packetID, InboundID{Parts: d.Uint()})
	}
}

// appendDigests encodes the inbound packet IDs that have a digest, by session and packet ID.
func (ts packetIDTables) appendDigests(b []byte) []byte {
	var with []string
	for session, t := range ts {
		if len(t.used) > 0 {
			with = append(with, session)
		}
	}

	slices.Sort(with)
	for _, session := range with {
		used := ts[session].used
		packetIDs := slices.Sorted(maps.Keys(used))
		packetIDs = slices.DeleteFunc(packetIDs, func(id uint16) bool { return used[id].Digest == 0 })
		if len(packetIDs) == 0 {
			continue
		}

		b = binary.AppendUvarint(codec.AppendString(b, session), uint64(len(packetIDs)))
		for _, packetID := range packetIDs {
			b = binary.AppendUvarint(b, uint64(packetID))
			b = binary.BigEndian.AppendUint64(b, used[packetID].Digest)
		}
	}
	return b
}

// decodeDigests reads the output of appendDigests, after that of appendTo.
func (ts packetIDTables) decodeDigests(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err() == nil {
		t := ts.of(d.String())
		for n := d.CountOf(9); n > 0 && d.Err() == nil; n-- {
			packetID := d.PacketID()
			t.use(packetID, InboundID{Parts: t.used[packetID].Parts, Digest: d.Uint64()})
		}
	}
}

func (t *packetIDTable) use(packetID uint16, id InboundID) {
	if t.used == nil {
		t.used = make(map[uint16]InboundID)
	}
	t.used[packetID] = id
}

func (t *packetIDTable) release(d *entry.Decoder) {
	for n := d.CountOf(1); n > 0 && d.Err() == nil; n-- {
		delete(t.used, d.PacketID())
	}
	if len(t.used) == 0 {
		t.used = nil // a map does not shrink
	}
}

// FenceCommand raises a session's epoch. If the stored epoch is below since, the state belongs to an earlier session of
// that name and is deleted first.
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
	if t := m.packetIDs.of(session); t.epoch != c.Epoch {
		t.epoch, t.sequence = c.Epoch, 0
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

	t, sequence := m.packetIDs.of(session), d.Uint()
	if sequence != 0 && sequence <= t.sequence {
		return res
	}

	t.sequence = max(t.sequence, sequence)
	t.release(d)
	for len(d.B) > 0 && d.Err() == nil {
		m.applyQoS2Op(session, d)
	}
	return res
}

// admitPacketID consumes the next batch's packet ID, if any, and records it. It returns false for
// a duplicate, and also ErrFenced for a batch of another epoch.
func (m *Machine) admitPacketID() (ok bool, err error) {
	key := m.key
	m.key = kernel.IdempotencyKey{}
	if key.Session == "" {
		return true, nil
	}
	if m.packetIDs.epoch(key.Session) != key.Epoch {
		return false, ErrFenced
	}
	t, part := m.packetIDs.of(key.Session), uint64(1)<<key.Part
	stored := t.used[key.PacketID]
	t.use(key.PacketID, InboundID{Parts: stored.Parts | part, Digest: cmp.Or(stored.Digest, key.Digest)})
	return stored.Parts&part == 0, nil
}

// checkKey rejects a key that cannot be logged.
func checkKey(k *kernel.IdempotencyKey) error {
	if k.Session == "" || len(k.Session) > maxSession {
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

// PacketIDs returns a copy of a session's inbound packet IDs in use.
func (m *Machine) PacketIDs(session string) map[uint16]InboundID {
	m.Lock()
	defer m.Unlock()
	if t := m.packetIDs[session]; t != nil {
		return maps.Clone(t.used)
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
