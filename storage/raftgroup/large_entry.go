package raftgroup

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// The library reads MaxAppendEntries entries of any size for each append, and keeps them for as long as the follower is
// unreachable. A leader's log store therefore gives it a placeholder for each large entry. The transport sends each
// placeholder in an append of its own, and reads the entry just before that.
//
// Only entries that the library has applied get a placeholder, so none reaches the state machine. Later entries are
// bounded by the proposers, which wait for their commit.

const (
	// largeEntry is the size in bytes above which an entry gets a placeholder.
	largeEntry = 1 << 20
	// logPlaceholder is the type of a placeholder, which has only an index and a term. It is never stored or sent.
	logPlaceholder raft.LogType = 255
)

func isPlaceholder(l *raft.Log) bool { return l.Type == logPlaceholder }

// setPlaceholder makes l the placeholder of an entry if that needs one, and reports whether it did.
func (s retryingStore) setPlaceholder(index uint64, l *raft.Log) bool {
	r := s.group.raft.Load()
	if r == nil || r.State() != raft.Leader || index > r.AppliedIndex() || s.Bytes(index, index) <= largeEntry {
		return false
	}

	term, err := s.Term(index)
	if err != nil {
		return false
	}
	*l = raft.Log{Index: index, Term: term, Type: logPlaceholder}
	return true
}

// withEntries returns a part of an append with its entries in the place of its placeholders. It does not change part, so
// the caller's request does not keep them in memory.
func (t *catchUpTransport) withEntries(part *raft.AppendEntriesRequest) (*raft.AppendEntriesRequest, error) {
	if !slices.ContainsFunc(part.Entries, isPlaceholder) {
		return part, nil
	}

	filled := *part
	filled.Entries = slices.Clone(part.Entries)
	for i, placeholder := range part.Entries {
		if !isPlaceholder(placeholder) {
			continue
		}

		entry := new(raft.Log)
		if err := t.readEntry(placeholder.Index, entry); err != nil {
			return nil, fmt.Errorf("read entry %d: %w", placeholder.Index, err)
		}
		filled.Entries[i] = entry // it is committed, so no later leader can have replaced it
	}
	return &filled, nil
}
