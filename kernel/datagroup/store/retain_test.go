package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// fillLog creates a partition without share groups and flushes count records of about size
// bytes into it. The value of a record is its offset.
func fillLog(t *testing.T, g *Replica, count uint64, size int) PartitionID {
	t.Helper()
	parts, err := g.CreatePartitions(soon(t), topicN(1), []PartitionSpec{{Retention: kernel.RetainDay}}, 1)
	must(t, err)
	key := make([]byte, size)
	a := newAnswers()

	for k := range count {
		r := numbered(k)
		r.Key = key
		must(t, g.Append(g.Targets(parts...), r, a, k))
		if k%50 == 49 || k == count-1 {
			a.wait(t, int(k+1))
			waitForFlushes(t, g)
		}
	}

	_, err = g.Checkpoint(soon(t))
	must(t, err)
	return parts[0]
}

// storedOffsets reads a partition that fillLog created.
func storedOffsets(t *testing.T, g *Replica, id PartitionID) (offsets []int64) {
	t.Helper()
	cursor := g.partition(id).Log.Cursor()
	for {
		v, err := cursor.Next()
		must(t, err)
		if v == nil {
			return offsets
		}
		if n := numberOf(&kernel.View{Value: v.Value}); int64(n) != v.Offset {
			t.Fatalf("offset %d has record %d", v.Offset, n)
		}
		offsets = append(offsets, v.Offset)
	}
}

func TestOneLiveRecordPinsNoOtherTraffic(t *testing.T) {
	slow.Skip(t)
	fs := vfs.OS()
	n := newNode(t, fs, t.TempDir())
	g := n.open()
	defer n.close(g)
	const count = 12800 // 200 MiB
	id := fillLog(t, g, count, 16<<10)
	segmentBytes := func() (size int64) {
		names, err := fs.List(n.dir + "/p1/segments")
		must(t, err)
		for _, name := range names {
			bytes, _ := fs.Size(n.dir + "/p1/segments/" + name) // it may be removed by now
			size += bytes
		}
		return size
	}

	if got := segmentBytes(); got < 150<<20 { // the last flush may be in progress
		t.Fatalf("the segments have %d bytes before Retain, want at least 150 MiB", got)
	}
	wait.For(t, "segments of less than 1 MiB", func() bool {
		must(t, g.Retain(soon(t), g.leading.Load(), id, count, []kernel.OffsetRange{{First: 7, Last: 7}}))
		return segmentBytes() < 1<<20
	})
	if got := storedOffsets(t, g, id); !slices.Equal(got, []int64{7}) {
		t.Errorf("stored offsets = %v, want [7]", got)
	}
}

func TestRetainWritesEqualReplicasAndIsReplayed(t *testing.T) {
	c := newCluster(t, Limits{FlushBytes: 256 << 10})
	defer c.close()

	leader := c.leader(0, 1, 2)
	g := c.nodes[leader]
	const count, end = 1000, 990
	id := fillLog(t, g, count, 1000)
	random := rand.New(rand.NewPCG(1, 2))
	var live []kernel.OffsetRange
	var want []int64
	for offset := range int64(count) {
		if offset >= end || random.IntN(10) == 0 {
			want = append(want, offset)
			live = append(live, kernel.OffsetRange{First: offset, Last: offset})
		}
	}

	live = live[:len(live)-(count-end)]
	code(t, g.Retain(soon(t), g.leading.Load()+1, id, end, nil), kernel.CodeUnavailable)
	code(t, g.Retain(soon(t), g.leading.Load(), id, end, []kernel.OffsetRange{live[1], live[0]}), kernel.CodeInvalid)
	wait.For(t, "only live records", func() bool {
		must(t, g.Retain(soon(t), g.leading.Load(), id, end, live))
		return slices.Equal(storedOffsets(t, g, id), want)
	})

	follower := (leader + 1) % 3
	c.stop(follower) // a follower writes no checkpoint when it stops, so it replays the steps
	c.start(follower)
	c.sameState(leader, follower, (leader+2)%3)

	segments := func(g *Replica) (list []log.SegmentMeta) {
		for _, s := range g.fsm.Log().Segments() {
			if s.Runs > 0 {
				list = append(list, s.SegmentMeta)
			}
		}
		return list
	}

	for i, other := range c.nodes {
		wait.For(t, "equal segment files", func() bool { return slices.Equal(segments(other), segments(g)) })
		if got := storedOffsets(t, other, id); !slices.Equal(got, want) {
			t.Errorf("stored offsets of node %d = %v, want %v", i, got, want)
		}
	}
}

// A merge may extend a run between the choice of a step and its command.
func TestRetainStepKeepsRecordsOutsideItsRange(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)

	id := fillLog(t, g, 10, 10)
	step := log.CompactionStep{
		Partition: uint64(id),
		First:     3,
		End:       7,
		Limit:     10,
		ByOffset:  true,
		Live:      []log.OffsetRange{{First: 2, Last: 3}},
	}

	_, err := g.do(soon(t), fsm.CompactCommand(step))
	must(t, err)
	wait.Equal(t, "the step", 1, func() uint64 { return g.Metrics().KeyCompactions.Load() })
	if got, want := storedOffsets(t, g, id), []int64{0, 1, 2, 3, 7, 8, 9}; !slices.Equal(got, want) {
		t.Errorf("stored offsets = %v, want %v", got, want)
	}
}
