package inbox

import (
	"slices"
	"sort"
)

// blockEntries is the most entries in a stored block, or in a chunk of a tail.
const blockEntries = 512

// entry is a record in the list of a filter.
type entry struct {
	offset  int64
	time    int64 // when it was indexed, in ms
	expires int64 // in ms, or 0
	size    int32
	plain   bool // only subscriptions with Linked get it; see kernel.InboxName.Plain
	qos0    bool // it was published with QoS 0
}

func (e *entry) expired(now int64) bool { return e.expires != 0 && e.expires <= now }

// from returns the entries at or after an offset.
func from(entries []entry, offset int64) []entry {
	if len(entries) == 0 || entries[0].offset >= offset {
		return entries
	}
	return entries[sort.Search(len(entries), func(i int) bool { return entries[i].offset >= offset }):]
}

// below returns the entries before an offset.
func below(entries []entry, offset int64) []entry {
	return entries[:len(entries)-len(from(entries, offset))]
}

// tail is the part of a list that is only in memory. It is divided into chunks, so that it grows
// without copying. Its entries never change, so readers may keep slices of them.
type tail struct {
	chunks [][]entry // none is empty
	round  uint64    // of the indexer, when it last added an entry
}

func (t *tail) add(e entry) {
	switch last := len(t.chunks) - 1; {
	case last < 0:
		t.chunks = append(t.chunks, []entry{e})
	case len(t.chunks[last]) >= blockEntries:
		t.chunks = append(t.chunks, append(make([]entry, 0, blockEntries), e))
	default:
		t.chunks[last] = append(t.chunks[last], e)
	}
}

// search returns the index of the first chunk that has an entry at or after an offset.
func (t *tail) search(offset int64) int {
	return sort.Search(len(t.chunks), func(i int) bool { return t.chunks[i][len(t.chunks[i])-1].offset >= offset })
}

// next returns the first entries at or after an offset.
func (t *tail) next(offset int64) []entry {
	if i := t.search(offset); i < len(t.chunks) {
		return from(t.chunks[i], offset)
	}
	return nil
}

// between returns a copy of the entries from the offset first up to end.
func (t *tail) between(first, end int64) (entries []entry) {
	for _, chunk := range t.chunks[t.search(first):] {
		entries = append(entries, below(from(chunk, first), end)...)
	}
	return entries
}

// cut removes the entries before an offset and returns their number.
func (t *tail) cut(offset int64) (n int) {
	whole := t.search(offset)
	for _, chunk := range t.chunks[:whole] {
		n += len(chunk)
	}
	t.chunks = slices.Delete(t.chunks, 0, whole)
	if len(t.chunks) > 0 {
		rest := from(t.chunks[0], offset)
		n += len(t.chunks[0]) - len(rest)
		t.chunks[0] = rest
	}
	return n
}
