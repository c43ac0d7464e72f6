package spill

import (
	"fmt"
	"sync/atomic"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// recordOverhead is the estimated size of a stored record beyond its key and value, in bytes.
const recordOverhead = 64

// Backlog is a first-in, first-out list of records on disk. Any goroutine may call Wait. The calls of Append must not
// overlap each other or Close. Read and Close belong to one goroutine, the reader.
type Backlog struct {
	service   *Service
	topic     kernel.TopicID
	partition *store.Partition
	targets   *store.TargetSet
	cursor    store.Cursor
	bytes     atomic.Int64 // of the records that have not been read
	outcomes  outcomes
}

// outcomes receives the results of a Backlog's appends. It implements kernel.Completion.
type outcomes struct {
	stored  chan struct{} // capacity 1
	failure atomic.Pointer[error]
}

// Completed implements kernel.Completion.
func (o *outcomes) Completed(_ uint64, res kernel.Result) {
	if res.Err != nil {
		o.failure.CompareAndSwap(nil, new(res.Err))
	}
}

// Flush implements kernel.Completion.
func (o *outcomes) Flush() { wakeup.Signal(o.stored) }

func newBacklog(s *Service, topic kernel.TopicID, p *store.Partition) *Backlog {
	return &Backlog{
		service:   s,
		topic:     topic,
		partition: p,
		targets:   s.group.Targets(p.ID()),
		cursor:    p.Cursor(0),
		outcomes:  outcomes{stored: make(chan struct{}, 1)},
	}
}

func storedSize(key, value []byte) int64 { return int64(len(key) + len(value) + recordOverhead) }

// Wait must precede each Append. It waits while the disk is behind, for a few seconds or until stop is closed.
func (b *Backlog) Wait(stop <-chan struct{}) error {
	b.service.measureDisk()
	return b.service.group.Wait(stop)
}

// Append copies a record to the end of the backlog. It does not block. After an error, which is ErrFull or a failure of
// the disk, the backlog is unchanged.
func (b *Backlog) Append(key, value []byte) error {
	s, size := b.service, storedSize(key, value)
	if b.bytes.Load()+size > s.cfg.BacklogBytes {
		return fmt.Errorf("%w: mqtt.max_backlog_bytes is %s", ErrFull, humanize.IBytes(uint64(s.cfg.BacklogBytes)))
	}
	if err := s.reserve(size); err != nil {
		return err
	}

	b.bytes.Add(size)
	err := s.group.Append(b.targets, &kernel.Record{Key: key, Value: value, Timestamp: kernel.Millis()}, &b.outcomes, 0)
	if err != nil {
		b.release(size)
	}
	return err
}

func (b *Backlog) release(size int64) {
	b.bytes.Add(-size)
	b.service.release(size)
}

// Stored returns a channel that gets a value when Read may have more records.
func (b *Backlog) Stored() <-chan struct{} { return b.outcomes.stored }

// Read removes the oldest records, until they have maxBytes or no more are stored yet. It calls fn for each, with slices
// that are valid only during the call. It may read from disk. After an error, records are lost, so no later one may be used.
func (b *Backlog) Read(maxBytes int, fn func(key, value []byte)) error {
	var size int64
	defer func() {
		b.release(size)
		b.cursor.Release()
		b.partition.Trim(b.cursor.Offset())
	}()

	for size < int64(maxBytes) {
		v, err := b.cursor.Next()
		if failure := b.outcomes.failure.Load(); failure != nil {
			return *failure
		}
		if v == nil || err != nil {
			return err
		}

		size += storedSize(v.Key, v.Value)
		fn(v.Key, v.Value)
	}
	return nil
}

// Close deletes the backlog with the records that have not been read.
func (b *Backlog) Close() {
	b.release(b.bytes.Load())
	b.service.drop(b.topic)
}
