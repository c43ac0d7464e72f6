package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// ledgerTimeout bounds each wait of a ledger. It exceeds the 30 s for which the broker waits.
const ledgerTimeout = time.Minute

// startLedger starts a ledger on all nodes but the victim, which may be nil.
func (a *testCluster) startLedger(victim *harness.Node) *ledger.Ledger {
	config := ledger.Config{Timeout: ledgerTimeout, SyncTime: a.syncTime}
	for _, n := range a.c.Nodes {
		if n == victim {
			config.Victim = &n.Addresses
		} else {
			config.Nodes = append(config.Nodes, n.Addresses)
		}
	}
	return ledger.Start(a.t, config)
}

// checkLedger fails the test for any error or repeat.
func (a *testCluster) checkLedger(l *ledger.Ledger) {
	for _, r := range l.Finish() {
		a.t.Logf("%s: longest wait %v, %d repeats", r.Kind, r.Longest.Round(100*time.Millisecond), r.Repeats)
		for _, err := range r.Errors {
			a.t.Errorf("%s: %v", r.Kind, err)
		}
		if r.TimedOut {
			a.t.Errorf("%s: no progress for at least %v", r.Kind, ledgerTimeout)
		}
		if r.Repeats > 0 {
			a.t.Errorf("%s: got %d repeats, want 0", r.Kind, r.Repeats)
		}
	}
}

// pauseNodes stops nodes for a time, and waits until all flows have recovered.
func (a *testCluster) pauseNodes(l *ledger.Ledger, d time.Duration, nodes ...*harness.Node) {
	for _, n := range nodes {
		harness.Must(a.t, n.Pause())
	}
	pause(a.t.Context(), d)
	for _, n := range nodes {
		harness.Must(a.t, n.Continue())
	}
	l.AwaitProgress()
}

// terms returns the sum of the terms of all Raft groups.
func (a *testCluster) terms() (sum uint64) {
	s, err := a.c.Nodes[0].Status()
	harness.Must(a.t, err)
	for _, g := range s.Groups {
		sum += g.Term
	}
	return sum
}

// Pauses give no client an error or a repeated message. Nor does a crash, except for the clients of
// that node.
func TestLedgerOverPausesAndACrash(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	victim := a.c.Nodes[2]
	l := a.startLedger(victim)
	a.pauseNodes(l, 3*time.Second, a.c.Nodes[0])
	a.pauseNodes(l, 2*time.Second, a.c.Nodes...)
	a.waitHealthy()
	l.Lose(victim.Kill)
	a.checkLedger(l)
}

func TestLedger(t *testing.T) {
	requireNemeses(t)
	config := harness.ClusterConfig{Nodes: 3}
	t.Run("pauses of one node", func(t *testing.T) {
		a := newIdleCluster(t, config)
		l := a.startLedger(nil)
		for _, d := range []time.Duration{400 * time.Millisecond, 1200 * time.Millisecond, 3 * time.Second} {
			for _, n := range a.c.Nodes {
				a.pauseNodes(l, d, n)
			}
		}
		a.checkLedger(l)
	})

	t.Run("pauses of all nodes", func(t *testing.T) {
		a := newIdleCluster(t, config)
		l := a.startLedger(nil)
		before := a.terms()
		for _, d := range []time.Duration{time.Second, 2 * time.Second, 3 * time.Second} {
			a.pauseNodes(l, d, a.c.Nodes...)
		}
		t.Logf("%d new terms", a.terms()-before)
		a.checkLedger(l)
	})

	for name, fail := range map[string]func(*harness.Node) error{
		"kill": func(n *harness.Node) error { n.Kill(); return nil },
		"stop": func(n *harness.Node) error { _, err := n.Stop(); return err },
		"hang": (*harness.Node).Pause,
	} {
		t.Run(name, func(t *testing.T) {
			a := newIdleCluster(t, config)
			victim := a.c.Nodes[2]
			harness.Must(t, victim.Lead())
			l := a.startLedger(victim)
			l.Lose(func() { harness.Must(t, fail(victim)) })
			a.checkLedger(l)
		})
	}
}
