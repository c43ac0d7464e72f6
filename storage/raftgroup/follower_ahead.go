package raftgroup

import "github.com/hashicorp/raft"

// A follower can get ahead of the position that its leader has for it, because Group.Install takes a checkpoint from any
// member. If that checkpoint lies beyond the follower's log, the follower empties its log. It then rejects every append
// that begins before the checkpoint, because it has no entry to compare.
//
// After a rejection hashicorp/raft only moves backwards, by one entry per round trip. It would have to reach the beginning of
// its log before the follower accepted anything. That takes minutes, during which the group has one replica less.
//
// A rejection names the follower's last index. If that index is committed, and lies beyond the start of the rejected append,
// the leader asks with an empty append whether the follower's entry there is the same as its own. If it is, Raft's log
// matching property says that the follower needs none of the earlier entries. The leader asks only once for each index, so
// that hashicorp/raft can still move back to an earlier entry if the follower goes on rejecting appends.

// skipToFollower turns the rejection of an append into a success if the follower matches this leader at a later index. It
// then rewrites req as the append of that one entry, so that the library continues after it. Otherwise it leaves req and resp
// unchanged. commit is the leader's commit index, as limited by Group.limitCommit.
func (t *catchUpTransport) skipToFollower(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
	commit uint64,
) {
	// The library sets NoRetryBackoff only if the previous entry is missing or different. After any other rejection, such as
	// that of a full disk, a success would end the library's pauses between its attempts.
	last := resp.LastLog
	isAhead := resp.NoRetryBackoff && req.PrevLogEntry < last

	// Only a committed entry is certain to be this leader's own, because a later leader may have replaced any other.
	if !isAhead || last > commit || last == t.known(id).probed {
		return
	}

	term, err := t.termAt(last)
	if err != nil {
		return // the library notices by itself that its log was compacted or cannot be read
	}

	probe := *req
	probe.PrevLogEntry = last
	probe.PrevLogTerm = term
	probe.Entries = nil
	probe.LeaderCommitIndex = last
	var answer raft.AppendEntriesResponse
	if err := t.leaseTransport.AppendEntries(id, addr, &probe, &answer); err != nil {
		return // the next rejection repeats the probe
	}

	t.mu.Lock()
	t.of(id).probed = last
	t.mu.Unlock()
	if !answer.Success {
		return // the follower has uncommitted entries of a former leader, and the library must find where they begin
	}

	req.PrevLogEntry = last - 1
	req.Entries = []*raft.Log{{Index: last, Term: term}}
	*resp = answer
}
