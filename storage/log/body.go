package log

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// Source reads the payload of a log entry, normally from the group's write-ahead log.
// The returned slice must not change afterwards.
type Source interface {
	Data(index uint64) ([]byte, error)
}

// bufferSource is a Source that can read into the caller's buffer. See package wal for the method.
type bufferSource interface {
	DataInto(index uint64, scratch *[]byte) ([]byte, error)
}

// errGone reports that a batch is no longer where the reader's snapshot says. The reader
// retries with a new snapshot.
var errGone = errors.New("log: batch was flushed or trimmed during the read")

// Body is the payload of one committed log entry, which contains batches. Partitions
// refer to ranges of it. Its bytes may be evicted from the cache and are then reread
// from the Source. The log's writer owns shared and last. A packed batch has a Body of its own; see Packed.
type Body struct {
	item
	log   *Log
	index uint64
	size  int
	time  int64 // when its batches were appended, ms

	links  atomic.Int32 // references from partition heads and, in a volatile log, from flushes
	shared bool         // some batch has several targets
	last   int          // position of the last linked batch, to detect sharing

	packed *packedIn // nil for the body of an entry

	loading sync.Mutex // serializes reads from the Source
}

// NewBody returns the body of the entry at index. data is the entry's whole payload, as
// Source returns it; it is retained and must not change. time is when its batches count as
// appended, in Unix milliseconds. It decreases only if the clock was set back.
func (l *Log) NewBody(index uint64, time int64, data []byte) *Body {
	b := &Body{log: l, index: index, size: len(data), time: time, last: -1}
	if l.source == nil {
		b.data.Store(&data) // never evicted, because there is no Source
	} else {
		l.cache.put(&b.item, data)
	}
	return b
}

// Shorten tells the body that its batches end within the first n bytes. If those bytes are a small part of the entry,
// the cache keeps only them. Writer only.
func (b *Body) Shorten(n int) {
	const minSaving = 1 << 10
	if data := b.data.Load(); data != nil && b.log.source != nil && len(*data)-n >= max(n, minSaving) {
		b.log.cache.put(&b.item, bytes.Clone((*data)[:n]))
	}
}

// link counts a reference from a partition head. unlink frees the bytes when the last
// reference is removed.
func (b *Body) link(off int) {
	b.shared = b.shared || b.last == off
	b.last = off
	first := b.links.Add(1) == 1
	if first && b.packed != nil {
		b.packed.entry.links.Add(1)
	}
	if b.log.source != nil {
		return
	}
	size := int64(refOverhead)
	if first {
		size += int64(b.size) + bodyOverhead
	}
	b.log.bytes.Add(size)
}

func (b *Body) unlink() {
	if b.links.Add(-1) > 0 {
		return
	}
	if b.log.source == nil {
		b.data.Store(nil)
		b.log.bytes.Add(-int64(b.size) - bodyOverhead)
	} else {
		b.log.cache.remove(&b.item)
	}
	if b.packed != nil {
		b.packed.entry.unlink()
	}
}

// load returns the entry's payload, from the cache or from the source.
func (b *Body) load() ([]byte, error) {
	if data := b.get(); data != nil {
		return data, nil
	}
	if b.log.source == nil {
		return nil, errGone
	}

	b.loading.Lock()
	defer b.loading.Unlock()

	if data := b.get(); data != nil {
		return data, nil
	}
	data, err := b.read(nil, false)
	if err == nil {
		b.log.cache.recordMiss(b, blockBody)
		b.log.cache.put(&b.item, data)
	}
	return data, err
}

// peek returns the entry's payload like load, but does not fill the cache, because a flush or a scan reads each body
// only once. If scratch is not nil, the result may be valid only until scratch is used again.
func (b *Body) peek(scratch *[]byte) ([]byte, error) {
	if p := b.data.Load(); p != nil {
		return *p, nil
	}
	if b.log.source == nil {
		return nil, errGone
	}
	b.log.cache.recordMiss(b, blockPeekedBody)
	return b.read(scratch, true)
}

func (b *Body) read(scratch *[]byte, uncached bool) (data []byte, err error) {
	if b.packed != nil {
		return b.unpack(uncached)
	}

	if source, ok := b.log.source.(bufferSource); ok && scratch != nil {
		data, err = source.DataInto(b.index, scratch)
	} else {
		data, err = b.log.source.Data(b.index)
	}
	if err != nil {
		return nil, &entryError{b.index, err}
	}
	if len(data) != b.size {
		return nil, fmt.Errorf("%w: entry %d has %d bytes, want %d", errGone, b.index, len(data), b.size)
	}
	return data, nil
}
