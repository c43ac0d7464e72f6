package raftgroup

import (
	"time"

	"github.com/hashicorp/raft"
)

// The library bounds a message by entries only, and few of them, as each may be large. Under
// a light load they are small and many: a member that is behind would take a round trip and a
// sync for each few kilobytes, and gain little on the leader.
const (
	refillEntries = 256
	refillBytes   = 1 << 20 // no entry is added to as many
)

// refill adds what follows in the log, and is committed, to a message that the library has cut
// short, up to room entries in all. The library goes on behind the last entry that it finds in
// the request afterwards.
func (g *Group) refill(req *raft.AppendEntriesRequest, room int) {
	entries, size := req.Entries, 0
	if len(entries) < g.cfg.MaxAppendEntries {
		return
	}
	for _, e := range entries {
		size += len(e.Data)
	}
	for next := entries[len(entries)-1].Index + 1; next <= req.LeaderCommitIndex && len(entries) < room && size < refillBytes; next++ {
		e := new(raft.Log)
		if g.store.GetLog(next, e) != nil {
			break // the library meets that with its next message
		}
		entries, size = append(entries, e), size+len(e.Data)
	}
	if g.Term() == req.Term { // else the log may be another leader's by now, and not follow the rest
		req.Entries = entries
	}
}

// room is to how many entries the message is refilled that follows one of so many. That grows only
// while a member takes them quickly: its heartbeats wait behind each. One that has refused may be
// searched backwards for where the logs agree, a message for each entry.
func (s *stragglers) room(entries int, taken bool, took time.Duration) int {
	if !taken || took > s.period {
		return 0
	}
	return min(2*entries, refillEntries)
}
