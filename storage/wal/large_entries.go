package wal

import (
	"maps"
	"unsafe"
	"weak"

	"github.com/hashicorp/raft"
)

// A large entry leaves the tail cache at once, and is then read for each follower and for the state machine. Each read
// would be one more copy in memory. A group therefore remembers where the data of its large entries is, without keeping it
// alive, and a read uses that data for as long as anybody else does.

// largeEntrySize is the size in bytes above which the data of an entry is shared in that way.
const largeEntrySize = 1 << 20

// largeEntries holds a group's large entries by index. Group.mu guards it. The zero value is ready to use.
type largeEntries map[uint64]largeEntry

type largeEntry struct {
	header raft.Log // without Data
	data   weak.Pointer[byte]
	size   int
}

func isLarge(l *raft.Log) bool { return len(l.Data) > largeEntrySize && len(l.Extensions) == 0 }

// add remembers a large entry, whose data must not change.
func (m *largeEntries) add(l *raft.Log) {
	if *m == nil {
		*m = make(largeEntries)
	}
	maps.DeleteFunc(*m, func(_ uint64, e largeEntry) bool { return e.data.Value() == nil })

	e := largeEntry{header: *l, data: weak.Make(&l.Data[0]), size: len(l.Data)}
	e.header.Data, e.header.Extensions = nil, nil
	(*m)[l.Index] = e
}

// get sets l to the entry with an index and a term, and reports whether its data is still in memory.
func (m largeEntries) get(index, term uint64, l *raft.Log) bool {
	e := m[index]
	data := e.data.Value()
	if data == nil || e.header.Term != term {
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
