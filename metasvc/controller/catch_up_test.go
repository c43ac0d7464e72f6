package controller

import (
	"context"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func TestSlowNodeDelaysOnlyItsOwnRequests(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		slow := others[0]
		process := slow.Process()
		slow.slow.Store(true)
		wait.For(c.t, "the slow node has no lease", func() bool { return !slow.HasLease() })

		c.pass(DefaultLease)
		for range 5 { // longer than the node timeout
			slow.stopReplication()
			begun := time.Now()
			res, err := leader.Do(t.Context(), catalog.TakeProducers{Count: 1})
			if err != nil || time.Since(begun) > DefaultLease/10 {
				t.Fatalf("change on a healthy node: got %v after %v, want no wait for the slow node", err, time.Since(begun))
			}

			ctx, cancel := context.WithTimeout(t.Context(), 6*DefaultLease)
			err = slow.AwaitLease(ctx)
			cancel()
			if !slow.Available() || leader.State().ProcessFenced(process) {
				t.Fatal("a slow node that lags is unavailable or fenced, want it to keep serving")
			}
			if err == nil {
				t.Fatal("AwaitLease returned on a node that lacks a complete change")
			}

			slow.rejoin()
			if !slow.AwaitRenewal(nil) || slow.State().Revision() < res.Revision {
				t.Fatalf("revision after AwaitRenewal: got %d, want %d", slow.State().Revision(), res.Revision)
			}
			c.pass(DefaultLease / 4)
		}

		if slow.Process() != process {
			t.Errorf("process of the slow node: got %d, want it to stay %d", slow.Process(), process)
		}

		slow.slow.Store(false)
		wait.For(c.t, "the node has a lease again", slow.HasLease)
	})
}

func TestSlowMajorityKeepsItsLeases(t *testing.T) {
	for _, size := range []int{1, 3} {
		withCluster(t, size, func(t *testing.T, c *testCluster) {
			leader, others := c.roles()
			leader.slow.Store(size == 1)
			for _, n := range others {
				n.slow.Store(true)
			}
			c.pass(3 * soleRenewal)
			for _, n := range c.nodes {
				if !n.HasLease() {
					t.Errorf("%s of %d nodes has no lease, want one", n.id, size)
				}
			}
		})
	}
}

// The node is not marked as slow, because most nodes are. It lags for longer than a lease and than the outage.
func TestLaggingNodeOfASlowMajorityKeepsServing(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		lagging, process := others[0], others[0].Process()
		for _, n := range others {
			n.slow.Store(true)
		}
		c.pass(3 * DefaultLease)

		lagging.stopReplication()
		res, err := leader.Do(t.Context(), catalog.TakeProducers{Count: 1})
		if err != nil {
			t.Fatal(err)
		}
		c.pass(6 * DefaultLease)

		if fenced := leader.State().ProcessFenced(process); fenced || !lagging.Available() || lagging.HasLease() {
			t.Errorf("got fenced %v, available %v and lease %v; want only available",
				fenced, lagging.Available(), lagging.HasLease())
		}
		lagging.rejoin()
		if !lagging.AwaitRenewal(nil) || lagging.State().Revision() < res.Revision {
			t.Errorf("revision after AwaitRenewal: got %d, want %d", lagging.State().Revision(), res.Revision)
		}
	})
}

func TestSlowNodeWhoseDiskHangsIsEnded(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		process := others[0].Process()
		others[0].slow.Store(true)
		wait.For(c.t, "the slow node has no lease", func() bool { return !others[0].HasLease() })

		others[0].stopReplication()
		if _, err := leader.Do(t.Context(), catalog.TakeProducers{Count: 1}); err != nil {
			t.Fatal(err)
		}
		c.pass(catalog.DefaultNodeTimeout + DefaultLease)
		if !leader.State().ProcessEnded(process) {
			t.Error("the process still runs after the node timeout, want it ended")
		}
	})
}
