package raftgroup

import (
	"iter"

	"github.com/hashicorp/raft"
)

// maxAppendBytes limits the total size of the entries in one append. A single entry may be larger. A follower holds an
// append in memory until it has arrived completely, and a broken connection repeats the whole append.
const maxAppendBytes = 4 << 20

// splitAppend yields consecutive appends of at most maxAppendBytes that together equal req. It is needed because the
// library limits an append only by its number of entries. A request within the limit is yielded unchanged.
func splitAppend(req *raft.AppendEntriesRequest) iter.Seq[*raft.AppendEntriesRequest] {
	return func(yield func(*raft.AppendEntriesRequest) bool) {
		if countFitting(req.Entries) == len(req.Entries) {
			yield(req)
			return
		}

		for rest := *req; len(rest.Entries) > 0; {
			part, n := rest, countFitting(rest.Entries)
			part.Entries = rest.Entries[:n:n]

			last := rest.Entries[n-1]
			rest.PrevLogEntry, rest.PrevLogTerm = last.Index, last.Term
			rest.Entries = rest.Entries[n:]
			if !yield(&part) {
				return
			}
		}
	}
}

// countFitting returns how many of the first entries fit into one append.
func countFitting(entries []*raft.Log) int {
	size := 0
	for i, e := range entries {
		size += appendSize(e)
		if i > 0 && size > maxAppendBytes {
			return i
		}
	}
	return len(entries)
}

// appendSize returns what an entry counts for in an append. A placeholder counts as more than a whole append.
func appendSize(e *raft.Log) int {
	if isPlaceholder(e) {
		return maxAppendBytes + 1
	}
	return len(e.Data)
}
