package entry

import (
	"encoding/binary"
	"math"

	"github.com/trivium-mq/trivium/storage/record"
)

// sectionPackedBatch is SectionBatch for a batch that the leader has compressed. A Reader reports it as SectionBatch, whose
// Body is then only the batch's header. It exists since cluster version 3.
const sectionPackedBatch = 9

// Packed describes a batch that an entry holds as a pack; see package pack. With the batch's header, it is all that the state
// machine needs, so a replica applies the entry without decompressing anything.
type Packed struct {
	Order   record.TimeOrder
	Payload int64 // bytes of the records' values
	Length  int   // bytes of the pack; 0 if the batch is not packed
}

// AppendPackedPrefix appends the part of a packed batch's section that precedes its pack. batch is the original.
func AppendPackedPrefix(dst []byte, targets []PartitionID, batch []byte, p *Packed) []byte {
	dst = appendPartitions(append(dst, sectionPackedBatch), targets)
	dst = append(dst, batch[:record.HeaderSize]...)
	dst = binary.AppendVarint(dst, p.Order.Earliest)
	dst = binary.AppendVarint(dst, p.Order.Lag)
	dst = binary.AppendUvarint(dst, uint64(p.Payload))
	return binary.AppendUvarint(dst, uint64(p.Length))
}

// readPacked reads the rest of a sectionPackedBatch after its targets.
func (r *Reader) readPacked() {
	r.Kind = SectionBatch
	r.Body = r.Bytes(record.HeaderSize)
	r.Packed.Order.Earliest = r.Int()
	r.Packed.Order.Lag = r.Int()
	r.Packed.Payload = int64(r.UpTo(math.MaxInt32))
	r.Packed.Length = len(r.Prefixed())
	r.Off = len(r.data) - len(r.B) - r.Packed.Length

	if r.Err() == nil && r.Packed.Length == 0 {
		r.Fail("an empty pack")
	}
}

// IsPacked reports whether the section has a packed batch.
func (s *Section) IsPacked() bool { return s.Packed.Length > 0 }
