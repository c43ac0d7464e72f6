package broker

import (
	"errors"
	"net"
	"testing"

	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/node"
)

// TestAloneAfterAFirstStartThatFailed: the port of the cluster is taken, and the operator turns
// that listener off. The node does not wait for others, who could never reach it.
func TestAloneAfterAFirstStartThatFailed(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir := t.TempDir()
	_, err = NewSupervisor(soon(t), Config{DataDir: dir, NodeID: "1", Cluster: node.Cluster{Listen: taken.Addr().String(), MultiNode: true}})
	if !errors.Is(err, datadir.ErrCluster) {
		t.Fatal(err)
	}
	p := openPeer(t, dir, "1", "off", "")
	defer p.end(t)
	if !p.Alone() {
		t.Fatal("it waits for others")
	}
	whoServes(t, []*peer{p}, 1)
}
