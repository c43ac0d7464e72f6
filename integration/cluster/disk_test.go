package cluster

import (
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// ofDisks break files and clocks; they need builds with faults.
var ofDisks = []nemesis{
	{"slow syncs at the leader", func(a *arena) {
		a.broken(a.leader(), harness.Rule{Op: "sync", Name: "*.wal", Delay: 400 * time.Millisecond})
	}},
	{"syncs of seconds at the leader", func(a *arena) {
		a.outdone(harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second})
	}},
	// The node's clients stall until the fsync returns, and their acks may be lost. The
	// delay must be shorter than the grace period that the checker allows.
	{"a sync hangs at the leader", func(a *arena) {
		a.outdone(harness.Rule{Op: "sync", Name: "*.wal", Delay: grace - 3*time.Second, Times: 1})
	}},
	{"slow syncs at a follower", func(a *arena) {
		a.broken(a.follower(), harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second})
	}},
	{"a sync fails at the leader", func(a *arena) { a.failed(a.leader()) }},
	{"a sync fails at a follower", func(a *arena) { a.failed(a.follower()) }},
	{"full disk at the leader", func(a *arena) { a.full(a.leader()) }},
	{"full disk at a follower", func(a *arena) { a.full(a.follower()) }},
	{"power loss of all", func(a *arena) { a.kill(a.nodes()...) }},
	{"power loss of the leader", func(a *arena) { a.kill(a.leader()) }},
	{"leader's clock ahead", func(a *arena) { a.clock(a.leader(), time.Hour) }},
	{"leader's clock behind", func(a *arena) { a.clock(a.leader(), -time.Hour) }},
	{"follower's clock ahead", func(a *arena) { a.clock(a.follower(), time.Hour) }},
}

// broken adds a fault for a while.
func (a *arena) broken(n *harness.Node, r harness.Rule) {
	a.must(n.InjectFault(r), "break node %d", n.ID)
	a.hold(4 * time.Second)
	a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

// degradeLeaderDisk injects a disk fault on the leader and expects a failover if there
// are other nodes.
func (a *arena) outdone(r harness.Rule) {
	n := a.leader()
	if len(a.nodes()) == 1 {
		a.broken(n, r)
		return
	}
	a.must(n.InjectFault(r), "break node %d", n.ID)
	_, err := a.c.NextLeader(n, healed)
	a.must(err, "failover from a slow disk")
	a.hold(2 * time.Second)
	a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

// failSync fails one WAL fsync, expects the node to exit, and restarts it.
func (a *arena) failed(n *harness.Node) {
	a.must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Times: 1, Error: "EIO"}), "break node %d", n.ID)
	select {
	case <-n.Ended():
	case <-time.After(healed):
		a.t.Errorf("node %d goes on although a sync has failed", n.ID)
	}
	a.hold(2 * time.Second)
	n.Kill()
	a.must(n.Run(), "start node %d after a sync had failed", n.ID)
}

func (a *arena) full(n *harness.Node) {
	a.must(n.FillDisk(), "fill the disk of node %d", n.ID)
	a.hold(4 * time.Second)
	a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

func (a *arena) clock(n *harness.Node, ahead time.Duration) {
	a.must(n.StepClock(ahead), "set the clock of node %d", n.ID)
	a.hold(4 * time.Second)
	a.must(n.StepClock(0), "set the clock of node %d back", n.ID)
}
