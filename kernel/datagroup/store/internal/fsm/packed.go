package fsm

import (
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// checkSection returns an error unless the batch of a section can be appended to the log.
func checkSection(s *entry.Section) error {
	if !s.IsPacked() {
		return CheckBatch(s.Body)
	}

	header := s.Body
	size := record.Size(header)
	isOwn := record.Attributes(header)&(record.AttrBrokerEncoded|record.AttrControl|record.AttrCodecMask) == record.AttrBrokerEncoded
	hasRecords := record.LastOffsetDelta(header) >= 0 && record.Count(header) > 0
	if !isOwn || !hasRecords || size <= record.HeaderSize || size > record.MaxBatchBytes {
		return record.ErrInvalid
	}
	return nil
}

// locate returns where the log finds the batch of a section. All targets of the current batch get the same result.
func (m *Machine) locate(s *entry.Section) (body *log.Body, off, length int) {
	if m.body == nil {
		m.body = m.log.NewBody(m.entry.Index, m.time, m.entry.Data)
	}
	if !s.IsPacked() {
		m.bodyEnd = s.Off + len(s.Body)
		return m.body, s.Off, len(s.Body)
	}

	size := record.Size(s.Body)
	if m.packedBody == nil {
		m.bodyEnd = s.Off + s.Packed.Length
		m.packedBody = m.body.Packed(s.Off, s.Packed.Length, size, m.takeOriginal())

		// Quotas count the original bytes until a compaction has removed them, which needs a flush first.
		m.nextFlush -= int64(size - s.Packed.Length)
	}
	return m.packedBody, 0, size
}

// takeOriginal returns the current batch as it was before this process packed it, or nil.
func (m *Machine) takeOriginal() []byte {
	if m.proposal == nil {
		return nil
	}

	originals := m.proposal.outcome().Originals
	index := int(m.batches) - 1
	if index >= len(originals) {
		return nil
	}

	batch := originals[index]
	originals[index] = nil
	return batch
}

// timeOrderOf returns the order of the timestamps in the batch of a section.
func timeOrderOf(s *entry.Section) record.TimeOrder {
	if s.IsPacked() {
		return s.Packed.Order
	}
	return record.TimeOrderOf(s.Body)
}
