package wal

import (
	"slices"
	"unsafe"
	"weak"

	"github.com/hashicorp/raft"
)

// A large entry leaves the tail cache at once, and is then read for each follower and for the state machine. Each read
// would be one more copy in memory. A group therefore remembers where the data of its large entries is, without keeping it
// alive, and a read uses that data for as long as anybody else does.

const (
	// largeEntrySize is the size in bytes above which the data of an entry is shared in that way.
	largeEntrySize = 1 << 20
	// maxLargeEntries is the number of entries that a group remembers. Far fewer are in use at one time.
	maxLargeEntries = 64
)

// largeEntries holds the large entries that a group has last written or read, oldest first.
// Group.mu guards it. The zero value is ready to use.
type largeEntries []largeEntry

type largeEntry struct {
	header raft.Log // without Data
	data   weak.Pointer[byte]
	size   int
}

func isLarge(l *raft.Log) bool { return len(l.Data) > largeEntrySize && len(l.Extensions) == 0 }

// add remembers a large entry, whose data must not change.
//
// It does not look for entries whose data is gone. Reading a weak pointer during a collection keeps its data alive, so a
// stream of large entries would keep all of them in memory.
func (m *largeEntries) add(l *raft.Log) {
	*m = slices.DeleteFunc(*m, func(e largeEntry) bool { return e.header.Index == l.Index })
	if len(*m) == maxLargeEntries {
		*m = slices.Delete(*m, 0, 1)
	}

	e := largeEntry{header: *l, data: weak.Make(&l.Data[0]), size: len(l.Data)}
	e.header.Data, e.header.Extensions = nil, nil
	*m = append(*m, e)
}

// get sets l to the entry with an index and a term, and reports whether its data is still in memory.
func (m largeEntries) get(index, term uint64, l *raft.Log) bool {
	i := slices.IndexFunc(m, func(e largeEntry) bool { return e.header.Index == index && e.header.Term == term })
	if i < 0 {
		return false
	}

	e := m[i]
	data := e.data.Value()
	if data == nil {
		return false
	}

	*l = e.header
	l.Data = unsafe.Slice(data, e.size)
	return true
}

// shareLarge lets further reads use the data of a large entry that was read from the disk.
func (g *Group) shareLarge(l *raft.Log) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.large.add(l)
}
