package controller

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// leaseHistory commits changes while calls and replication fail, and checks the leases every few
// milliseconds of fake time. A seed fixes the faults, but not goroutine scheduling or Raft's timers.
type leaseHistory struct {
	*testCluster
	rand    *rand.Rand
	ctx     context.Context
	changes sync.WaitGroup

	mu       sync.Mutex
	complete uint64 // the highest revision that a caller was told is complete
}

func (h *leaseHistory) upTo(d time.Duration) time.Duration {
	return time.Duration(h.rand.Int64N(int64(d)))
}

// change starts a change on a node.
func (h *leaseHistory) change(n *testNode) {
	h.changes.Go(func() {
		if res, err := n.Do(h.ctx, catalog.TakeProducers{Count: 1}); err == nil {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.complete = max(h.complete, res.Revision)
		}
	})
}

// check checks the promises of a lease.
func (h *leaseHistory) check() {
	h.mu.Lock()
	complete := h.complete
	h.mu.Unlock()
	h.checkFresh(complete)

	for _, n := range h.nodes {
		// A fence that the process has applied is complete at the latest with the next change.
		state := n.State()
		if state.ProcessFenced(n.Process()) && state.Revision() <= complete &&
			n.HasLease() && n.State() == state && n.catalog.Ready() != nil {
			h.t.Errorf("stale lease: %s has one although it is fenced at revision %d", n.id, state.Revision())
		}
	}
}

// run checks for a while, and starts a change about once per pause.
func (h *leaseHistory) run(d, pause time.Duration, on *testNode) {
	const step = 20 * time.Millisecond
	for ; d > 0 && !h.t.Failed(); d -= step {
		if h.upTo(pause) < step {
			h.change(on)
		}
		h.pass(step)
		h.check()
	}
}

// round injects up to two faults into one node, one after the other, and repairs them.
func (h *leaseHistory) round() {
	leader, others := h.roles()
	h.rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	victim, bystander := others[0], others[1]
	quiet := time.Hour
	switch h.rand.IntN(5) {
	case 0: // only a majority renews the lease, until about when the process is fenced
		h.setLink(victim, leader, linkFault{cut: true})
		h.run(DefaultLease+h.upTo(2*DefaultLease), quiet, bystander)
	case 1: // the lease is older than the response
		h.setLink(victim, leader, linkFault{delay: h.upTo(DefaultLease)})
		h.run(h.upTo(2*DefaultLease), quiet, bystander)
	case 2:
		victim = leader
	case 3: // a minority agrees with the victim
		h.setLink(victim, leader, linkFault{cut: true})
		if len(others) > 2 {
			others[2].stopReplication()
		}
	}

	switch h.rand.IntN(5) {
	case 0:
		victim.isolate()
	case 1, 2:
		victim.stopReplication()
	case 3:
		victim.seemCrashed()
	}

	h.run(h.upTo(DefaultLease), quiet, bystander)
	h.run(h.upTo(4*DefaultLease), 200*time.Millisecond, bystander)
	victim.portClosed.Store(false)
	victim.crashedBoot.Store(0)
	for _, n := range h.nodes {
		n.rejoin()
		h.setLink(victim, n, linkFault{})
	}

	h.run(DefaultLease, 500*time.Millisecond, victim)
	wait.For(h.t, "all nodes have a lease", func() bool {
		h.check()
		for _, n := range h.nodes {
			if !n.HasLease() {
				return h.t.Failed()
			}
		}
		return true
	})
}

// TestLeaseHistories checks that a node with a lease has every completed change and is not fenced,
// and that all nodes get a lease again after a fault.
func TestLeaseHistories(t *testing.T) {
	first, _ := strconv.ParseUint(os.Getenv("TEST_SEED"), 10, 64)
	count, err := strconv.ParseUint(os.Getenv("TEST_HISTORIES"), 10, 64)
	if err != nil {
		count = 8
		if testing.Short() {
			count = 2
		}
	}

	for seed := first; seed < first+count && !t.Failed(); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withCluster(t, 3+2*int(seed%2), func(t *testing.T, c *testCluster) {
				ctx, cancel := context.WithCancel(t.Context())
				h := &leaseHistory{testCluster: c, rand: rand.New(rand.NewPCG(seed, 0)), ctx: ctx}
				defer h.changes.Wait()
				defer cancel()
				for i := 0; i < 20 && !t.Failed(); i++ {
					h.round()
				}
			})
		})
	}
}

func TestLeaseHistoriesCatchMutants(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{Test: "TestLeaseHistories", Env: []string{"TEST_HISTORIES=200"}, Finding: `stale lease: .*`},
		"controller-no-lease-check", "controller-no-sync", "controller-short-wait",
		"controller-stale-grant", "controller-lease-from-response",
		"controller-minority-lease", "controller-unapplied-entry", "controller-early-fence", "controller-fenced-lease",
		"controller-forgets-crashed")
}
