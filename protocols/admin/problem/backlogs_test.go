package problem

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

func TestSmallBacklogsAreBlamedOnlyOnAVolumeThatTriviumFills(t *testing.T) {
	type nodes = []*statuspb.NodeFigures
	healthy := &statuspb.NodeFigures{DiskLimit: 160, DiskFree: 9000}
	own := &statuspb.NodeFigures{DiskLimit: 160, DiskFree: 100, DiskSize: 2100, DiskOwn: 1001}
	shared := &statuspb.NodeFigures{DiskLimit: 160, DiskFree: 100, DiskSize: 2100, DiskOwn: 1000}

	for name, c := range map[string]struct {
		nodes nodes
		want  int64
	}{
		"no node is low":        {nodes{healthy}, 0},
		"mostly its own data":   {nodes{own, healthy}, 10},
		"mostly other files":    {nodes{healthy, shared}, 161},
		"one node of each kind": {nodes{own, shared}, 10},
	} {
		if got := minBlamedBacklog(c.nodes); got != c.want {
			t.Errorf("%s: got backlogs from %d bytes on, want from %d", name, got, c.want)
		}
	}
}
