package kvstate

import (
	"slices"
	"sync"
)

// dirtyKeys tracks the keys written since the last checkpoint. On overflow it keeps only
// a flag, and the checkpoint scans all keys by log index instead.
type dirtyKeys struct {
	mu    sync.Mutex
	keys  map[string]struct{}
	bytes int
	over  bool
	Most  int // keys; 0 = maxDirtyKeys
}

// Limits on tracked keys, about 8 MiB in total.
const (
	maxDirtyKeys  = 1 << 16
	maxDirtyBytes = 4 << 20
)

// add marks keys dirty. Call it after writing them, because the checkpoint reads their
// values.
func (d *dirtyKeys) add(keys ...[]byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, k := range keys {
		if d.over {
			return
		}
		if _, ok := d.keys[string(k)]; ok {
			continue
		}
		if d.keys == nil {
			d.keys = make(map[string]struct{})
		}
		d.keys[string(k)] = struct{}{}
		d.bytes += len(k)
		d.check()
	}
}

func (d *dirtyKeys) check() {
	most := d.Most
	if most == 0 {
		most = maxDirtyKeys
	}
	if d.over || len(d.keys) > most || d.bytes > maxDirtyBytes {
		d.over, d.keys, d.bytes = true, nil, 0
	}
}

// dirtySet is the result of take: a set of keys, or an overflow flag.
type dirtySet struct {
	keys map[string]struct{}
	over bool
}

func (s *dirtySet) empty() bool { return !s.over && len(s.keys) == 0 }

// sorted returns the keys in order, so that equal states give equal files.
func (s *dirtySet) sorted() []string {
	out := make([]string, 0, len(s.keys))
	for k := range s.keys {
		out = append(out, k)
	}
	slices.Sort(out)
	return out
}

// take returns the dirty keys and resets the set.
func (d *dirtyKeys) take() dirtySet {
	d.mu.Lock()
	defer d.mu.Unlock()
	set := dirtySet{d.keys, d.over}
	d.keys, d.bytes, d.over = nil, 0, false
	return set
}

// restore marks the keys of a failed checkpoint dirty again.
func (d *dirtyKeys) restore(set dirtySet) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.over = d.over || set.over
	if len(d.keys) < len(set.keys) {
		d.keys, set.keys = set.keys, d.keys
	}
	for k := range set.keys {
		d.keys[k] = struct{}{}
	}
	d.bytes = 0
	for k := range d.keys {
		d.bytes += len(k)
	}
	d.check()
}
