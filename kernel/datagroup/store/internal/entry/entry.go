// Package entry encodes and decodes the data group's Raft log entries.
package entry

import (
	"encoding/binary"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
)

// An entry consists of a header and any number of sections. Each section is a kind byte followed by its content. See
// docs/internals/formats/entry.md.
const (
	entryVersion = 3
	HeaderSize   = 1 + 8 + 8 + 8 + 8

	SectionBatch      = 1 // a RecordBatch for one or more partitions
	SectionSettlement = 2 // a settlement of one window
	SectionCommand    = 3 // see package fsm
	SectionTrim       = 4 // a partition's start moves up
	SectionQoS2       = 5 // the next batch is an inbound QoS 2 publish
	SectionID         = 6 // the batch that follows has a deduplication id
	SectionSender     = 7 // the numbered appends of one sender; these sections come first
	// sectionQoS2Digest is SectionQoS2 with the digest of the publish. A Reader reports it as SectionQoS2.
	sectionQoS2Digest = 8

	SectionTransaction = 30 // the next batch belongs to a transaction
	SectionForward     = 31 // partitions keep the next batch for MQTT subscribers
)

// Transaction identifies the transaction of a batch. The zero value is none.
type Transaction struct {
	ID     string // the transactional ID
	Number uint64 // higher than that of the producer's earlier transactions
}

// SectionSize is an upper bound of what AppendTransactionSection adds.
func (t *Transaction) SectionSize() int {
	if t.Number == 0 {
		return 0
	}
	return 1 + binary.MaxVarintLen64 + 5 + len(t.ID)
}

// AppendTransactionSection appends the transaction of the next batch.
func AppendTransactionSection(dst []byte, t *Transaction) []byte {
	dst = binary.AppendUvarint(append(dst, SectionTransaction), t.Number)
	return codec.AppendString(dst, t.ID)
}

// ForwardSectionSize is an upper bound of what AppendForwardSection adds. It is 0 for no partitions.
func ForwardSectionSize(partitions int) int { return partitions * (1 + 5 + binary.MaxVarintLen64) }

// AppendForwardSection appends the partitions that keep the next batch for MQTT subscribers.
func AppendForwardSection(dst []byte, parts []PartitionID) []byte {
	return appendPartitions(append(dst, SectionForward), parts)
}

func appendPartitions(dst []byte, parts []PartitionID) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(parts)))
	for _, p := range parts {
		dst = binary.AppendUvarint(dst, uint64(p))
	}
	return dst
}

// PartitionID identifies a partition within a data group. IDs start at 1 and are never reused.
type PartitionID uint64

// ShareGroupID identifies a share group within a data group. IDs start at 1 and are never reused.
type ShareGroupID uint64

// Header starts every entry.
type Header struct {
	Time    int64  // wall clock of the proposer, ms since 1970
	Boot    uint64 // random number of the proposing process
	Counter uint64 // numbers the entries of that process; (Boot, Counter) identifies the proposal
	Term    uint64 // term that the settlements and trims were made in
}

func (h Header) Append(dst []byte) []byte {
	dst = append(dst, entryVersion)
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.Time))
	dst = binary.BigEndian.AppendUint64(dst, h.Boot)
	dst = binary.BigEndian.AppendUint64(dst, h.Counter)
	return binary.BigEndian.AppendUint64(dst, h.Term)
}

// AppendBatchPrefix appends the part of a batch section that precedes a batch of size bytes.
func AppendBatchPrefix(dst []byte, targets []PartitionID, size int) []byte {
	dst = appendPartitions(append(dst, SectionBatch), targets)
	return binary.AppendUvarint(dst, uint64(size))
}

// BatchSectionSize is an upper bound of the size of a batch section, with its prefix.
func BatchSectionSize(targets, batch int) int {
	return 1 + 5 + targets*binary.MaxVarintLen64 + 5 + batch
}

// TrimSectionSize is an upper bound of what AppendTrimSection adds.
const TrimSectionSize = 1 + 2*binary.MaxVarintLen64

func AppendTrimSection(dst []byte, p PartitionID, start int64) []byte {
	dst = append(dst, SectionTrim)
	dst = binary.AppendUvarint(dst, uint64(p))
	return binary.AppendUvarint(dst, uint64(start))
}

func AppendCommandSection(dst, body []byte) []byte {
	dst = append(dst, SectionCommand)
	return codec.AppendBytes(dst, body)
}

// Section is one decoded part of an entry; only the fields of its kind are set. Body
// aliases the entry, and Targets the Reader's buffer.
type Section struct {
	Kind      byte
	Targets   []PartitionID         // batch, forward
	Group     ShareGroupID          // settlement
	Partition PartitionID           // settlement, trim
	Start     int64                 // trim
	Key       kernel.IdempotencyKey // QoS 2, ID
	Number    uint64                // transaction
	Body      []byte                // batch, settlement, command, sender; the ID of a transaction
	Off       int                   // position of Body in the entry, or that of the pack of a packed batch
	Packed    Packed                // batch

	FirstSequence kernel.FirstSequence // first sequence
}

// Reader walks the sections of an entry.
type Reader struct {
	Header
	Section
	data []byte
	Decoder
}

// Reset begins to read an entry. An entry of another version is refused.
func (r *Reader) Reset(data []byte) error {
	r.data = data
	r.Reader = codec.Reader{B: data}
	if v := r.Byte(); r.Err() == nil && v != entryVersion {
		return fmt.Errorf("%w: entry version %d, want %d", ErrFormat, v, entryVersion)
	}
	r.Time = int64(r.Uint64())
	r.Boot = r.Uint64()
	r.Counter = r.Uint64()
	r.Term = r.Uint64()
	return r.Err()
}

// Next reads the next section; it returns false after the last one, or at a
// malformed one (then Err returns an error).
func (r *Reader) Next() bool {
	if len(r.B) == 0 || r.Err() != nil {
		return false
	}

	r.Section = Section{Kind: r.Byte(), Targets: r.Targets[:0]}
	switch r.Kind {
	case SectionBatch, sectionPackedBatch, SectionForward:
		for n := r.CountOf(1); n > 0; n-- {
			r.Targets = append(r.Targets, PartitionID(r.Uint()))
		}
		if r.Kind == SectionForward {
			return r.Err() == nil
		}
		if r.Kind == sectionPackedBatch {
			r.readPacked()
			return r.Err() == nil
		}
	case SectionSettlement:
		r.Group, r.Partition = ShareGroupID(r.Uint()), PartitionID(r.Uint())
	case SectionCommand, SectionSender:
	case SectionTransaction:
		r.Number = r.Uint()
	case SectionTrim:
		r.Partition, r.Start = PartitionID(r.Uint()), r.Offset()
		return r.Err() == nil
	case SectionQoS2:
		r.Key = r.idempotencyKey()
		return r.Err() == nil
	case SectionFirstSequence:
		r.FirstSequence = r.firstSequence()
		return r.Err() == nil
	case sectionQoS2Digest:
		r.Kind = SectionQoS2
		r.Key = r.idempotencyKey()
		r.Key.Digest = r.Uint64()
		return r.Err() == nil
	case SectionID:
		r.Key.ID = r.DedupID()
		return r.Err() == nil
	default:
		r.Fail(fmt.Sprintf("unknown section %d, probably from a later release", r.Kind))
	}

	r.Body = r.Prefixed()
	r.Off = len(r.data) - len(r.B) - len(r.Body)
	return r.Err() == nil
}

func AppendSettlementSection(dst []byte, g ShareGroupID, p PartitionID, settlement []byte) []byte {
	dst = append(dst, SectionSettlement)
	dst = binary.AppendUvarint(dst, uint64(g))
	dst = binary.AppendUvarint(dst, uint64(p))
	return codec.AppendBytes(dst, settlement)
}

// AppendIDSection appends the deduplication ID of the next batch.
func AppendIDSection(dst []byte, id kernel.DedupID) []byte {
	return append(append(dst, SectionID), id[:]...)
}

// IDSize is the size of an ID section in bytes.
const IDSize = 1 + len(kernel.DedupID{})

// AppendQoS2Section appends the QoS 2 packet ID of the next batch, and its digest if it has one.
func AppendQoS2Section(dst []byte, k *kernel.IdempotencyKey) []byte {
	if k.Digest == 0 {
		return appendPacketID(append(dst, SectionQoS2), k)
	}
	dst = appendPacketID(append(dst, sectionQoS2Digest), k)
	return binary.BigEndian.AppendUint64(dst, k.Digest)
}

func appendPacketID(dst []byte, k *kernel.IdempotencyKey) []byte {
	dst = codec.AppendString(dst, k.Session)
	dst = binary.AppendUvarint(dst, uint64(k.PacketID))
	return binary.AppendUvarint(append(dst, k.Part), k.Epoch)
}
