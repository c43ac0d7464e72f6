package node

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

const (
	// colocateDelay is how long the two groups may have different leaders before one
	// transfers leadership.
	ColocateDelay = 300 * time.Millisecond
	// colocateRetry is the delay between transfer attempts.
	colocateRetry = time.Second
	// colocateAttempts is how many transfers by the catalog leader may fail before the
	// data group leader transfers instead.
	colocateAttempts = 3
	// slowPeerAttempts replaces colocateAttempts if the target would transfer leadership
	// back. A slow leader is still better than none.
	SlowPeerAttempts = 20
)

// colocateLeaders moves catalog leadership to the leader of the data group.
func (n *Node) colocateLeaders() {
	tries := 0
	for n.ctx.Err() == nil {
		changed := n.Changed()
		mine, theirs, differ := n.splitLeadership()
		wait := (<-chan time.Time)(nil)
		if differ {
			wait = time.After(ColocateDelay)
		} else {
			tries = 0
		}
		select {
		case <-n.ctx.Done():
			return
		case <-changed:
			continue
		case <-wait:
		}
		if m, t, still := n.splitLeadership(); !still || m != mine || t != theirs || !n.inContact(mine, theirs) {
			continue
		}
		tries++
		n.YieldLeadership(mine, theirs, tries)
		select {
		case <-time.After(colocateRetry):
		case <-changed:
			tries = 0
		case <-n.ctx.Done():
			return
		}
	}
}

// splitLeadership reports whether this node leads one group and another node leads the
// other.
func (n *Node) splitLeadership() (mine *raftgroup.Group, theirs string, differ bool) {
	catalog, placed := n.Catalog.Raft(), n.Store.Raft()
	leadsCatalog, catalogLeader := catalog.Leader()
	leadsPlaced, placedLeader := placed.Leader()
	switch {
	case leadsCatalog && !leadsPlaced && placedLeader != "" && placedLeader != n.ID():
		return catalog, placedLeader, true
	case leadsPlaced && !leadsCatalog && catalogLeader != "" && catalogLeader != n.ID():
		return placed, catalogLeader, true
	}
	return nil, "", false
}

// inContact reports whether the other group's leader was heard from recently. A transfer
// to a dead node blocks commands until it times out.
func (n *Node) inContact(mine *raftgroup.Group, theirs string) bool {
	other := n.Catalog.Raft()
	if mine == other {
		other = n.Store.Raft()
	}
	return other.Follows() == theirs
}

// yieldLeadership transfers leadership to the leader of the other group.
func (n *Node) YieldLeadership(mine *raftgroup.Group, theirs string, tries int) {
	attempts := colocateAttempts
	if n.Cluster.HandsBack(theirs) {
		attempts = SlowPeerAttempts
	}
	if mine == n.Store.Raft() && tries <= attempts {
		return // the catalog leader transfers first
	}
	ctx, cancel := context.WithTimeout(n.ctx, transferTimeout)
	defer cancel()
	if err := mine.TransferLeadershipTo(ctx, theirs); err != nil {
		n.log.Warn().Err(err).Str("to", theirs).Msg("failed to transfer leadership; will retry")
	}
}
