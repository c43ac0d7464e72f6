package broker

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consumergroup"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// TestExpiredAtStart checks that a restart deletes expired provisional queues and sessions
// without affecting other state.
func TestExpiredAtStart(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c := connect(t, b)
	p := publisher(t, c)
	const n = 50
	for i := range n {
		p.exchange("", fmt.Sprintf("provisional-%d", i), "x")
		declare(t, c, topology.QueueSpec{Name: fmt.Sprintf("kept-%d", i), Durable: true})
		bind(t, c, "amq.direct", fmt.Sprintf("kept-%d", i), "k")
	}
	for i := range n {
		s, _ := sessionOf(t, connect(t, b), fmt.Sprintf("client-%d", i), true, time.Hour)
		subscribeTo(t, s, fmt.Sprintf("s/%d/+", i), 1)
		s.Detach(session.Ending{Expiry: time.Hour})
	}
	shut(t, b)

	later := func() time.Time { return time.Now().Add(25 * time.Hour) }
	b = open(t, dir, func(cfg *Config) { cfg.Now = later })
	c = connect(t, b)
	table := c.Tenant().Table()
	if got := len(table.BindingsFrom(kernel.ExchangeDirect)); got != n {
		t.Errorf("%d bindings, want %d", got, n)
	}
	until(t, "only the declared queues are left", func() bool {
		sessions, err := b.Sessions.Refs(soon(t), "/")
		return err == nil && len(sessions) == 0 && c.Tenant().Table().Len() == n
	})
	if got := c.Tenant().Table().Provisional(); got != 0 {
		t.Errorf("%d provisional queues, want 0", got)
	}
}

// TestOffsetsOfDeletedTopics checks that committed offsets of deleted topics are removed.
func TestOffsetsOfDeletedTopics(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c := connect(t, b)
	kept, err := c.AutoCreateTopic(soon(t), "kept")
	if err != nil {
		t.Fatal(err)
	}
	declare(t, c, topology.QueueSpec{Name: "gone", Durable: true})
	gone, _ := c.Topic("gone")
	for _, commit := range []consumergroup.Offset{{Topic: kept.ID, Offset: 1}, {Topic: gone.ID, Offset: 2}, {Topic: kernel.TopicID{1}, Offset: 3}} {
		if err := c.CommitOffsets(epochOf(t, c), "g", []consumergroup.Offset{commit}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.DeleteTopic(soon(t), "gone"); err != nil {
		t.Fatal(err)
	}
	shut(t, b)
	got, err := connect(t, open(t, dir)).Offsets(soon(t), "g")
	if err != nil || len(got) != 1 || got[0].Topic != kept.ID || got[0].Offset != 1 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestExchangeLimit(t *testing.T) {
	b := open(t, t.TempDir(), func(cfg *Config) { cfg.Limits.Topology.Exchanges = 6 })
	c := connect(t, b)
	x := kernel.Exchange{Name: "x", Type: kernel.Direct}
	if err := c.DeclareExchange(soon(t), x); err != nil {
		t.Fatal(err)
	}
	if err := c.DeclareExchange(soon(t), x); err != nil {
		t.Error(err)
	}
	x.Name = "y"
	wantCode(t, c.DeclareExchange(soon(t), x), kernel.CodeLimit)
}

// TestStandaloneAfterFailedFirstStart checks that a node starts alone if its first start
// failed on a busy cluster port and the listener was then disabled.
func TestStandaloneAfterFailedFirstStart(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir := t.TempDir()
	_, err = Open(soon(t), Config{DataDir: dir, NodeID: "1", Cluster: node.Cluster{Listen: taken.Addr().String(), MultiNode: true}})
	if !errors.Is(err, datadir.ErrCluster) {
		t.Fatal(err)
	}
	declare(t, connect(t, open(t, dir)), topology.QueueSpec{Name: "q", Durable: true})
}

func TestRefusesOlderDirectory(t *testing.T) {
	dir := t.TempDir()
	must(t, datadir.WriteIdentity(vfs.OS(), dir, datadir.Identity{Format: datadir.FormatVersion - 1, Node: "1", Used: true}))
	if _, _, err := datadir.Open(vfs.OS(), dir, "", false); !errors.Is(err, datadir.ErrFormat) {
		t.Errorf("opening a directory of the previous format: got %v, want %v", err, datadir.ErrFormat)
	}
}
