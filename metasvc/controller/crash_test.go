package controller

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// seemCrashed cuts a node off and gives the others a verdict on it, although it keeps running.
func (n *testNode) seemCrashed() {
	n.isolate()
	n.portClosed.Store(true)
	n.crashedBoot.Store(n.cfg.Boot)
}

func TestCrashedProcessEndsAtOnceButChangesAwaitItsLease(t *testing.T) {
	for _, changesController := range []bool{false, true} {
		withCluster(t, 3, func(t *testing.T, c *testCluster) {
			leader, others := c.roles()
			victim, id := others[0], others[0].Process()

			victim.seemCrashed()
			wait.For(t, "the process has ended", func() bool { return leader.State().ProcessEnded(id) })
			if !victim.HasLease() {
				t.Error("the process was ended after its lease, want before")
			}
			if changesController {
				leader.stopService()
				leader.stopService = spawn(leader.serve)
			}

			res, err := leader.Do(t.Context(), catalog.TakeProducers{Count: 1})
			if err != nil {
				t.Fatal(err)
			}
			c.checkFresh(res.Revision)
			wait.For(t, "the catalog forgets the process", func() bool { return !leader.State().ProcessCrashed(id) })
		})
	}
}

func TestRegistrationEndsTheWaitForACrashedProcess(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		id := others[0].Process()
		others[0].seemCrashed()
		wait.For(t, "the process has crashed", func() bool { return leader.State().ProcessCrashed(id) })

		if _, err := leader.Submit(t.Context(), catalog.RegisterProcess{Node: others[0].id}); err != nil {
			t.Fatal(err)
		}
		if leader.State().ProcessCrashed(id) {
			t.Error("the crashed process is a lease holder after its node's registration, want it forgotten")
		}
	})
}

func TestDoubtfulVerdictKeepsTheWaits(t *testing.T) {
	for name, doubt := range map[string]func(*testNode){
		"another process of the node": func(n *testNode) { n.crashedBoot.Add(1) },
		"no majority":                 func(n *testNode) { n.portClosed.Store(false) },
	} {
		withCluster(t, 3, func(t *testing.T, c *testCluster) {
			leader, others := c.roles()
			c.pass(DefaultLease + time.Microsecond) // no probe is due at this moment
			others[0].seemCrashed()
			doubt(others[0])

			c.pass(DefaultLease)
			if leader.State().ProcessEnded(others[0].Process()) {
				t.Errorf("%s: the process has ended within a lease, want it running", name)
			}
		})
	}
}
