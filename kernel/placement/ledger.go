package placement

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// packetIDTable holds a session's QoS 2 packet IDs: inbound ones awaiting PUBREL and
// outbound ones in flight. It is replicated state, so every replica detects the same
// duplicates.
type packetIDTable struct {
	high uint64                   // highest use count
	used map[uint16]uint64        // current use count by packet ID
	pins map[uint16]*qos2Delivery // by packet ID
}

// packetIDTables maps session names to their tables. A table lasts until its session is
// deleted.
type packetIDTables map[string]*packetIDTable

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
	b = binary.AppendUvarint(b, l.high)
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
	l.high = d.Uvarint()
	for n := d.Count(2); n > 0 && d.Err == nil; n-- {
		packetID := d.PacketID()
		l.use(packetID, d.Uvarint())
	}
}
