package store

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/storage/log"
)

// lag stops a follower and publishes until the leader has truncated its log, so that the
// follower needs a checkpoint. It returns the node indexes.
func (c *cluster) lag(parts []PartitionID, records uint64) (lead, away, other int) {
	c.t.Helper()
	lead = c.leader()
	away, other = (lead+1)%3, (lead+2)%3
	c.stop(away)
	g := c.nodes[lead]
	for made := g.Metrics().Checkpoints.Load(); g.Metrics().Checkpoints.Load() < made+4; records += 50 {
		publish(c.t, g, g.Targets(parts...), records, records+50)
		waitForFlushes(c.t, g)
	}
	return lead, away, other
}

func TestReplicaThatIsDownDoesNotStopCompaction(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{FlushBytes: 16 << 10})
	defer c.close()
	parts, _ := queue(t, c.nodes[c.leader()], 1, 1, kernel.RetainDay)
	lead, _, _ := c.lag(parts, 0)

	g := c.nodes[lead]
	_, opened, err := g.snapshots.Store.Export(g.snapshots.Store.List()[0].ID()) // as Raft does before each attempt
	must(t, err)
	must(t, opened.Close())

	wait.For(t, "compaction to be allowed", func() bool { return !g.sent.Any() })
}

// TestLaggingReplica checks that a lagging follower installs a checkpoint, reports
// missing records as unavailable, resumes interrupted segment fetches and converges.
func TestLaggingReplica(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{FlushBytes: 16 << 10})
	defer c.close()

	g := c.nodes[c.leader()]
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("v")}}))
	publish(t, g, g.Targets(parts...), 0, 100)
	s := newSink()
	consumer := join(t, g, id, kernel.ConsumerOptions{}, s)
	consumer.Credit(60)
	s.wait(t, 60)
	consumer.Settle(kernel.Accept, 0, 0, 39)
	consumer.Leave()

	c.source.set(func() { c.source.block = true })
	lead, away, other := c.lag(parts, 100)
	c.start(away)
	late := c.nodes[away]
	c.waitApplied(lead, other)
	wait.For(t, "a checkpoint", func() bool { return len(late.snapshots.Store.List()) > 0 && !late.FullyReplicated() })

	p, err := late.Partition(parts[0])
	must(t, err)
	_, err = p.Read(0, 1, nil)
	code(t, err, kernel.CodeUnavailable)
	missing := late.fsm.Log().Missing()
	if _, _, err := late.OpenSegment("peer", missing[0].ID); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("OpenSegment of a missing segment = %v, want ErrNotExist", err)
	}
	if !c.nodes[lead].sent.Any() && !c.nodes[other].sent.Any() {
		t.Fatal("no peer retains the segments of the sent checkpoint")
	}
	if !late.fetcher.Urgent.Load() {
		t.Fatal("read of a missing segment did not prioritize the fetch")
	}

	c.source.set(func() { c.source.block, c.source.cut = false, 500 })
	c.sameState(lead, away, other)
	resumed := 0
	c.source.set(func() {
		for _, from := range c.source.from {
			if from > 0 {
				resumed++
			}
		}
	})

	if n := late.Metrics().Repair.Pulled.Load(); resumed == 0 || n < uint64(len(missing)) {
		t.Fatalf("fetched %d of %d segments with %d resumed transfers, want all and at least 1", n, len(missing), resumed)
	}
	if v, err := late.Get([]byte("k")); err != nil || string(v) != "v" {
		t.Fatalf("Get(k) = %q, %v, want v", v, err)
	}

	p, err = late.Partition(parts[0]) // a newer checkpoint may have invalidated the handle
	must(t, err)
	_, err = p.Read(0, 1, nil)
	must(t, err)
}

// TestIncompleteReplicaTransfersLeadership elects a replica that lacks segments. It must
// transfer leadership or, if no peer is fully replicated, lead and delay the affected
// deliveries.
func TestIncompleteReplicaTransfersLeadership(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{FlushBytes: 16 << 10})
	defer c.close()

	g := c.nodes[c.leader()]
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	c.source.set(func() { c.source.block = true })
	lead, away, other := c.lag(parts, 0)
	c.start(away)
	late := c.nodes[away]

	wait.For(t, "a checkpoint", func() bool { return !late.FullyReplicated() })
	c.waitApplied(lead, away)
	c.elect(away)
	next := c.leader(lead, other)
	if late.Ready() == nil {
		t.Fatal("replica with missing segments is ready as leader")
	}

	// No peer reports being fully replicated, so the replica must lead.
	c.source.set(func() { c.source.none = true })
	c.waitApplied(next, away)
	c.pass(away)
	s := newSink()
	consumer := join(t, late, id, kernel.ConsumerOptions{}, s)
	consumer.Credit(1000)

	wait.For(t, "the fetch to be prioritized", late.fetcher.Urgent.Load)
	_, _, _ = late.Count(id)
	if len(s.list) > 0 || late.cfg.Discards.Count(kernel.DiscardCorrupt) > 0 {
		t.Fatalf("with segments missing: %d delivered, %d lost, want 0 and 0",
			len(s.list), late.cfg.Discards.Count(kernel.DiscardCorrupt))
	}

	c.source.set(func() { c.source.block = false })
	for i, d := range s.wait(t, 150) {
		if d.packetID != uint64(i) {
			t.Fatalf("delivery %d is record %d, want publish order", i, d.packetID)
		}
	}
	consumer.Leave()
}

// corrupt overwrites part of a segment of replica i.
func (c *cluster) corrupt(i int, id uint64) {
	c.t.Helper()
	f, err := c.disks[i].OpenFile("data/" + c.peers[i].ID + "/segments/" + log.SegmentName(id))
	must(c.t, err)
	_, err = f.WriteAt(bytes.Repeat([]byte{0xff}, 64), 300) // longer than any region without a checksum
	must(c.t, errors.Join(err, f.Close()))
}

// unread returns the first unreadable offset and its error.
func unread(p *Partition) (at int64, err error) {
	for _, end := p.Bounds(); at < end; at++ {
		if _, err := p.Read(at, 1, nil); err != nil {
			return at, err
		}
	}
	return at, nil
}

// TestCorruptSegmentIsRefetched checks that corruption found by a consumer, a reader or
// the scrubber is repaired from a peer without loss.
func TestCorruptSegmentIsRefetched(t *testing.T) {
	c := newCluster(t, Limits{FlushBytes: 16 << 10})
	defer c.close()

	lead := c.leader()
	g := c.nodes[lead]
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	records := uint64(0)
	for g.Metrics().Checkpoints.Load() < 4 {
		publish(t, g, g.Targets(parts...), records, records+50)
		records += 50
		waitForFlushes(t, g)
	}

	c.waitApplied(lead, (lead+1)%3, (lead+2)%3)
	var had [3]uint64 // segments already fetched because of lag
	for i, n := range c.nodes {
		wait.For(t, "segments", func() bool { return len(n.fsm.Log().Segments()) >= 3 && n.FullyReplicated() })
		had[i] = n.Metrics().Repair.Pulled.Load()
	}

	segments := g.fsm.Log().Segments()
	c.corrupt(lead, segments[0].ID)
	s := newSink()
	consumer := join(t, g, id, kernel.ConsumerOptions{}, s)
	consumer.Credit(100)
	for i, d := range s.wait(t, 100) {
		if d.packetID != uint64(i) {
			t.Fatalf("delivery %d is record %d, want publish order", i, d.packetID)
		}
	}

	if g.cfg.Discards.Count(kernel.DiscardCorrupt) > 0 || g.Metrics().Repair.Pulled.Load() != had[lead]+1 {
		t.Fatalf("got %d records lost and %d segments fetched in total, want no loss and one new fetch",
			g.cfg.Discards.Count(kernel.DiscardCorrupt), g.Metrics().Repair.Pulled.Load())
	}

	follower := (lead + 1) % 3
	f := c.nodes[follower]
	c.corrupt(follower, segments[1].ID)
	scrub := newScrubber(f, f.drivers.sleep)
	scrub.rate = 1 << 30
	must(t, scrub.pass())
	wait.For(t, "the segment", func() bool { return f.Metrics().Repair.Pulled.Load() == had[follower]+1 })

	c.corrupt(follower, segments[2].ID)
	p, err := f.Partition(parts[0])
	must(t, err)
	at, err := unread(p)
	code(t, err, kernel.CodeUnavailable)
	wait.For(t, "the segment", func() bool { return f.Metrics().Repair.Pulled.Load() == had[follower]+2 })
	_, err = p.Read(at, 1, nil)
	must(t, err)

	// A segment that is corrupt on all replicas is reported as lost.
	third := c.nodes[(lead+2)%3]
	for i := range c.nodes {
		c.corrupt(i, segments[0].ID)
	}
	q, err := third.Partition(parts[0])
	must(t, err)
	at, err = unread(q)
	code(t, err, kernel.CodeUnavailable)

	wait.For(t, "the segment to count as lost", func() bool {
		return slices.ContainsFunc(third.fetcher.Damage(), func(d repair.Damage) bool { return d.Lost && d.Corrupt() })
	})

	_, err = q.Read(at, 1, nil)
	code(t, err, kernel.CodeUnavailable)
	consumer.Leave()
}

func TestOneChecksumRepairsEveryDamagedSegment(t *testing.T) {
	c := newCluster(t, Limits{FlushBytes: 16 << 10})
	defer c.close()

	lead := c.leader()
	leader := c.nodes[lead]
	parts, _ := queue(t, leader, 1, 1, kernel.RetainDay)
	for records := uint64(0); leader.Metrics().Checkpoints.Load() < 4; records += 50 {
		publish(t, leader, leader.Targets(parts...), records, records+50)
		waitForFlushes(t, leader)
	}

	c.waitApplied(lead, (lead+1)%3, (lead+2)%3)
	for _, n := range c.nodes {
		wait.For(t, "segments", func() bool { return len(n.fsm.Log().Segments()) >= 3 && n.FullyReplicated() })
	}
	want, err := leader.Checksum(soon(t), parts[0])
	must(t, err)

	damaged := (lead + 1) % 3
	follower := c.nodes[damaged]
	fetchedBefore := follower.Metrics().Repair.Pulled.Load()
	for _, s := range follower.fsm.Log().Segments() {
		c.corrupt(damaged, s.ID)
	}

	got, err := follower.Checksum(soon(t), parts[0])
	if err != nil || got.Records != want.Records {
		t.Fatalf("checksum of the damaged replica: got %x and error %v, want %x", got.Records, err, want.Records)
	}
	wait.For(t, "the fetches to be counted", func() bool {
		return follower.Metrics().Repair.Pulled.Load() >= fetchedBefore+3
	})
}

// TestMissingSegmentsDeletedOnPeers checks that a replica installs a newer checkpoint
// when all peers have deleted the segments it lacks.
func TestMissingSegmentsDeletedOnPeers(t *testing.T) {
	slow.Skip(t)
	for range 5 {
		if goneSegments(t) {
			return
		}
		t.Log("replica caught up without a new checkpoint; retrying")
	}
	t.Fatal("setup: no attempt made the replica install a new checkpoint")
}

// goneSegments reports whether the replica needed a new checkpoint. On a busy machine it
// may apply the segments' deletion before it requests them.
func goneSegments(t *testing.T) bool {
	c := newCluster(t, Limits{FlushBytes: 16 << 10})
	defer c.close()

	g := c.nodes[c.leader()]
	parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
	c.source.set(func() { c.source.block = true })
	lead, away, other := c.lag(parts, 0)
	c.start(away)
	late := c.nodes[away]

	wait.For(t, "a checkpoint", func() bool { return !late.FullyReplicated() })
	missing := late.fsm.Log().Missing()

	g = c.nodes[lead]
	s := newSink()
	consumer := join(t, g, id, kernel.ConsumerOptions{AutoSettle: true}, s)
	consumer.Credit(1 << 20)
	p, err := g.Partition(parts[0])
	must(t, err)
	records := uint64(1 << 32)
	gone := func() bool {
		publish(t, g, g.Targets(parts...), records, records+50)
		records += 50
		for _, i := range []int{lead, other} {
			c.nodes[i].sent.Update(1<<62, c.nodes[i].peerProgress)
			for _, lost := range missing {
				if f, _, err := c.nodes[i].OpenSegment("peer", lost.ID); err == nil {
					must(t, f.Close())
					return false
				}
			}
		}
		return true
	}

	wait.For(t, "peers to delete the segments", gone)
	if start, _ := p.Bounds(); start == 0 || late.FullyReplicated() {
		t.Fatal("setup: want a trimmed partition and a replica with missing segments")
	}

	c.source.set(func() { c.source.block = false })
	c.sameState(lead, away, other)
	if late.Metrics().Repair.Rebased.Load() == 0 {
		return false
	}
	c.pass(away)
	publish(t, late, late.Targets(parts...), 1<<40, 1<<40+20)

	c.sameState(away, lead, other)
	return true
}

// A checkpoint that lacks the same segment would not help, and a merge must not wait for that segment.
func TestSegmentLostOnAllReplicasCausesNoInstallAndBlocksNoFlush(t *testing.T) {
	c := newCluster(t, Limits{})
	defer c.close()

	g := c.nodes[c.leader()]
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	writeSegments(t, g, parts, 1)
	lost := g.fsm.Log().Segments()[0].ID
	for _, n := range c.nodes {
		wait.For(t, "the checkpoint and its segment", func() bool {
			return len(n.snapshots.Store.List()) > 0 && n.FullyReplicated()
		})
	}

	c.close()
	for i := range c.nodes {
		must(t, c.disks[i].Remove("data/"+c.peers[i].ID+"/segments/"+log.SegmentName(lost)))
		c.start(i)
	}

	g = c.nodes[c.leader()]
	merged, err := g.prop.command(fsm.MergeCommand([]uint64{lost}))
	must(t, err)
	_, err = result(soon(t), merged)
	must(t, err)
	flushNow(t, g)

	for i, n := range c.nodes {
		wait.For(t, "the segment to count as lost", func() bool { return !n.fetcher.Recoverable() })
		if got := n.Metrics().Repair.Rebased.Load(); got != 0 {
			t.Errorf("node %d installed %d checkpoints of peers, want 0", i, got)
		}
	}
}

func TestCheckpointIsSentOnlyIfItReplacesTheSegment(t *testing.T) {
	c := newCluster(t, Limits{})
	defer c.close()

	lead := c.leader()
	g, follower := c.nodes[lead], c.nodes[(lead+1)%3]
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	writeSegments(t, g, parts, 1)
	wait.For(t, "the follower's checkpoint", func() bool {
		return len(follower.snapshots.Store.List()) > 0 && len(follower.fsm.Log().Segments()) > 0
	})
	listed := g.fsm.Log().Segments()[0].ID

	check := func(what string, segment uint64, want string) {
		t.Helper()
		got := "retry"
		f, _, err := follower.OpenSegment("peer", repair.Request{Kind: repair.CheckpointWithout, Index: segment}.ID())
		if err == nil {
			got = "sent"
			must(t, f.Close())
		} else if errors.Is(err, fs.ErrNotExist) {
			got = "none"
		}

		if got != want {
			t.Errorf("checkpoint for %s = %s (%v), want %s", what, got, err, want)
		}
	}

	check("a segment that is gone", listed-1, "sent")
	check("a segment that it lists", listed, "none")
	check("a later segment", listed+1000, "retry")

	must(t, g.Raft().DemoteServer(soon(t), follower.cfg.Raft.NodeID))
	wait.For(t, "the follower to become a learner", follower.isLearner)
	check("a segment that is gone, from a learner", listed-1, "retry")
}
