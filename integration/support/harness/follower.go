package harness

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// ThroughFollower reports whether TEST_FOLLOWER is set. The broker of Start and Shared is then the third node of a
// cluster whose first node leads every Raft group, so that no request takes the shortcuts of a single node. Kill, Stop,
// Output and Metric then apply only to the follower, while AllOutput and Discards cover all three nodes.
func ThroughFollower() bool { return os.Getenv("TEST_FOLLOWER") != "" }

// NodeCount returns the number of nodes that Start and Shared start.
func NodeCount() int {
	if ThroughFollower() {
		return 3
	}
	return 1
}

// SingleNode skips the test if ThroughFollower is true. It is for tests of behavior that only a single node has.
func SingleNode(t testing.TB, why string) {
	t.Helper()
	if ThroughFollower() {
		t.Skip("needs a single node: " + why)
	}
}

// followerArgs make elections rare on a busy machine, and give requests more than one data group to reach.
var followerArgs = []string{"--cluster-heartbeat", "3s", "--cluster-data-groups", "2"}

// peers are the first two nodes of a cluster whose third is a test's broker.
type peers []*Broker

// startWithPeers starts b as a follower of two more nodes, which get the same arguments and have their data
// in dir. The caller ends the peers, also after an error.
func (b *Broker) startWithPeers(dir string, args []string) (others peers, err error) {
	for id := 1; id <= 2; id++ {
		peer, err := NewBroker(b.Argv[0], filepath.Join(dir, fmt.Sprint("node-", id)), withoutOwnPlaces(args)...)
		if err != nil {
			return nil, err
		}
		others = append(others, peer)
	}

	view := &Cluster{config: ClusterConfig{Guest: true}}
	for i, member := range append(slices.Clone(others), b) {
		n := &Node{Addresses: member.Addresses, ID: i + 1, cluster: view}
		if n.Peers, err = ports.Reserve(); err != nil {
			return others, err
		}
		view.Nodes = append(view.Nodes, n)

		member.AddArgs(followerArgs...)
		member.AddArgs("--cluster", n.Peers)
		if n.ID > 1 { // without an ID, the first node bootstraps immediately
			member.AddArgs("--node-id", strconv.Itoa(n.ID), "--join", view.Nodes[0].Peers)
		}
		if err := member.Start(); err != nil {
			return others, err
		}
	}

	if err := view.WaitHealthy(3 * Timeout); err != nil {
		return others, err
	}
	if err := wait.Poll(Timeout, view.Nodes[0].Lead); err != nil {
		return others, err
	}
	followers.Store(b.Addresses, others)
	return others, view.WaitHealthy(3 * Timeout)
}

// withoutOwnPlaces returns args without the listen addresses and the data directory, which nodes cannot share.
func withoutOwnPlaces(args []string) (common []string) {
	for i := 0; i < len(args); i++ {
		if i+1 < len(args) {
			if _, err := netip.ParseAddrPort(args[i+1]); err == nil || args[i] == "--data" {
				i++
				continue
			}
		}
		common = append(common, args[i])
	}
	return common
}

// end kills the peers, and returns their crashes.
func (p peers) end() (err error) {
	for _, peer := range p {
		peer.Kill()
		err = errors.Join(err, peer.Crashes())
	}
	return err
}

// followers maps the addresses of each follower to its peers.
var followers sync.Map

// peers returns the other nodes of a follower, or nil.
func (a Addresses) peers() peers {
	others, _ := followers.Load(a)
	list, _ := others.(peers)
	return list
}

// AllOutput returns Output, followed by that of the other nodes if the tests run through a follower.
func (b *Broker) AllOutput() string {
	all := b.Output()
	for _, peer := range b.peers() {
		all += peer.Output()
	}
	return all
}

// Leader returns the addresses of the node that leads all Raft groups. That is a itself, unless ThroughFollower is
// true.
func (a Addresses) Leader() Addresses {
	if others := a.peers(); others != nil {
		return others[0].Addresses
	}
	return a
}
