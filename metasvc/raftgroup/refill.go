package raftgroup

import "github.com/hashicorp/raft"

// The library bounds a message by entries only, and few of them, as each may be large. Under
// a light load they are small and many: a member that is behind would take a round trip and a
// sync for each few kilobytes, and gain little on the leader.
const (
	refillEntries = 512
	refillBytes   = 1 << 20 // no entry is added to as many
)

// refill adds what follows in the log, and is committed, to a message that the library has cut
// short. That goes on behind the last entry of what it finds in the request afterwards.
func (g *Group) refill(req *raft.AppendEntriesRequest) {
	entries, size := req.Entries, 0
	if len(entries) < g.cfg.MaxAppendEntries {
		return
	}
	for _, e := range entries {
		size += len(e.Data)
	}
	for next := entries[len(entries)-1].Index + 1; next <= req.LeaderCommitIndex && len(entries) < refillEntries && size < refillBytes; next++ {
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
