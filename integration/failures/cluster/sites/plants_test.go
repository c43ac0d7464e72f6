package sites

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestTwelvePlantsLoseNothing(t *testing.T) {
	clustertest.RequireNemeses(t)
	f := startFleet(t, 12)
	wait.Equal(t, "the number of links", 12, func() int { return len(f.linkTimes()) })
	f.expectCutOff("the start")
	before := f.linkTimes()

	for i, p := range f.plants[:3] {
		p.eachLink(func(l *link.Link) { l.Cut(i == 0) })
	}
	f.expectCutOff("closed connections", f.plants[:3]...)

	for _, p := range f.plants[3:5] {
		p.eachLink((*link.Link).Swallow)
	}
	f.expectCutOff("silent cuts", f.plants[:5]...)

	// One of the two has a backlog.
	f.plants[0].box.Kill()
	f.plants[5].box.Kill()
	f.expectCutOff("two crashed boxes", f.plants[:6]...)
	f.plants[0].box.Run()
	f.plants[5].box.Run()
	f.expectCutOff("their restart", f.plants[:5]...)

	after := f.linkTimes()
	for _, p := range f.plants[6:] {
		if after[p.name] != before[p.name] {
			t.Errorf("%s: got a link that is up since %d, want one that has stayed up since %d", p.name, after[p.name], before[p.name])
		}
	}

	// The leader crashes while two plants send their backlogs.
	leader, err := f.centre.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	for _, p := range f.plants[1:3] {
		p.eachLink((*link.Link).Repair)
	}
	stillCut := []*plant{f.plants[0], f.plants[3], f.plants[4]}
	wait.NoError(t, "two repaired links", func() error { return f.namesExactly(stillCut) })
	leader.Kill()
	f.running = slices.DeleteFunc(slices.Clone(f.running), func(n *harness.Node) bool { return n == leader })
	f.expectCutOff("a crashed central node", stillCut...)

	for _, p := range stillCut {
		p.eachLink((*link.Link).Repair)
	}
	f.expectCutOff("repairs with a node down")
	harness.Must(t, leader.Run())
	harness.Must(t, f.centre.WaitHealthy(clustertest.RecoveryTimeout))
	f.running = f.centre.Nodes
	f.expectCutOff("its restart")

	rebuilt := f.plants[6]
	rebuilt.drain(t)
	rebuilt.box.Kill()
	f.expectCutOff("a removed box", rebuilt)
	rebuilt.build(t)
	f.expectCutOff("its replacement")

	f.verify()
}
