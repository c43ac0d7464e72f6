package raftgroup

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestFollowsDetectsUnresponsiveLeader checks that Follows stops returning the leader
// after half a heartbeat timeout without contact, while Leader still returns it.
func TestFollowsDetectsUnresponsiveLeader(t *testing.T) {
	synctest.Test(t, testFollowsDetectsUnresponsiveLeader)
}

func testFollowsDetectsUnresponsiveLeader(t *testing.T) {
	c := newCluster(t, nodeOptions{})
	lead := c.leader(t, 0, 1, 2)
	leader, follower := c.nodes[lead], c.nodes[(lead+1)%3].group
	await(t, "follower", func() bool { return follower.Follows() == leader.id })
	if got := leader.group.Follows(); got != "" {
		t.Errorf("Follows() on the leader = %s, want none", got)
	}
	half := time.NewTicker(fastTiming.Heartbeat / 2)
	defer half.Stop()
	for range 20 {
		<-half.C
		if follower.Follows() != leader.id {
			t.Fatal("Follows did not return the healthy leader")
		}
	}
	c.net.Isolate(leader.id)
	cut := time.Now()
	await(t, "loss of leader contact", func() bool { return follower.Follows() == "" })
	if _, named := follower.Leader(); named != leader.id {
		t.Errorf("Leader() = %q after %v, want the old leader", named, time.Since(cut))
	}
	if took := time.Since(cut); took > fastTiming.Heartbeat*2/3 {
		t.Errorf("Follows returned the isolated leader for %v, want at most 2/3 of the heartbeat timeout", took)
	}
	c.net.Rejoin(leader.id)
	for _, n := range c.nodes {
		n.close(t)
	}
}
