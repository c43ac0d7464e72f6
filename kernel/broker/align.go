package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

const (
	// colocateDelay is how long the two groups may have different leaders before one
	// transfers leadership.
	alignAfter = 300 * time.Millisecond
	// colocateRetry is the delay between transfer attempts.
	alignAgain = time.Second
	// colocateAttempts is how many transfers by the catalog leader may fail before the
	// data group leader transfers instead.
	alignTries = 3
	// slowPeerAttempts replaces colocateAttempts if the target would transfer leadership
	// back. A slow leader is still better than none.
	lastTries = 20
)

// colocateLeaders moves catalog leadership to the leader of the data group.
func (n *Node) align() {
	tries := 0
	for n.ctx.Err() == nil {
		changed := n.Changed()
		mine, theirs, differ := n.apart()
		wait := (<-chan time.Time)(nil)
		if differ {
			wait = time.After(alignAfter)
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
		if m, t, still := n.apart(); !still || m != mine || t != theirs || !n.hears(mine, theirs) {
			continue
		}
		tries++
		n.giveWay(mine, theirs, tries)
		select {
		case <-time.After(alignAgain):
		case <-changed:
			tries = 0
		case <-n.ctx.Done():
			return
		}
	}
}

// splitLeadership reports whether this node leads one group and another node leads the
// other.
func (n *Node) apart() (mine *raftgroup.Group, theirs string, differ bool) {
	catalog, placed := n.catalog.Raft(), n.durable.Raft()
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
func (n *Node) hears(mine *raftgroup.Group, theirs string) bool {
	other := n.catalog.Raft()
	if mine == other {
		other = n.durable.Raft()
	}
	return other.Follows() == theirs
}

// yieldLeadership transfers leadership to the leader of the other group.
func (n *Node) giveWay(mine *raftgroup.Group, theirs string, tries int) {
	patience := alignTries
	if n.cluster.HandsBack(theirs) {
		patience = lastTries
	}
	if mine == n.durable.Raft() && tries <= patience {
		return // the catalog leader transfers first
	}
	ctx, cancel := context.WithTimeout(n.ctx, handOverTime)
	defer cancel()
	if err := mine.TransferLeadershipTo(ctx, theirs); err != nil {
		n.log.Warn().Err(err).Str("to", theirs).Msg("failed to transfer leadership; will retry")
	}
}
