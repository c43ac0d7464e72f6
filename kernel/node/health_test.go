package node

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/cluster"
)

// TestShortOfReplicas: nodes that are not heard are no alarm of disks by themselves.
func TestShortOfReplicas(t *testing.T) {
	self, here, full := cluster.Member{Self: true, Reachable: true}, cluster.Member{Reachable: true}, cluster.Member{Reachable: true, Low: true}
	down, learner := cluster.Member{}, cluster.Member{Learner: true, Low: true}
	for i, tt := range []struct {
		members []cluster.Member
		low, on bool
	}{
		{[]cluster.Member{self}, true, false},
		{[]cluster.Member{self, here, full}, false, false},
		{[]cluster.Member{self, here, here, learner, learner}, true, false},
		{[]cluster.Member{self, full, full}, false, true},
		{[]cluster.Member{self, down, full}, false, true},
		{[]cluster.Member{self, down, here}, true, true},
		{[]cluster.Member{self, down, down}, false, false},
	} {
		if on, short, voters := shortOfReplicas(tt.members, tt.low); on != tt.on {
			t.Errorf("%d: %v, %d of %d short", i, on, short, voters)
		}
	}
}
