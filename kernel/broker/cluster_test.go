package broker_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
)

// TestFailover checks that a new leader has a higher term and every confirmed message,
// and that the old leader catches up when it returns.
func TestFailover(t *testing.T) {
	slow.Skip(t)
	dirs, at, peers := brokertest.ThreePeers(t)
	brokertest.PublishHundred(t, peers[0].Broker)
	var group uint32
	peers[0].Node.Catalog.State().Topics(func(topic *kernel.Topic) { group = topic.Location.Group })
	leader, term := peers[0].Node.Leader(group)
	i := slices.IndexFunc(peers, func(p *brokertest.Peer) bool { return p.Node.ID() == leader })
	peers[i].Stop(t)

	if err := peers[i].Ready(); err == nil {
		t.Error("the broker of a stopped node is ready")
	}

	other := peers[(i+1)%3]
	if got := brokertest.QueueLength(t, other.Broker); got != 100 {
		t.Errorf("after the change the queue has %d messages, want 100", got)
	}
	if _, now := other.Node.Leader(group); now <= term {
		t.Errorf("term = %d, want more than %d", now, term)
	}
	brokertest.CaughtUp(t, brokertest.OpenPeer(t, dirs[i], fmt.Sprint(i+1), at[i], ""), other.Broker)
}

// TestClonedDirectory checks that a data directory cannot join a second cluster or be used
// under another node ID.
func TestClonedDirectory(t *testing.T) {
	slow.Skip(t)
	dir, at := t.TempDir(), ports.Address(t)
	p := brokertest.OpenPeer(t, dir, "1", at, "")
	joined := t.TempDir()
	second := brokertest.OpenPeer(t, joined, "2", ports.Address(t), at)

	second.Stop(t)
	_, err := broker.Open(brokertest.Soon(t), broker.Config{
		DataDir: t.TempDir(),
		NodeID:  "2",
		Logger:  zerolog.Nop(),
		Cluster: node.Cluster{Listen: ports.Address(t), Join: []string{at}},
	})

	if err == nil {
		t.Error("an empty directory took the place of node 2")
	}
	if _, err := broker.Open(brokertest.Soon(t), broker.Config{
		DataDir: joined,
		NodeID:  "3",
		Logger:  zerolog.Nop(),
		Cluster: node.Cluster{Listen: ports.Address(t)},
	}); !errors.Is(err, datadir.ErrIdentity) {
		t.Errorf("as another node: %v", err)
	}

	second = brokertest.OpenPeer(t, joined, "2", ports.Address(t), at)
	second.Stop(t)
	p.Stop(t)
}
