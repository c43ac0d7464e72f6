package cluster

import (
	"flag"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var otherArchitecture = flag.String("other-architecture", "",
	"command that runs this program on another architecture, for TestTwoArchitecturesFormOneCluster")

// emulatedTimeout replaces RecoveryTimeout for nodes that run in an emulator.
const emulatedTimeout = 2 * time.Minute

// A leader of one architecture has two followers of the other. It is killed, and restarts on its data directory
// with the followers' binary. Then the architectures change roles. Clients of all three protocols run throughout.
// No confirmed message is lost, and the replicas agree.
func TestTwoArchitecturesFormOneCluster(t *testing.T) {
	if *otherArchitecture == "" {
		t.Skip("make test-arm64 runs this")
	}

	native, other := harness.Binary(t), *otherArchitecture
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	a.Load = clustertest.NewLoad(t, a.Cluster.Nodes, 22)
	a.Load.Prepare()
	a.Load.StartLight()

	restart := func(n *harness.Node, binary string) {
		n.Kill()
		n.Binary, n.StartTimeout = binary, emulatedTimeout
		harness.Must(t, n.Run())
		harness.Must(t, a.Cluster.WaitHealthy(emulatedTimeout))
	}

	awaitClients := func(step string) {
		a.Load.WaitProgress(emulatedTimeout)
		t.Logf("%s, node %d leads: %+v", step, a.Leader().ID, a.Load.Work.Counts())
	}

	first := a.Cluster.Nodes[0]
	failOver := func(name, binary string) {
		for _, n := range a.Others(first) {
			restart(n, binary)
		}
		harness.Must(t, wait.Poll(emulatedTimeout, first.Lead))
		harness.Must(t, a.Cluster.WaitHealthy(emulatedTimeout))
		awaitClients("before the failover to " + name)

		first.Kill()
		_, err := a.Cluster.NextLeader(first, emulatedTimeout)
		harness.Must(t, err)
		awaitClients("after the failover to " + name)
		restart(first, binary)
	}

	failOver("the other architecture", other)
	failOver("the native architecture", native)

	restart(first, other) // so that both architectures compute the checksums
	a.Verify()
}
