package outage

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
)

// startWithStandby starts a cluster that reaches its standby through a link.
func startWithStandby(t *testing.T) (nodes []*harness.Node, standby *harness.Node, toStandby *link.Link) {
	a, _ := startCluster(t, smallCluster())
	toStandby = link.Start(t)
	standby = a.Cluster.NewStandby("--advertise", toStandby.Address)
	toStandby.ForwardTo(standby.Peers)

	harness.Must(t, standby.Run())
	harness.Must(t, a.Cluster.Nodes[0].WaitStandby(patience))
	return a.Cluster.Nodes, standby, toStandby
}

func standbyDown(t *testing.T) outage {
	nodes, standby, _ := startWithStandby(t)
	standby.Kill()
	return outage{
		healthy: nodes,
		end: func() {
			harness.Must(t, standby.Run())
			harness.Must(t, nodes[0].WaitStandby(patience))
		},
	}
}

// standbyBehindNarrowLink gives the standby the log far more slowly than it grows, so that the standby needs one
// checkpoint after the other.
func standbyBehindNarrowLink(t *testing.T) outage {
	nodes, _, toStandby := startWithStandby(t)
	toStandby.Rate.Store(mib / 2)
	return outage{
		healthy: nodes,
		end: func() {
			toStandby.Rate.Store(0)
			harness.Must(t, nodes[0].WaitStandby(patience))
		},
	}
}
