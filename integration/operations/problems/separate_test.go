package problems

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A restore makes a cluster of one node, so an operator who restores on every node gets several.
func TestNodesOfOneJoinListInSeparateClustersAreAnError(t *testing.T) {
	slow.Skip(t)
	original, backup := harness.StartAlone(t), filepath.Join(t.TempDir(), "backup.tar")
	harness.ExpectOutput(t, 0, []string{"backup", "--file", backup, "--url", "http://" + original.HTTP})
	original.Stop()

	seeds := make([]string, 3)
	for i := range seeds {
		address, err := ports.Reserve()
		harness.Must(t, err)
		seeds[i] = address
	}

	var nodes []*harness.Broker
	for i := range 2 {
		id, dir := fmt.Sprint(i+1), filepath.Join(t.TempDir(), "data")
		harness.ExpectOutput(t, 0, []string{"restore", "--from", backup, "--data", dir, "--node-id", id})
		nodes = append(nodes, harness.StartAlone(t, "--data", dir, "--node-id", id, "--cluster", seeds[i],
			"--join", seeds[0]+","+seeds[1]+","+seeds[2]))
	}

	await(t, nodes[0].API(), "failing", "error", "node 2 at "+seeds[1])
	await(t, nodes[1].API(), "failing", "error", "node 1 at "+seeds[0])
	wantStatus(t, nodes[0].Addresses, 1, "separate clusters")

	// The error clears, but the join list still names two nodes that the cluster lacks.
	nodes[1].Stop()
	wait.Value(wait.Within(t, clearTime), "only the warning about too few nodes", problemsAt(t, nodes[0].API()), func(list []problem) bool {
		return len(list) == 1 && list[0].Kind == "few_nodes"
	})
}
