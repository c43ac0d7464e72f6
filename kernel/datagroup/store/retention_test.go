package store

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// applyAt applies an entry from another node that was proposed at ms. Its section is a
// command, or else one record for partition 1.
func applyAt(g *Replica, ms int64, command []byte) {
	data := entry.Header{Time: ms}.Append(nil)
	if command != nil {
		data = entry.AppendCommandSection(data, command)
	} else {
		var b record.Builder
		b.Append(numbered(1))
		data = appendBatchSection(data, []PartitionID{1}, b.Bytes())
	}
	g.fsm.Apply([]raftgroup.Entry{{Index: g.fsm.Index() + 1, Term: 1, Data: data}})
}

// TestRetentionKeepsNewRecords races the retention check against an append to a
// partition that was idle for longer than its retention. The new record must never be
// deletable.
func TestRetentionKeepsNewRecords(t *testing.T) {
	const wall = 1_700_000_000_000
	for i := range 3000 {
		g := newReplica(Config{Shards: 1, Logger: zerolog.Nop(), Now: func() time.Time { return time.UnixMilli(wall) }})
		g.fsm.SetLog(log.NewVolatile())
		applyAt(g, 1, fsm.CreatePartitionsCommand(topicN(1), []PartitionSpec{{Retention: kernel.Retention{Age: time.Hour}}}, 1))
		applyAt(g, 1, nil)
		s, p := g.shards[0], g.partition(1)
		var wg sync.WaitGroup
		wg.Go(func() { applyAt(g, wall, nil) })
		for ended := false; !ended; {
			ended = p.Log.End() == 2
			if start := s.deletable(p); start > 1 {
				t.Fatalf("round %d: a record just appended may be deleted", i)
			}
		}
		wg.Wait()
	}
}

// TestRetentionAgeAppliesToExistingRecords checks that records age from their append, even if
// age-based retention is enabled later.
func TestRetentionAgeAppliesToExistingRecords(t *testing.T) {
	const wall = 1_700_000_000_000
	g := newReplica(Config{Shards: 1, Logger: zerolog.Nop(), Now: func() time.Time { return time.UnixMilli(wall) }})

	g.fsm.SetLog(log.NewVolatile())
	applyAt(g, wall-1000, fsm.CreatePartitionsCommand(topicN(1), []PartitionSpec{{}}, 1))
	applyAt(g, wall-1000, nil)
	applyAt(g, wall-1, fsm.SetRetentionCommand(topicN(1), kernel.Retention{Age: time.Second}, 2))
	s, p := g.shards[0], g.partition(1)
	s.step()
	s.clock.now = func() time.Time { return time.UnixMilli(wall - 1) }

	if start := s.deletable(p); start != 0 {
		t.Errorf("deletable offset before the retention age = %d, want 0", start)
	}

	s.clock.now = func() time.Time { return time.UnixMilli(wall + 1000/stepsPerLimit) }
	if start := s.deletable(p); start != 1 {
		t.Errorf("deletable offset after the retention age = %d, want 1", start)
	}
}

// TestTrimRetriedAfterFailover checks that a trim lost in a leader change is proposed
// again, even for an idle partition.
func TestTrimRetriedAfterFailover(t *testing.T) {
	g := newStepped(t)
	part := g.topic(t, 1)[0]
	g.command(t, fsm.SetRetentionCommand(topicN(1), kernel.RetainUsed, 1))
	must(t, g.Append(g.Targets(part), numbered(1), nil, 0))
	g.commit(len(g.log.entries)-1, 1)
	g.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address: kernel.QueueAddress("/", "q"),
		Topic:   topicN(1),
		Owner:   true,
	}, 1))

	trims := func() int {
		g.tick()
		g.step()
		g.prop.settleTimeout()
		return len(g.log.entries)
	}

	before := len(g.log.entries)
	if trims() != before+1 {
		t.Fatal("no trim was proposed")
	}

	g.log.entries[before].failed(raftgroup.ErrUnknown)
	g.onUnlead()
	g.onLead(3) // the entry is lost
	g.step()
	if trims() != before+2 {
		t.Error("trim was not proposed again")
	}
}

// installEmpty replaces the state with the checkpoint of an empty group.
func (s *stepped) installEmpty(t *testing.T) {
	t.Helper()
	s.fsm.Clear()
	s.fsm.SetLog(newVolatileLog())
	must(t, s.fsm.Load(&snapshot.State{Tables: newStepped(t).fsm.Snapshot().AppendTo(nil)}))
}

// TestHandlesAfterCheckpointInstall checks that existing consumers and partition handles
// get CodeUnavailable, not CodeDropped, when a checkpoint replaces the state.
func TestHandlesAfterCheckpointInstall(t *testing.T) {
	g := newStepped(t)
	part := g.topic(t, 1)[0]
	g.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address:   kernel.QueueAddress("/", "q"),
		Topic:     topicN(1),
		Owner:     true,
		FromStart: true,
	}, 1))

	p, err := g.Partition(part)
	must(t, err)
	s := newSink()
	_, err = g.shards[0].join(g.shareGroup(1), 0, kernel.ConsumerOptions{}, s)
	must(t, err)
	g.installEmpty(t)
	g.step()
	code(t, s.ended, kernel.CodeUnavailable)
	_, err = p.Read(0, 1, nil)
	code(t, err, kernel.CodeUnavailable)
}

// TestTrimAfterCheckpointInstall checks that a former leader does not trim based on
// replaced partition objects, which no longer have owner groups.
func TestTrimAfterCheckpointInstall(t *testing.T) {
	g := newStepped(t)
	part := g.topic(t, 1)[0]
	g.command(t, fsm.SetRetentionCommand(topicN(1), kernel.Retention{Age: time.Second}, 1))
	g.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address:   kernel.QueueAddress("/", "q"),
		Topic:     topicN(1),
		Owner:     true,
		FromStart: true,
	}, 1))

	must(t, g.Append(g.Targets(part), numbered(1), nil, 0))
	g.commit(len(g.log.entries)-1, 1)
	g.onUnlead()
	g.onLead(2) // schedules a retention check of all partitions
	g.step()
	g.onUnlead()
	g.step()
	g.installEmpty(t)
	before := len(g.log.entries)
	for i := range before { // rebuild the same state
		g.commit(i, 1)
	}
	g.now = g.now.Add(time.Minute)
	g.log.term = 3
	g.onLead(3)
	for range 3 {
		g.tick()
		g.step()
		g.prop.settleTimeout()
	}

	if len(g.log.entries) > before {
		t.Error("trim was proposed for a record that an owner group has not settled")
	}
}

func wide(k uint64) *kernel.Record { return incompressible(k, 1000) }

func publishWide(t *testing.T, g *Replica, set *TargetSet, n int) {
	t.Helper()
	a := newAnswers()

	for k := range uint64(n) {
		must(t, g.Append(set, wide(k), a, k))
		if k%10 == 9 {
			a.wait(t, int(k+1))
			waitForFlushes(t, g) // avoids backpressure on a busy machine
		}
	}
	a.wait(t, n)
}

// eventually runs the periodic work of g, which must be durable, until ok returns true.
func eventually(t *testing.T, g *Replica, what string, ok func() bool) {
	t.Helper()
	for ctx := soon(t); !ok(); {
		g.tick()
		if err := g.Put(ctx, nil); err != nil {
			t.Fatalf("waiting for %s: %v", what, cmp.Or(context.Cause(ctx), err))
		}
	}
}

// TestRetentionBytes checks that the byte limit applies only to settled records and
// survives a restart.
func TestRetentionBytes(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes = 64 << 10
	g := n.open()
	keep := kernel.Retention{Age: kernel.RetainDay.Age, Bytes: 100 << 10}
	parts, id := queue(t, g, 1, 1, keep)
	free, err := g.CreatePartitions(soon(t), topicN(2), []PartitionSpec{{Retention: keep}}, 1)
	must(t, err)
	publishWide(t, g, g.Targets(parts[0], free[0]), 500)
	p, q := g.partition(parts[0]).Log, g.partition(free[0]).Log

	eventually(t, g, "a trim of the topic without groups", func() bool { return q.BytesFrom(q.Start()) <= keep.Bytes*5/4 })
	if p.Start() != 0 {
		t.Fatalf("start offset with unsettled records = %d, want 0", p.Start())
	}

	consume(t, g, id, 300)
	eventually(t, g, "a trim of the queue", func() bool { return p.BytesFrom(p.Start())-p.BytesFrom(300) <= keep.Bytes*5/4 })
	if ready, _, _ := g.Count(id); ready != 200 || p.Start() > 300 {
		t.Fatalf("got %d ready and start offset %d, want 200 and at most 300", ready, p.Start())
	}
	if settled := p.BytesFrom(p.Start()) - p.BytesFrom(300); settled < keep.Bytes*9/10 || settled > keep.Bytes*5/4 {
		t.Errorf("retained %d settled bytes, want 90 to 125 KiB", settled)
	}

	n.close(g)
	g = n.open()
	defer n.close(g)
	if got := g.Topics()[0].Partitions[0].Retention; got != keep {
		t.Errorf("retention changed to %+v after restart", got)
	}
	consume(t, g, id, 200)
}

// TestRetentionBudget checks that the node-wide budget deletes the oldest settled
// records from disk first and never deletes unsettled ones.
func TestRetentionBudget(t *testing.T) {
	for _, real := range []bool{false, true} {
		fs, dir := vfs.FS(vfstest.NewMem()), "data"
		if real {
			fs, dir = vfs.OS(), t.TempDir()
		}
		n := newNode(t, fs, dir)
		n.limits.FlushBytes, n.limits.RetentionBudget = 64<<10, 256<<10
		var later atomic.Int64 // clock offset in seconds; gives the queues distinct ages
		n.now = func() time.Time { return time.Now().Add(time.Duration(later.Load()) * time.Second) }
		g := n.open()
		first, _ := queue(t, g, 1, 1, kernel.RetainDay) // oldest and never consumed
		publishWide(t, g, g.Targets(first...), 100)
		later.Add(1)
		second, old := queue(t, g, 2, 1, kernel.RetainDay)
		publishWide(t, g, g.Targets(second...), 600)
		later.Add(1)
		third, young := queue(t, g, 3, 1, kernel.RetainDay)
		publishWide(t, g, g.Targets(third...), 600)
		consume(t, g, old, 600)
		consume(t, g, young, 600)
		a, b := g.partition(second[0]).Log, g.partition(third[0]).Log
		size := func() (bytes int64) {
			names, err := fs.List(dir + "/p1/segments")
			must(t, err)
			for _, name := range names {
				if n, err := fs.Size(dir + "/p1/segments/" + name); err == nil {
					bytes += n
				}
			}
			return bytes
		}

		// Unflushed records are not in segments, so check the offsets as well as the size.
		eventually(t, g, "disk usage to drop", func() bool {
			later := b.Start()
			g.CommitAcks(soon(t)) // each shard proposes its trims separately
			if later > 0 && a.Start() < 500 {
				t.Fatalf("start offsets = %d and %d, want the older queue trimmed first", a.Start(), later)
			}
			return size() < 640<<10 && a.Start() >= 500 && b.Start() >= 100
		})

		for range 3 { // further ticks must not count deleted bytes again
			g.tick()
			g.CommitAcks(soon(t))
		}

		if b.BytesFrom(b.Start()) < n.limits.RetentionBudget/2 {
			t.Errorf("start offsets = %d and %d, want at least half the budget retained", a.Start(), b.Start())
		}
		if s := g.partition(first[0]).Log.Start(); s != 0 {
			t.Errorf("start offset with unsettled records = %d, want 0", s)
		}
		n.close(g)
	}
}

// TestBudgetEvictsOnlyDefaultHistory: records under any other retention are neither
// deleted nor counted, although they are older and exceed the budget.
func TestBudgetEvictsOnlyDefaultHistory(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes, n.limits.RetentionBudget = 64<<10, 256<<10
	g := n.open()
	kept := map[PartitionID]kernel.Retention{}
	for i, r := range []kernel.Retention{{}, kernel.RetainWeek, {Age: kernel.RetainDay.Age, Bytes: kernel.RetainDay.Bytes}} {
		parts, id := queue(t, g, byte(i+2), 1, r)
		publishWide(t, g, g.Targets(parts...), 300)
		consume(t, g, id, 300)
		kept[parts[0]] = r
	}

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publishWide(t, g, g.Targets(parts...), 600)
	n.close(g)
	g = n.open()
	defer n.close(g)
	consume(t, g, id, 600)
	history := g.partition(parts[0]).Log

	eventually(t, g, "eviction of the default history", func() bool { return history.Start() >= 250 })
	for range 3 {
		g.tick()
		g.CommitAcks(soon(t))
	}

	if got, want := history.BytesFrom(history.Start()), n.limits.RetentionBudget/2; got < want {
		t.Errorf("default history has %d bytes, want at least %d", got, want)
	}

	for id, r := range kept {
		if start := g.partition(id).Log.Start(); start != 0 {
			t.Errorf("partition with retention %+v starts at %d, want 0", r, start)
		}
	}
}

// changing is a stepped group whose topic has one record past its retention age.
type changing struct {
	*stepped
	t       *testing.T
	part    *partition
	applied int // number of entries applied
}

func newChanging(t *testing.T, owner bool) *changing {
	g := &changing{stepped: newStepped(t), t: t}
	id := g.topic(t, 1)[0]
	g.command(t, fsm.SetRetentionCommand(topicN(1), kernel.Retention{Age: time.Second}, 1))
	must(t, g.Append(g.Targets(id), numbered(1), nil, 0))
	g.commit(len(g.log.entries)-1, 1)
	g.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address:   kernel.QueueAddress("/", "q"),
		Topic:     topicN(1),
		Owner:     owner,
		FromStart: !owner,
	}, 1))

	g.part, g.applied = g.partition(id), len(g.log.entries)
	g.now = g.now.Add(time.Minute)
	return g
}

// change proposes a command that changes the given topics, without applying it.
func (g *changing) change(body []byte, topics ...kernel.TopicID) {
	g.t.Helper()
	_, err := g.prop.command(body, topics...)
	must(g.t, err)
}

// sweep runs one tick and proposes any resulting trims.
func (g *changing) sweep() {
	g.tick()
	g.step()
	g.prop.settleTimeout()
}

// all applies all proposed entries and those they trigger.
func (g *changing) all() {
	for range 3 {
		for g.applied < len(g.log.entries) {
			g.commit(g.applied, g.log.term)
			g.applied++
		}
		g.sweep()
	}
}

// changesOfTopics returns the changes that protect a record from retention.
func changesOfTopics() map[string]struct {
	owner bool // the existing group is an owner and has settled the record
	make  func(g *changing)
} {
	spec := ShareGroupSpec{Address: kernel.QueueAddress("/", "new"), Topic: topicN(1), Owner: true, FromStart: true}
	at := spec
	at.FromStart, at.Start = false, kernel.Position{Kind: kernel.AtOffset}
	type way = struct {
		owner bool
		make  func(g *changing)
	}
	return map[string]way{
		"made": {true, func(g *changing) {
			body, err := g.createCommand(spec, 1)
			must(g.t, err)
			g.change(body, changedTopics(&spec)...)
		}},
		"created at an offset": {true, func(g *changing) {
			body, err := g.createCommand(at, 1)
			must(g.t, err)
			g.change(body, changedTopics(&at)...)
		}},
		"becomes owner": {false, func(g *changing) { g.change(fsm.SetOwnerCommand(1, true), topicN(1)) }},
		"moved": {true, func(g *changing) {
			_, _, err := g.shards[0].rewind(g.shareGroup(1), map[int32]int64{0: 0})
			must(g.t, err)
		}},
		"retention extended": {true, func(g *changing) {
			g.change(fsm.SetRetentionCommand(topicN(1), kernel.RetainDay, 2), topicN(1))
		}},
	}
}

// TestTrimAfterChange checks that a record protected by an in-flight change is not
// trimmed, and that it is trimmed once the protection is removed.
func TestTrimAfterChange(t *testing.T) {
	for name, way := range changesOfTopics() {
		t.Run(name, func(t *testing.T) {
			g := newChanging(t, way.owner)
			way.make(g)
			for range 3 {
				g.sweep() // the change is not applied yet
			}
			g.all()

			if start := g.part.Log.Start(); start != 0 {
				t.Fatalf("start offset with a protected record = %d, want 0", start)
			}

			g.change(fsm.DropTopicCommand(topicN(2), 1)) // unrelated command
			g.change(fsm.SetRetentionCommand(topicN(1), kernel.Retention{Age: time.Second}, 3), topicN(1))
			for _, info := range g.ShareGroups() {
				g.change(fsm.DropShareGroupCommand(info.ID, 1))
			}
			g.all()

			if start := g.part.Log.Start(); start != 1 {
				t.Fatalf("start offset after removing the protection = %d, want 1", start)
			}
		})
	}
}

// TestChangeAfterTrim checks that a change logged after a trim sees the new start
// offset.
func TestChangeAfterTrim(t *testing.T) {
	for name, way := range changesOfTopics() {
		t.Run(name, func(t *testing.T) {
			g := newChanging(t, way.owner)
			g.sweep()
			way.make(g)
			g.all()
			if start := g.part.Log.Start(); start != 1 {
				t.Fatalf("the partition starts at %d, want 1", start)
			}

			for _, info := range g.ShareGroups() {
				if w := g.shareGroup(info.ID).windows[0]; w.AckFloor() != 1 || w.Unsettled(1) != 0 {
					t.Errorf("group %d: ack floor = %d, want 1 and nothing unsettled", info.ID, w.AckFloor())
				}
			}
		})
	}
}

// TestChangesInOneStep gives a shard a tick, a change and the change's completion in one
// step. The protected record must not be trimmed.
func TestChangesInOneStep(t *testing.T) {
	g := newChanging(t, true)
	changesOfTopics()["made"].make(g)
	g.tick()
	g.fsm.Apply([]raftgroup.Entry{{Index: g.index + 1, Term: 1, Data: g.log.entries[g.applied].data}})
	g.index++
	g.applied++
	for g.out.step() {
	}
	g.all()

	if start := g.part.Log.Start(); start != 0 {
		t.Errorf("start offset with a protected record = %d, want 0", start)
	}
}

// TestMarkIfEmptyDuringRewind checks that a queue with a rewind in flight is not marked
// as empty.
func TestMarkIfEmptyDuringRewind(t *testing.T) {
	g := newChanging(t, true)
	s, sg := g.shards[0], g.shareGroup(1)
	_, _, err := s.rewind(sg, map[int32]int64{0: 0})
	must(t, err)
	_, err = s.proposeMark(sg, &markAttempt{mark: 2})
	if err != errChanging {
		t.Fatalf("proposeMark during rewind = %v, want %v", err, errChanging)
	}

	g.all()
	if _, err = s.proposeMark(sg, &markAttempt{mark: 2}); err != fsm.ErrNotEmpty {
		t.Errorf("proposeMark after rewind = %v, want %v", err, fsm.ErrNotEmpty)
	}
}

// TestUnappliedTrimIsRecomputed checks that a failed trim is recomputed after a delay
// instead of resent, since the topic may have changed.
func TestUnappliedTrimIsRecomputed(t *testing.T) {
	g := newChanging(t, true)
	g.sweep()
	g.applied++
	if len(g.log.entries) != g.applied {
		t.Fatal("no trim was proposed")
	}

	g.log.entries[g.applied-1].failed(raftgroup.ErrNotApplied)
	g.step()
	g.prop.settleTimeout()
	if len(g.log.entries) != g.applied {
		t.Fatal("failed trim was resent immediately")
	}

	for range trimRetryTicks {
		g.sweep()
	}
	g.all()
	if start := g.part.Log.Start(); start != 1 {
		t.Errorf("the partition starts at %d, want 1", start)
	}
}

// TestPendingChangesAreCleared checks that every outcome of a change removes it from the
// pending set.
func TestPendingChangesAreCleared(t *testing.T) {
	for name, end := range map[string]func(g *changing){
		"applied": func(g *changing) { g.all() },
		"refused": func(g *changing) { g.log.entries[g.applied].failed(raftgroup.ErrNotApplied); g.applied++ },
		"timed out": func(g *changing) {
			g.log.entries[g.applied].failed(raftgroup.ErrUnknown)
			g.now = g.now.Add(unknownTimeout)
			g.tick()
			g.applied++
		},
		"never sent":   func(g *changing) { g.onUnlead(); g.onLead(2); g.all() },
		"earlier term": func(g *changing) { g.log.entries[g.applied].failed(raftgroup.ErrUnknown); g.onUnlead(); g.onLead(2) },
	} {
		for change, way := range changesOfTopics() {
			t.Run(name+", "+change, func(t *testing.T) {
				g := newChanging(t, way.owner)
				way.make(g)
				way.make(g) // goes into the next entry
				end(g)
				g.step()
				g.prop.settleTimeout()
				g.all()

				if len(g.prop.changes) > 0 {
					t.Errorf("pending changes = %v, want none", g.prop.changes)
				}
			})
		}
	}
}
