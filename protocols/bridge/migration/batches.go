package migration

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/record"
)

const (
	// maxBatchBytes is the largest batch that a topic accepts. chunkBytes limits the size of a chunk, except that a
	// chunk always takes its first batch.
	maxBatchBytes = 16 << 20
	chunkBytes    = 4 << 20
)

// chunk is the committed content of a range of a source partition.
type chunk struct {
	to      int64  // the end of the range
	batches []byte // ready to be stored
	records int
	epoch   int32 // the leader epoch of the offset before to
}

// committed returns the committed records of a finished read as a chunk. It leaves out aborted records and markers, as
// a read_committed consumer does (KIP-98), and modifies r.Batches. An error means that the batch at offset chunk.to
// cannot be stored; the chunk is valid up to there.
func committed(r *Read) (chunk, error) {
	c := chunk{to: r.Offset, epoch: r.Epoch}
	filter := newAbortFilter(r.Aborted)
	for rest := r.Batches; isComplete(rest); {
		batch, after, err := record.Split(rest)
		if errors.Is(err, record.ErrMagic) {
			return c, errors.New("it has the message format of Kafka before 0.11")
		}
		if err == nil {
			err = record.CheckCRC(batch)
		}
		if err != nil {
			return c, err
		}
		if len(c.batches) > 0 && len(c.batches)+len(batch) > chunkBytes {
			break
		}

		rest = after
		keep, end := filter.keeps(batch), record.LastOffset(batch)+1
		if end <= c.to {
			continue
		}
		if keep {
			if err := c.add(batch); err != nil {
				return c, err
			}
		}
		c.to, c.epoch = end, record.LeaderEpoch(batch)
	}
	return c, nil
}

// isComplete reports whether b begins with a whole batch, of any message format.
func isComplete(b []byte) bool {
	const lengthEnd = 12 // the base offset and the length
	return len(b) >= lengthEnd && int64(len(b)) >= lengthEnd+int64(record.Length(b))
}

// add appends the records of a batch that are not below the end of the chunk.
func (c *chunk) add(fetched []byte) error {
	batch, err := record.Adopt(fetched)
	if errors.Is(err, record.ErrTooLarge) { // Kafka allows any compression ratio
		if batch, err = record.Recompress(fetched); err == nil {
			batch, err = record.Adopt(batch)
		}
	}
	if err != nil {
		return err
	}

	if record.BaseOffset(batch) < c.to { // the batch begins before the first offset that is wanted
		if batch, err = record.Tail(batch, c.to); batch == nil {
			return err
		}
	}
	if len(batch) > maxBatchBytes {
		return fmt.Errorf("it has %d bytes, the limit is %d", len(batch), maxBatchBytes)
	}

	c.batches = append(c.batches, batch...)
	c.records += int(record.Count(batch))
	return nil
}

// abortFilter follows the aborted transactions through the batches of one read.
type abortFilter struct {
	ahead []datagroup.AbortedTransaction // by first offset
	open  map[int64]bool                 // by producer ID
}

func newAbortFilter(aborted []datagroup.AbortedTransaction) *abortFilter {
	slices.SortFunc(aborted, func(a, b datagroup.AbortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	return &abortFilter{ahead: aborted, open: map[int64]bool{}}
}

// keeps reports whether the next batch has committed records.
func (f *abortFilter) keeps(batch []byte) bool {
	for len(f.ahead) > 0 && f.ahead[0].FirstOffset <= record.LastOffset(batch) {
		f.open[f.ahead[0].ProducerID] = true
		f.ahead = f.ahead[1:]
	}

	if record.IsControl(batch) {
		if marker, ok := record.ParseMarker(batch); ok && !marker.Commit {
			delete(f.open, marker.ProducerID)
		}
		return false
	}
	aborted := record.IsTransactional(batch) && f.open[record.ProducerID(batch)]
	return !aborted && record.Count(batch) != 0
}
