package kvstate

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
)

// Limits on tracked keys, about 12 MiB in total.
const (
	maxDirtyKeys    = 1 << 16
	maxDirtyBytes   = 4 << 20
	maxDeletedBytes = 4 << 20
)

// dirtyKeys tracks the keys written since the last checkpoint. It is safe for concurrent use.
type dirtyKeys struct {
	mu   sync.Mutex
	set  dirtySet
	Most int // keys; 0 = maxDirtyKeys
}

// dirtySet describes changed keys, in less detail as their number grows.
type dirtySet struct {
	keys  map[string]struct{} // written or deleted
	bytes int                 // of keys
	// over is set, and keys is dropped, when too many keys have changed. The checkpoint then scans all keys for their
	// log indexes, which finds all but the deleted ones.
	over    bool
	deleted keyList
	// lost is set, and deleted is dropped, when too many keys were deleted. See needsBase.
	lost bool
}

// add marks the keys of writes dirty. Call it after making them, because the checkpoint reads
// their values.
func (d *dirtyKeys) add(writes []kernel.KV) {
	d.mu.Lock()
	defer d.mu.Unlock()

	s := &d.set
	most := cmp.Or(d.Most, maxDirtyKeys)
	for _, w := range writes {
		if w.Value == nil && !s.lost {
			s.deleted = codec.AppendBytes(s.deleted, w.Key)
		}
		if _, known := s.keys[string(w.Key)]; !known && !s.over {
			if s.keys == nil {
				s.keys = make(map[string]struct{})
			}
			s.keys[string(w.Key)] = struct{}{}
			s.bytes += len(w.Key)
		}
		s.limit(most)
	}
}

// take returns the dirty keys and resets the set.
func (d *dirtyKeys) take() dirtySet {
	d.mu.Lock()
	defer d.mu.Unlock()
	set := d.set
	d.set = dirtySet{}
	return set
}

func (s *dirtySet) empty() bool { return !s.over && len(s.keys) == 0 }

// needsBase reports whether the changes cannot be written as a delta.
func (s *dirtySet) needsBase() bool { return s.over && s.lost }

// limit drops the details that take too much memory.
func (s *dirtySet) limit(most int) {
	if s.over || len(s.keys) > most || s.bytes > maxDirtyBytes {
		s.over = true
		s.keys = nil
		s.bytes = 0
	}
	if s.lost || len(s.deleted) > maxDeletedBytes/maxDirtyKeys*most {
		s.lost = true
		s.deleted = nil
	}
}

// merge adds the changes of other, which it may modify.
func (s *dirtySet) merge(other dirtySet) {
	if s.empty() {
		*s = other
		return
	}
	if s.keys != nil {
		maps.Copy(s.keys, other.keys)
	}
	s.bytes += other.bytes
	s.over = s.over || other.over
	s.deleted = append(s.deleted, other.deleted...)
	s.lost = s.lost || other.lost
	s.limit(maxDirtyKeys)
}

// keyList is a concatenation of length-prefixed keys, in any order and possibly with duplicates.
type keyList []byte

// sorted returns the distinct keys in ascending order. They alias the list.
func (l keyList) sorted() (keys [][]byte) {
	for len(l) > 0 {
		size, n := binary.Uvarint(l)
		keys = append(keys, l[n:n+int(size)])
		l = l[n+int(size):]
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}
