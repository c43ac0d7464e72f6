package problem

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

func TestWrongClockIsAnErrorOnlyWithoutAMajority(t *testing.T) {
	cluster := kernel.ClusterStatus{Nodes: []kernel.ClusterNode{{Name: "1"}, {Name: "2", ClockOffset: -time.Hour}}}
	const want = "The clock of node 2 is 1h0m0s behind, so the node uses the time of the others."
	if got := wrongClocks(&cluster); len(got) != 1 || got[0].Severity != Warning || got[0].Message != want {
		t.Errorf("one wrong clock: got %+v, want the warning %q", got, want)
	}

	cluster.ClocksDisagree = true
	if got := wrongClocks(&cluster); len(got) != 1 || got[0].Severity != Error {
		t.Errorf("no majority: got %+v, want one error", got)
	}

	cluster.ClocksDisagree, cluster.Nodes[1].ClockOffset = false, kernel.ClockTolerance
	if got := wrongClocks(&cluster); len(got) > 0 {
		t.Errorf("clocks within the tolerance: got %+v, want no problem", got)
	}
}
