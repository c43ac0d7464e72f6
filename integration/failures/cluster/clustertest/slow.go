package clustertest

import (
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Megabit is a harness.Link.Rate of 1 Mbit/s.
const Megabit = 1_000_000 / 8

// SlowSyncs delays each sync of some nodes' logs.
func (a *Fixture) SlowSyncs(delay time.Duration, nodes ...*harness.Node) {
	for _, n := range nodes {
		a.Must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: delay}), "slow down node %d", n.ID)
	}
}

// ClearFaults removes the file system faults of nodes.
func (a *Fixture) ClearFaults(nodes ...*harness.Node) {
	for _, n := range nodes {
		a.Must(n.ClearFaults(), "clear faults of node %d", n.ID)
	}
}
