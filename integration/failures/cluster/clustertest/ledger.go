package clustertest

import (
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
)

// LedgerTimeout bounds each wait of a ledger. It exceeds the 30 s for which the broker waits.
const LedgerTimeout = time.Minute

// StartLedger starts a ledger on all nodes but the victim, which may be nil.
func (a *Fixture) StartLedger(victim *harness.Node) *ledger.Ledger {
	config := ledger.Config{Timeout: LedgerTimeout, SyncTime: a.SyncTime}
	for _, n := range a.Cluster.Nodes {
		if n == victim {
			config.Victim = &n.Addresses
		} else {
			config.Nodes = append(config.Nodes, n.Addresses)
		}
	}
	return ledger.Start(a.T, config)
}

// CheckLedger fails the test for any error or repeat.
func (a *Fixture) CheckLedger(l *ledger.Ledger) {
	for _, r := range l.Finish() {
		a.T.Logf("%s: longest wait %v, %d repeats", r.Kind, r.Longest.Round(100*time.Millisecond), r.Repeats)
		for _, err := range r.Errors {
			a.T.Errorf("%s: %v", r.Kind, err)
		}
		if r.TimedOut {
			a.T.Errorf("%s: no progress for at least %v", r.Kind, LedgerTimeout)
		}
		if r.Repeats > 0 {
			a.T.Errorf("%s: got %d repeats, want 0", r.Kind, r.Repeats)
		}
	}
}

// Terms returns the sum of the terms of all Raft groups.
func (a *Fixture) Terms() (sum uint64) {
	s, err := a.Cluster.Nodes[0].Status()
	harness.Must(a.T, err)
	for _, g := range s.Groups {
		sum += g.Term
	}
	return sum
}
