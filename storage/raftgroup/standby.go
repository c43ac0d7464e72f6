package raftgroup

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A standby is a member that never votes, usually at a distant site; see kernel/node/standby/DESIGN.md. No commit waits
// for it, so it gets few, large appends, one at a time.
const (
	standbyEntries = 16384                         // most entries in one append
	standbyBytes   = maxAppendBytes - catchUpBytes // an append of this size is not extended further
	standbyPause   = 20 * time.Millisecond         // least time from the start of one append to that of the next
)

// IsStandby reports whether a Raft ID is that of a standby.
func IsStandby(raftID string) bool { return transport.IsStandby(raftID) }

// Standbys returns the members that Servers omits.
func (g *Group) Standbys() (list []Server) {
	for _, s := range g.raft.Load().GetConfiguration().Configuration().Servers {
		if IsStandby(string(s.ID)) {
			list = append(list, Server{ID: string(s.ID), Address: string(s.Address), Learner: true})
		}
	}
	return list
}

// OnlyCopy reports whether the group has no other replica, not even on a standby.
func (g *Group) OnlyCopy() bool {
	servers := g.raft.Load().GetConfiguration().Configuration().Servers
	return len(servers) == 1 && string(servers[0].ID) == g.cfg.NodeID
}

func withoutStandbys(servers []Server) []Server {
	return slices.DeleteFunc(servers, func(s Server) bool { return IsStandby(s.ID) })
}

// voterPoll is how often awaitVoters looks at the voters' answers.
const voterPoll = 2 * time.Millisecond

// awaitVoters waits until a quorum of the voters has accepted a request that was sent at since or later, on the lease's
// clock. It completes the library's VerifyLeader, which counts the answer of a standby like that of a voter.
func (g *Group) awaitVoters(ctx context.Context, since int64) error {
	for g.Lease() < since+g.lease.length {
		if g.raft.Load().State() != raft.Leader {
			return ErrNotLeader
		}

		if !wakeup.Sleep(ctx, voterPoll) {
			return ctx.Err()
		}
	}
	return nil
}
