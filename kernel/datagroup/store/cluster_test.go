package store

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestLeaderChange checks that a new leader has all confirmed records and redelivers
// only the unacked ones, with the redelivered flag.
func TestLeaderChange(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{FlushBytes: 8 << 10})
	defer c.close()

	old := c.leader(0, 1, 2)
	g := c.nodes[old]
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 500)
	s := newSink()
	consumer := join(t, g, id, kernel.ConsumerOptions{}, s)
	consumer.Credit(100)
	s.wait(t, 100)
	consumer.Settle(kernel.Accept, 0, 0, 49)
	g.finish()
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("v")}}))

	c.net.Isolate(c.peers[old].ID)
	a := newAnswers()
	set := g.Targets(parts...)
	must(t, g.Append(set, numbered(9999), a, 1)) // never replicated
	others := []int{(old + 1) % 3, (old + 2) % 3}
	lead := c.nodes[c.leader(others...)]
	code(t, s.waitEnded(t), kernel.CodeUnavailable)

	if v, err := lead.Get([]byte("k")); err != nil || string(v) != "v" {
		t.Fatalf("Get on the new leader = %q, %v, want v", v, err)
	}

	s2 := newSink()
	m2 := join(t, lead, id, kernel.ConsumerOptions{}, s2)
	m2.Credit(1000)
	for i, d := range s2.wait(t, 450) {
		if d.packetID != uint64(50+i) || i < 50 && !d.redelivered {
			t.Fatalf("delivery %d after failover = %+v, want records from 50 in order, the first 50 redelivered", i, d)
		}
	}

	publish(t, lead, lead.Targets(parts...), 500, 510)
	c.net.Rejoin(c.peers[old].ID)
	if res := a.wait(t, 1)[1]; kernel.CodeOf(res.Err) != kernel.CodeUnavailable {
		t.Fatalf("uncommitted publish on the old leader = %+v, want CodeUnavailable", res)
	}

	p, err := g.Partition(parts[0])
	must(t, err)
	ready := make(chan struct{}, 1)
	cancel := p.Watch(509, ready) // the old leader catches up as a follower
	defer cancel()
	<-ready
	m2.Leave()
}

// TestRestore checks that an FSM restored from another node's checkpoint has that node's
// state and reports missing segments as unavailable.
func TestRestore(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes = 64 << 10
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("v")}, {Key: []byte("gone"), Value: []byte("v")}}))
	g.snapshots.ProposeFlush()

	awaitCheckpoint(t, g)
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("gone")}, {Key: []byte("l"), Value: []byte("w")}}))
	g.snapshots.ProposeFlush()
	var records uint64
	for g.Metrics().Checkpoints.Load() < 3 {
		publish(t, g, g.Targets(parts...), records, records+100)
		records += 100
		waitForFlushes(t, g)
	}

	want := g.ShareGroups()
	n.close(g)
	store, err := checkpoint.Open(n.fs, "data/p1/checkpoints")
	must(t, err)

	other := newNode(t, vfstest.NewMem(), "data")
	f := other.open()
	defer other.close(f)
	oldParts, oldID := queue(t, f, 9, 1, kernel.RetainDay)
	s := newSink()
	c := join(t, f, oldID, kernel.ConsumerOptions{}, s)
	old, err := f.Partition(oldParts[0])
	must(t, err)
	must(t, f.Put(soon(t), []kernel.KV{{Key: []byte("other"), Value: []byte("x")}}))
	from := kvstate.New(nil, 1, n.fs, "data/p1")
	store.Attach(func(m checkpoint.Meta, payload io.Reader) ([]string, error) {
		names, _, err := snapshot.Attached(from, m, payload)
		return names, err
	})

	meta, r, err := store.Export(store.List()[0].ID()) // the form sent to a follower
	must(t, err)
	must(t, f.fsm.Restore(meta, r))
	must(t, r.Close())
	sameKeys(t, f, map[string]string{"k": "v", "l": "w"})

	code(t, s.waitEnded(t), kernel.CodeUnavailable) // not CodeDropped: the queue was not deleted
	c.Leave()
	_, err = old.Read(0, 1, nil)
	code(t, err, kernel.CodeUnavailable)
	if got := f.ShareGroups(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("groups %+v, want %+v", got, want)
	}

	p, err := f.Partition(parts[0])
	must(t, err)
	if _, end := p.Bounds(); end == 0 {
		t.Fatal("restored partition is empty, want records")
	}

	_, err = p.Read(0, 1, nil)
	code(t, err, kernel.CodeUnavailable) // the segment has not been fetched yet
	if stats := f.Stats(id); stats.Ready == 0 {
		t.Fatal("restored group has no ready records, want some")
	}
	if err := f.fsm.Restore(meta, &bad{}); err == nil {
		t.Fatal("Restore from a failing reader succeeded, want an error")
	}
}

type bad struct{}

func (*bad) Read([]byte) (int, error) { return 0, errors.New("bad") }
