package cluster

import (
	"testing"

	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

func TestOnlySeedReportsAnotherClusterThatListsIt(t *testing.T) {
	for peerCluster, want := range map[string]int{"other": 1, "own": 0, "": 0} {
		tasks := new(background.Registry)
		mgr := &Manager{ctx: t.Context(), cfg: Config{Seeds: []string{"a:7420"}, Tasks: tasks}}
		mgr.self.Store(&Identity{Node: "1", Address: "a:7420", Cluster: "own"})

		mgr.noteSeedCheck(transport.Hello{From: Identity{Node: "2", Cluster: peerCluster}})

		if got := tasks.Failures(); len(got) != want {
			t.Errorf("problems after a hello from cluster %q: got %v, want %d", peerCluster, got, want)
		}
	}
}
