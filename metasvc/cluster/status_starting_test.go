package cluster

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// `cluster status --wait` waits for nodes in this state.
func TestStartingNodeIsCatchingUp(t *testing.T) {
	v := &view{self: "1", state: &catalog.State{}, infos: map[string]*Info{"1": {Starting: true}}}
	if got := v.describe(&catalog.Node{Raft: "1"}, nil).State; got != kernel.NodeCatchingUp {
		t.Errorf("state = %s, want %s", got, kernel.NodeCatchingUp)
	}
}
