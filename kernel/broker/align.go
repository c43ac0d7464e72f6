package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

const (
	// alignAfter is how long the two groups have been led by different nodes before
	// one of these gives up its part.
	alignAfter = 300 * time.Millisecond
	// alignAgain is the pause after a try.
	alignAgain = time.Second
	// alignTries of the catalog's leader fail before the placement group's leader
	// gives way instead.
	alignTries = 3
	// lastTries fail before it does so to a node that would hand it back. One with a slow disk
	// needs several syncs to learn who leads; but it is better that it serves than nobody.
	lastTries = 20
)

// align brings the leadership of both groups to one node, which then serves: that of
// the catalog goes to whoever leads the placement group.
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

// apart reports whether this node leads one of the groups, and another node the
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

// hears reports whether who leads the other group than mine is heard of now. If it has
// gone this node may not know yet, and what is handed over to it takes no command until
// the transfer is given up.
func (n *Node) hears(mine *raftgroup.Group, theirs string) bool {
	other := n.catalog.Raft()
	if mine == other {
		other = n.durable.Raft()
	}
	return other.Follows() == theirs
}

// giveWay hands a leadership over to who leads the other group.
func (n *Node) giveWay(mine *raftgroup.Group, theirs string, tries int) {
	patience := alignTries
	if n.cluster.HandsBack(theirs) {
		patience = lastTries
	}
	if mine == n.durable.Raft() && tries <= patience {
		return // the catalog's leader does it
	}
	ctx, cancel := context.WithTimeout(n.ctx, handOverTime)
	defer cancel()
	if err := mine.TransferLeadershipTo(ctx, theirs); err != nil {
		n.log.Warn().Err(err).Str("to", theirs).Msg("a leadership could not be handed over")
	}
}
