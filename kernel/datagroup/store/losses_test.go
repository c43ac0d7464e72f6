package store

import (
	"errors"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// unjoined gives the records of newRecord a negative timestamp, which keeps a flush from joining their batches.
func unjoined(newRecord func(uint64) *kernel.Record) func(uint64) *kernel.Record {
	return func(n uint64) *kernel.Record {
		r := newRecord(n)
		r.Timestamp = -1
		return r
	}
}

func TestAcceptedLossSkipsOnlyUnreadableRecordsOnAllReplicas(t *testing.T) {
	for name, damage := range map[string]func(t *testing.T, store *objectstoretest.Memory, key string, run segment.Run){
		"absent": func(t *testing.T, store *objectstoretest.Memory, key string, _ segment.Run) {
			must(t, store.Delete(soon(t), key))
		},
		"batch": func(_ *testing.T, store *objectstoretest.Memory, key string, _ segment.Run) {
			store.Corrupt(key, segment.HeaderSize+30)
		},
		"block": func(_ *testing.T, store *objectstoretest.Memory, key string, _ segment.Run) {
			store.Corrupt(key, segment.HeaderSize+30)
		},
		"index": func(_ *testing.T, store *objectstoretest.Memory, key string, run segment.Run) {
			store.Corrupt(key, run.IndexPos)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, store, _ := tieredCluster(t)
			lead := c.leader()
			g := c.nodes[lead]
			const perSegment = segment.PageEntries + 2
			parts, id := queue(t, g, 1, 1, kernel.Retention{})
			for n := range uint64(3 * perSegment) { // a batch each
				if name == "batch" {
					publishRecords(t, g, g.Targets(parts...), n, n+1, unjoined(wide))
				} else {
					publishRecords(t, g, g.Targets(parts...), n, n+1, unjoined(numbered))
				}
				if (n+1)%perSegment == 0 {
					flushNow(t, g)
				}
			}

			for _, replica := range c.nodes {
				wait.For(t, "three evicted segments", func() bool {
					s := replica.TierStatus()
					return s.RemoteSegments == 3 && s.LocalBytes == 0
				})
			}

			runs, err := g.fsm.Log().LiveRuns(g.fsm.Log().Segments()[1].ID)
			must(t, err)
			key := store.Keys(objectPrefix)[1]
			damage(t, store, key, runs[0])
			lost := map[string]int64{
				"absent": perSegment,
				"batch":  1,
				"block":  segment.PageEntries,
				"index":  segment.PageEntries,
			}[name]

			to := newSink()
			join(t, g, id, kernel.ConsumerOptions{}, to).Credit(3 * perSegment)
			want := []LostRecords{{Object: key, First: perSegment, Last: perSegment + lost - 1, Count: lost}}
			wait.Above(t, "the report of the loss", 0, func() int { return len(g.Losses().List()) })

			want[0].Cause = g.Losses().List()[0].Cause
			if got := g.Losses().List(); !slices.Equal(got, want) || !g.Losses().Blocks(id) {
				t.Fatalf("the losses are %+v, blocking the queue: %v; want %+v and true", got, g.Losses().Blocks(id), want)
			}

			accepted, err := g.Losses().Accept(soon(t))
			if err != nil || !slices.Equal(accepted, want) {
				t.Fatalf("Accept = %+v, %v; want %+v", accepted, err, want)
			}

			for i, d := range to.wait(t, int(3*perSegment-lost)) {
				n := uint64(i)
				if i >= perSegment {
					n += uint64(lost)
				}
				if want := (got{n, 0, int64(n), 1, 0, false}); d != want {
					t.Fatalf("delivery %d is %+v, want %+v", i, d, want)
				}
			}

			if n := g.cfg.Discards.Count(kernel.DiscardLost); n != uint64(lost) ||
				len(g.Losses().List()) > 0 || g.Losses().Blocks(id) {
				t.Errorf("%d records count as lost and %+v are listed, want %d and none", n, g.Losses().List(), lost)
			}

			flushNow(t, g)
			flushNow(t, g)
			wait.For(t, "the deletion of the object", func() bool { return !slices.Contains(store.Keys(objectPrefix), key) })
			c.sameState(lead, (lead+1)%3)
			c.sameState(lead, (lead+2)%3)
		})
	}
}

func TestLossIsNotAcceptedDuringAnOutage(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	x.evictedQueue()
	must(t, x.store.Delete(soon(t), x.store.Keys(objectPrefix)[1]))
	x.restart()
	wait.Above(t, "the report of the loss", 0, func() int { return len(x.g.Losses().List()) })

	x.store.SetUnavailable(true)
	if _, err := x.g.Losses().Accept(soon(t)); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("Accept gives %v, want CodePrecondition, which the caller does not retry", err)
	}
	checkNothingDiscarded(t, x.g)
}

func TestSparseRemoteSegmentIsRewrittenOnceOnAllReplicas(t *testing.T) {
	c, store, _ := tieredCluster(t)
	lead := c.leader()
	g := c.nodes[lead]
	small, id := queue(t, g, 1, 1, kernel.Retention{})
	bulk, _ := queue(t, g, 2, 1, kernel.Retention{})
	publish(t, g, g.Targets(small...), 0, 3)
	publish(t, g, g.Targets(bulk...), 0, 2000)
	flushNow(t, g)

	awaitEvicted(t, g)
	key := store.Keys(objectPrefix)[0]
	must(t, g.DropTopic(soon(t), topicN(2), 2))
	wait.Above(t, "the rewrite", 0, func() uint64 { return g.metrics.Merges.Load() })

	flushNow(t, g)
	g.compactor.releaseInputs(g.clock.mono() + int64(inputHold))
	wait.For(t, "a small object in place of the sparse one", func() bool {
		keys := store.Keys(objectPrefix)
		return len(keys) == 1 && keys[0] != key
	})
	awaitEvicted(t, g)

	consumeAll(t, g, id, 3)
	if n := g.metrics.Merges.Load(); n != 1 {
		t.Errorf("%d merges, want 1", n)
	}
	c.sameState(lead, (lead+1)%3)
}

func TestBudgetCountsLinkedFiles(t *testing.T) {
	segments := []log.SegmentStat{
		{SegmentMeta: log.SegmentMeta{ID: 1}, LiveBytes: 400, LiveStored: 40},
		{SegmentMeta: log.SegmentMeta{ID: 2}, LiveBytes: 400, LiveStored: 40},
	}

	s := new(shard)
	s.evictable.Store(&budgetUsage{segments: map[uint64]int64{1: 40, 2: 40}})
	b := budget{bytes: 100}
	b.update(segments, nil, []*shard{s})
	if cut := b.cut.Load(); cut != nil {
		t.Errorf("80 of 100 bytes cut %v, want nothing", *cut)
	}

	b.update(segments, map[uint64]int64{2: 50}, []*shard{s})
	if cut := b.cut.Load(); cut == nil || len(*cut) != 1 || !(*cut)[1] {
		t.Errorf("50 more bytes in linked files cut %v, want the oldest segment", cut)
	}
}

func TestMarkedSegmentWithACorruptRunTableIsRewritten(t *testing.T) {
	for name, segments := range map[string]uint64{"with an index file": 36, "without": 2} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, vfstest.NewMem(), "data")
			n.limits.FlushBytes = 1 << 12 // so that nothing is merged
			g := n.open()
			defer n.close(g)
			parts, id := queue(t, g, 1, 1, kernel.Retention{})
			writeSegments(t, g, parts, segments)
			must(t, g.fsm.Log().IndexRuns())

			st := g.fsm.Log().Segments()[0]
			file, err := n.fs.OpenFile("data/p1/segments/" + log.SegmentName(st.ID))
			must(t, err)
			_, err = file.WriteAt([]byte("damage"), st.Size-segment.FooterSize-20)
			must(t, errors.Join(err, file.Close()))

			g.losses.mu.Lock()
			g.losses.preapproved = []uint64{st.ID}
			g.losses.mu.Unlock()
			wait.Equal(t, "the number of marked segments", 0, func() int {
				g.losses.step(soon(t))
				g.losses.mu.Lock()
				defer g.losses.mu.Unlock()
				return len(g.losses.preapproved)
			})
			if now, _ := g.fsm.Log().Segment(st.ID); now.Runs > 0 {
				t.Errorf("the segment = %+v, want it replaced by an intact one", now)
			}
			consumeAll(t, g, id, int(segments*segmentRecords))
		})
	}
}
