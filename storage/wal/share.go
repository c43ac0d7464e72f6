package wal

import (
	"slices"
	"time"
)

const (
	// fullWait limits how long Shareable waits for the last file to fill. If the log fills more slowly, the disk has
	// enough spare time to copy the entries instead.
	fullWait = time.Second
	fullPoll = 5 * time.Millisecond

	// A file is shared only if at most 1/foreignFraction of it holds anything other than the group's entries.
	foreignFraction = 8
)

// FileSize returns the usual size of the log's files in bytes.
func (g *Group) FileSize() int64 { return g.w.opts.FileSize }

// Locate returns the path of the file that holds an entry, and the position of the entry's data
// in it. ok is false if the entry is absent.
func (g *Group) Locate(index uint64) (name string, offset int64, ok bool) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if index < g.first || index >= g.next {
		return "", 0, false
	}
	at := g.locs[index-g.first]
	return at.file.name, int64(at.off) + frameHeaderSize, true
}

// Shareable reports whether the caller may keep a hard link to a file of the log, in place of a
// copy of the group's entries in it. Such a file is full and synced, its frames never change, and
// it holds little else. If the file is still being filled by this group, Shareable waits up to a
// second.
func (g *Group) Shareable(name string) bool {
	for waited := time.Duration(0); ; waited += fullPoll {
		f, last := g.w.find(name)
		switch {
		case f == nil:
			return false
		case !last:
			own, _ := g.bytesIn(f)
			return own >= f.limit-f.limit/foreignFraction
		case waited >= fullWait:
			return false
		case waited == 0:
			if own, end := g.bytesIn(f); end-own > g.FileSize()/foreignFraction {
				return false
			}
		}
		time.Sleep(fullPoll)
	}
}

// find returns the file of that name, or nil, and whether it is the one being written.
func (w *WAL) find(name string) (f *file, last bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.IndexFunc(w.files, func(f *file) bool { return f.name == name })
	if i < 0 || w.closed {
		return nil, false
	}
	return w.files[i], i == len(w.files)-1
}

// bytesIn returns the size of the group's entries in f, and the offset after the last of them.
func (g *Group) bytesIn(f *file) (own, end int64) {
	for _, l := range g.locsIn(f) {
		own += int64(l.size)
		end = max(end, int64(l.off)+int64(l.size))
	}
	return own, end
}
