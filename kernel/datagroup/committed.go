package datagroup

import (
	"iter"
	"slices"

	"github.com/trivium-mq/trivium/storage/record"
)

// limit returns the offset at which the read of a partition ends.
func (r *LogRead) limit(part *LogPart) int64 {
	if r.Committed {
		return part.Stable
	}
	return part.End
}

// batches yields the record batches that are concatenated in run, up to the first malformed one.
func batches(run []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(run) > 0 {
			batch, rest, err := record.Split(run)
			if err != nil || !yield(batch) {
				return
			}
			run = rest
		}
	}
}

// stableSize returns the size of the batches in run that begin below stable, the last stable offset.
func stableSize(run []byte, stable int64) (size int) {
	for batch := range batches(run) {
		if record.BaseOffset(batch) >= stable {
			return size
		}
		size += len(batch)
	}
	return len(run)
}

// appendAborted appends the base offsets of the batches in a run that hold aborted records.
func appendAborted(offsets []int64, run []byte, isAborted func(int64) bool) []int64 {
	for batch := range batches(run) {
		// Compaction may leave an empty batch after it has removed the marker.
		if record.IsTransactional(batch) && !record.IsControl(batch) &&
			record.Count(batch) > 0 && isAborted(record.BaseOffset(batch)) {
			offsets = append(offsets, record.BaseOffset(batch))
		}
	}
	return offsets
}

// isAborted reports whether a batch of a Committed read holds aborted records.
func (part *LogPart) isAborted(batch []byte) bool {
	_, ok := slices.BinarySearch(part.aborted, record.BaseOffset(batch))
	return ok
}

// AbortedTransaction tells a Kafka consumer to drop a producer's records from FirstOffset up to
// its next marker (KIP-98).
type AbortedTransaction struct{ ProducerID, FirstOffset int64 }

// AbortedTransactions returns the aborted transactions that have records in the chunks of a Committed read, in order.
// data is LogRead.Data. FirstOffset is the base offset of the transaction's first batch in the read, which is later than
// the start of the transaction if the read began inside it.
func (part *LogPart) AbortedTransactions(data []byte) (list []AbortedTransaction) {
	if len(part.aborted) == 0 {
		return nil
	}

	listed := make(map[int64]bool) // producers that are inside a listed transaction
	for _, chunk := range part.Chunks {
		for batch := range batches(data[chunk[0]:chunk[1]]) {
			switch id := record.ProducerID(batch); {
			case record.IsControl(batch):
				delete(listed, id)
			case !listed[id] && part.isAborted(batch):
				listed[id] = true
				list = append(list, AbortedTransaction{id, record.BaseOffset(batch)})
			}
		}
	}
	return list
}
