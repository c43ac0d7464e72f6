package cluster

import (
	"testing"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

// TestSeedBootstrappedAnotherCluster checks that members still start and elect a leader
// after the first seed lost its disk and bootstrapped a new cluster. A member whose
// seeds all belong to another cluster fails to start.
func TestSeedBootstrappedAnotherCluster(t *testing.T) {
	list := startThreeNodes(t)
	first := list[0].address()
	for _, m := range list {
		m.stop()
	}
	replacement := newDir("1")
	replacement.identity.Cluster, replacement.identity.Raft, replacement.founder = "another", "1", true
	if _, err := start(t, replacement, first); err != nil {
		t.Fatal(err)
	}
	second, err := start(t, list[1].dir, list[1].address(), first, list[2].address())
	if err != nil {
		t.Fatal(err)
	}
	third, err := start(t, list[2].dir, list[2].address(), first, list[1].address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "a member of the original cluster leads", func() bool {
		two, _ := second.catalog.Raft().Leader()
		three, _ := third.catalog.Raft().Leader()
		return two || three
	})
	third.stop()
	_, err = start(t, list[2].dir, list[2].address(), first)
	refusedWith(t, err, transport.CodeCluster)
}
