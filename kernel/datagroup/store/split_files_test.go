package store

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// newObjectPrefix is objectPrefix for the group that is split off.
const newObjectPrefix = "c/segments/2/"

// splitOff moves topics of a single replica to data group 2, and returns the replica of that group.
func splitOff(t *testing.T, n *node, g *Replica, topics ...byte) *Replica {
	t.Helper()
	s := new(Split)

	s.Group = 2
	s.Members = g.Raft().Voters()
	for _, topic := range topics {
		s.Topics = append(s.Topics, SplitTopic{ID: topicN(topic)})
	}
	cfg := g.cfg
	cfg.ID, cfg.Dir, cfg.WAL, cfg.Boot = 2, path.Join(n.dir, "p2"), n.wal.Group(2), 0
	cfg.Discards = nil
	g.snapshots.Create = func(_ uint32, write func(string, *wal.Group) error) error { return write(cfg.Dir, cfg.WAL) }
	term := g.leading.Load()
	must(t, g.PrepareSplit(soon(t), term, s))
	must(t, g.Resign(term))
	must(t, g.LogSplit(soon(t), term, s))
	must(t, g.awaitFlush(soon(t)))
	must(t, g.Raft().Campaign(term))
	ready(t, g)
	half, err := Open(cfg)
	must(t, err)
	t.Cleanup(half.Close)
	ready(t, half)
	return half
}

// writeMixed creates the queues 1 to n, and three segments that hold records of each.
func writeMixed(t *testing.T, g *Replica, n byte) (groups []ShareGroupID) {
	t.Helper()
	var sets []*TargetSet
	for topic := range n {
		parts, id := queue(t, g, topic+1, 1, kernel.Retention{Delete: true})
		sets, groups = append(sets, g.Targets(parts...)), append(groups, id)
	}

	for i := range uint64(3) {
		for _, set := range sets {
			publish(t, g, set, i*segmentRecords, (i+1)*segmentRecords)
		}
		flushNow(t, g)
	}
	return groups
}

// awaitNoObjects drops a topic, and waits until its data group has deleted its objects.
func (x *tiered) awaitNoObjects(g *Replica, topic byte, prefix string) {
	x.t.Helper()
	must(x.t, g.DropTopic(soon(x.t), topicN(topic), 2))
	flushNow(x.t, g)
	flushNow(x.t, g)
	wait.For(x.t, "the deletion of the objects in "+prefix, func() bool { return len(x.store.Keys(prefix)) == 0 && g.Vacant() })
}

func TestHalvesOfASplitDeleteOnlyTheirOwnObjects(t *testing.T) {
	for _, first := range []string{"source", "new group"} {
		t.Run(first, func(t *testing.T) {
			x := newTiered(t, 0)
			groups := writeMixed(t, x.g, 2)
			awaitEvicted(t, x.g)

			halves := []*Replica{x.g, splitOff(t, x.node, x.g, 2)}
			prefixes := []string{objectPrefix, newObjectPrefix}
			gone, kept := 0, 1
			if first != "source" {
				gone, kept = 1, 0
			}

			x.awaitNoObjects(halves[gone], byte(gone+1), prefixes[gone])
			if halves[kept].Vacant() {
				t.Error("the other half is vacant, want it to have its queue and objects")
			}

			consumeAll(t, halves[kept], groups[kept], 3*segmentRecords)
			checkNothingDiscarded(t, halves[kept])
			x.awaitNoObjects(halves[kept], byte(kept+1), prefixes[kept])
		})
	}
}

func TestSplitCopiesOnlyTheObjectsThatLeave(t *testing.T) {
	x := newTiered(t, 0)
	x.evictedQueue()
	parts, id := queue(t, x.g, 2, 1, kernel.Retention{Delete: true})
	writeSegments(t, x.g, parts, 1)
	awaitEvicted(t, x.g)

	half := splitOff(t, x.node, x.g, 2)
	if keys := x.store.Keys(newObjectPrefix); len(keys) != 1 {
		t.Errorf("the new group has the objects %v, want one", keys)
	}

	flushNow(t, x.g)
	flushNow(t, x.g)
	wait.Equal(t, "the source to delete the object that has left", 3, func() int { return len(x.store.Keys(objectPrefix)) })
	consumeAll(t, half, id, segmentRecords)
}

func TestSplitGoesOnWithoutALostObject(t *testing.T) {
	x := newTiered(t, 0)
	x.evictedQueue()
	must(t, x.store.Delete(soon(t), x.store.Keys(objectPrefix)[1]))
	half := splitOff(t, x.node, x.g, 1)
	wait.Equal(t, "the new group to report the loss", 1, func() int { return len(half.TierStatus().Damaged) })
}

func TestSplitCopiesTheObjectsOfAFormerClusterID(t *testing.T) {
	x := newTiered(t, 0)
	_, id := x.evictedQueue()
	x.store.SetFault(func(_ objectstoretest.Op, key string) error {
		if strings.HasPrefix(key, "d/segments/1/0") { // so that the source does not copy them first
			return objectstore.ErrNotFound
		}
		return nil
	})

	x.config.Cluster = "d"
	x.config.Former = func() []string { return []string{"c"} }
	x.restart()
	consumeAll(t, splitOff(t, x.node, x.g, 1), id, 3*segmentRecords)
}

func TestSplitWaitsForTheObjectStore(t *testing.T) {
	x := newTiered(t, 0)
	x.evictedQueue()
	x.store.SetUnavailable(true)
	s := &Split{Topics: []SplitTopic{{ID: topicN(1)}}}
	s.Group = 2
	if err := x.g.PrepareSplit(soon(t), x.g.leading.Load(), s); err == nil {
		t.Fatal("PrepareSplit succeeded during an outage, want an error")
	}

	x.store.SetUnavailable(false)
	parts, _ := queue(t, x.g, 2, 1, kernel.Retention{Delete: true})
	writeSegments(t, x.g, parts, 1)
	awaitEvicted(t, x.g) // uploads go on
}

// segmentFiles returns the segment files of a replica.
func segmentFiles(t *testing.T, g *Replica) (files []os.FileInfo, bytes int64) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(g.cfg.Dir, "segments", "*.seg"))
	must(t, err)
	for _, name := range names {
		if info, err := os.Stat(name); err == nil { // else it was just deleted
			files = append(files, info)
			bytes += info.Size()
		}
	}
	return files, bytes
}

func TestSplitLinksSegmentsAndMergesFreeThem(t *testing.T) {
	t.Parallel()
	n := newNode(t, vfs.OS(), t.TempDir())

	n.limits.FlushBytes = 64 << 10 // so that such small segments are worth a merge
	g := n.open()
	t.Cleanup(func() { n.close(g) })
	groups := writeMixed(t, g, 4)
	whole, wholeBytes := segmentFiles(t, g)
	half := splitOff(t, n, g, 4)
	linked, _ := segmentFiles(t, half)

	if len(linked) == 0 || !os.SameFile(linked[0], whole[0]) {
		t.Fatalf("the new group has the segment files %v, want links to those of the source", linked)
	}

	must(t, g.DropTopic(soon(t), topicN(2), 2))
	must(t, g.DropTopic(soon(t), topicN(3), 2))
	for i, rep := range []*Replica{g, half} {
		var live int64
		for _, st := range rep.fsm.Log().Segments() {
			live += st.LiveStored
		}
		if live > wholeBytes/4 {
			t.Errorf("half %d counts %d live bytes, want at most a quarter of %d", i, live, wholeBytes)
		}
		wait.For(t, "merges to free the records of the other half", func() bool {
			flushNow(t, rep)
			_, bytes := segmentFiles(t, rep)
			return bytes < wholeBytes/3
		})

		for _, st := range rep.fsm.Log().Segments() {
			must(t, rep.fsm.Log().Check(st.ID))
		}
		consumeAll(t, rep, groups[3*i], 3*segmentRecords)
	}
}

func TestInspectNamesTheLossesOfANewGroup(t *testing.T) {
	t.Parallel()
	n := newNode(t, vfs.OS(), t.TempDir())
	g := n.open()
	t.Cleanup(func() { n.close(g) })

	writeMixed(t, g, 2)
	half := splitOff(t, n, g, 2)
	segments := path.Join(half.cfg.Dir, "segments")
	first := half.fsm.Log().Segments()[0].ID
	half.Close()
	must(t, os.Remove(path.Join(segments, log.SegmentName(first))))
	in, err := Inspect(n.fs, 2, half.cfg.Dir, segments)
	must(t, err)

	if want := []LostRange{{Topic: topicN(2), Last: segmentRecords - 1}}; len(in.Segments) != 1 ||
		!slices.Equal(in.Segments[0].Lost, want) {
		t.Errorf("Inspect reports %+v, want one segment with the losses %+v", in.Segments, want)
	}
}

// The other replicas may skip a split by installing a checkpoint, so each one that carries it out must give
// the new group all of its segments.
func TestIncompleteReplicaFetchesItsSegmentsBeforeASplit(t *testing.T) {
	var c *cluster
	var created [3]atomic.Bool
	c = newCluster(t, Limits{FlushBytes: 16 << 10}, func(i int, cfg *Config) {
		cfg.CreateReplica = func(id uint32, write func(string, *wal.Group) error) error {
			var group *wal.Group
			c.source.set(func() { group = c.wals[i].Group(id) })
			defer created[i].Store(true)
			return write("new", group)
		}
	})
	defer c.close()

	parts, _ := queue(t, c.nodes[c.leader()], 1, 1, kernel.RetainDay)
	c.source.set(func() { c.source.block = true })
	lead, away, _ := c.lag(parts, 0)
	c.start(away)
	g, late := c.nodes[lead], c.nodes[away]
	wait.For(t, "a checkpoint", func() bool { return !late.FullyReplicated() })

	s := &Split{Topics: []SplitTopic{{ID: topicN(1)}}}
	s.Group = 2
	s.Members = g.Raft().Voters()
	term := g.leading.Load()
	must(t, g.PrepareSplit(soon(t), term, s))
	c.waitApplied(lead, away)
	must(t, g.Resign(term))
	must(t, g.LogSplit(soon(t), term, s))

	wait.For(t, "the leader to create the new group", created[lead].Load)
	wait.For(t, "the incomplete replica to reach the split", func() bool {
		return late.fetcher.Urgent.Load() || created[away].Load()
	})

	c.source.set(func() { c.source.block = false })
	wait.For(t, "the replica to create the new group", created[away].Load)
	want, err := c.disks[lead].List("new/segments")
	must(t, err)
	got, err := c.disks[away].List("new/segments")
	must(t, err)

	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("segment files of the new group = %v, want those of the leader: %v", got, want)
	}
}

func TestSplitIsNotPreparedUnlessAMajorityHasEverySegment(t *testing.T) {
	c := newCluster(t, Limits{})
	defer c.close()
	lead := c.leader()
	g := c.nodes[lead]
	queue(t, g, 1, 1, kernel.RetainDay)
	s := &Split{Topics: []SplitTopic{{ID: topicN(1)}}}
	s.Group = 2

	c.source.set(func() { c.source.none = true })
	if err := g.PrepareSplit(soon(t), g.leading.Load(), s); !errors.Is(err, errIncompleteMajority) {
		t.Errorf("PrepareSplit without a complete follower = %v, want %v", err, errIncompleteMajority)
	}

	c.source.set(func() { c.source.none = false })
	c.stop((lead + 1) % 3)
	must(t, g.PrepareSplit(soon(t), g.leading.Load(), s))
}

// An upload lets the replicas evict a segment that the new group has no object of.
func TestNothingIsUploadedWhileASplitIsPending(t *testing.T) {
	x := newTiered(t, 0)
	g := x.g
	queue(t, g, 1, 1, kernel.Retention{Delete: true})
	proceed := make(chan struct{})
	release := sync.OnceFunc(func() { close(proceed) })
	defer release()
	g.snapshots.Create = func(uint32, func(string, *wal.Group) error) error {
		<-proceed
		return nil
	}

	s := &Split{Topics: []SplitTopic{{ID: topicN(1)}}}
	s.Group = 2
	s.Members = g.Raft().Voters()
	term := g.leading.Load()
	must(t, g.PrepareSplit(soon(t), term, s))
	must(t, g.Resign(term))
	must(t, g.LogSplit(soon(t), term, s))
	must(t, g.Raft().Campaign(term))
	ready(t, g)

	uploader := tierReplica{g}
	if got := uploader.Term(); got != 0 {
		t.Errorf("term for uploads while the split is pending = %d, want 0", got)
	}
	release()
	wait.For(t, "uploads to resume", func() bool { return uploader.Term() > term })
}
