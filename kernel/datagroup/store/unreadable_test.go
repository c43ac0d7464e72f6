package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"path"
	"strings"
	"syscall"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// fillSegments publishes until the log has the given number of segments and returns the number
// of records published.
func fillSegments(t *testing.T, g *Replica, set *TargetSet, segments int) (count uint64) {
	t.Helper()
	for len(g.fsm.Log().Segments()) < segments {
		publish(t, g, set, count, count+10)
		count += 10
	}
	return count
}

// awaitLoss waits until a leader reports unreadable records, and returns the first item.
func awaitLoss(t *testing.T, g *Replica) (lost LostRecords) {
	t.Helper()
	wait.For(t, "the report of unreadable records", func() bool {
		g.losses.step(soon(t))
		list := g.Losses().List()
		if len(list) > 0 {
			lost = list[0]
		}
		return len(list) > 0
	})
	return lost
}

// segmentFaults are the ways in which the file of a stopped node becomes unreadable. Each returns how to undo it.
var segmentFaults = map[string]func(t *testing.T, disk *vfstest.Fault, name string) (undo func()){
	"corrupt batch": func(t *testing.T, disk *vfstest.Fault, name string) func() {
		return rewriteFile(t, disk, name, func(b []byte) []byte { b[segment.HeaderSize+30] ^= 1; return b })
	},
	"corrupt run table": func(t *testing.T, disk *vfstest.Fault, name string) func() {
		return rewriteFile(t, disk, name, func(b []byte) []byte { b[len(b)-80] ^= 1; return b })
	},
	"missing file": func(t *testing.T, disk *vfstest.Fault, name string) func() {
		undo := rewriteFile(t, disk, name, func(b []byte) []byte { return b })
		must(t, disk.Remove(name))
		return undo
	},
	"I/O errors": func(_ *testing.T, disk *vfstest.Fault, name string) func() {
		disk.Add(vfstest.Rule{Op: vfstest.OpRead, Name: path.Base(name), Err: syscall.EIO})
		return disk.Clear
	},
}

// rewriteFile replaces a file by a changed copy, and returns a function that puts the original back.
func rewriteFile(t *testing.T, disk vfs.FS, name string, change func([]byte) []byte) (undo func()) {
	t.Helper()
	original, err := readAll(disk, name)
	must(t, err)
	must(t, vfs.ReplaceFile(disk, name, change(bytes.Clone(original))))
	return func() { must(t, vfs.ReplaceFile(disk, name, original)) }
}

func readAll(disk vfs.FS, name string) ([]byte, error) {
	f, err := disk.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt32))
	return data, errors.Join(err, f.Close())
}

// damagedQueue is a single node whose queue has three segments, of which the second cannot be read.
type damagedQueue struct {
	g    *Replica
	to   *sink // a consumer with enough credit
	undo func()
}

func newDamagedQueue(t *testing.T, fault string, discardCorrupt bool) *damagedQueue {
	t.Helper()
	disk := vfstest.NewFault(vfstest.NewMem())
	n := newNode(t, disk, "data")

	n.limits.DiscardCorrupt = discardCorrupt
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	writeSegments(t, g, parts, 3)
	name := g.fsm.Log().Path(g.fsm.Log().Segments()[1].ID)
	n.close(g)

	q := &damagedQueue{undo: segmentFaults[fault](t, disk, name), to: newSink()}
	q.g = n.open()
	t.Cleanup(func() { n.close(q.g) })
	join(t, q.g, id, kernel.ConsumerOptions{}, q.to).Credit(3 * segmentRecords)
	return q
}

func TestUnreadableRecordsWaitAndAreDeliveredOnceTheyCanBeRead(t *testing.T) {
	for fault := range segmentFaults {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			q := newDamagedQueue(t, fault, false)
			if lost := awaitLoss(t, q.g); lost.First != segmentRecords || lost.Last >= 2*segmentRecords {
				t.Errorf("reported %+v, want offsets of the second segment", lost)
			}

			other, id := queue(t, q.g, 2, 1, kernel.RetainDay)
			writeSegments(t, q.g, other, 1)
			consumeAll(t, q.g, id, segmentRecords)

			q.undo()
			checkBacklog(t, q.to.wait(t, 3*segmentRecords))
			checkNothingDiscarded(t, q.g)
			wait.For(t, "the end of the report", func() bool { return len(q.g.Losses().List()) == 0 && q.g.FullyReplicated() })
		})
	}
}

// checkContinues checks that the consumer gets all records but the lost ones, and that those are counted.
func (q *damagedQueue) checkContinues(t *testing.T) {
	t.Helper()
	wait.For(t, "the segment to be given up", func() bool {
		return q.g.FullyReplicated() && q.g.cfg.Discards.Count(kernel.DiscardLost) > 0
	})

	lost := int(q.g.cfg.Discards.Count(kernel.DiscardLost))
	list := q.to.wait(t, 3*segmentRecords-lost)
	checkBacklog(t, list[:segmentRecords])
	if lost > segmentRecords || list[len(list)-1].packetID != 3*segmentRecords-1 {
		t.Errorf("%d records count as lost and the last delivery is %+v, want at most one segment and the last record",
			lost, list[len(list)-1])
	}
}

func TestAcceptedLossOfALocalSegmentLetsReadersContinue(t *testing.T) {
	for fault := range segmentFaults {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			q := newDamagedQueue(t, fault, false)
			reported := awaitLoss(t, q.g)
			if accepted, err := q.g.Losses().Accept(soon(t)); err != nil || len(accepted) != 1 || accepted[0] != reported {
				t.Fatalf("Accept = %+v, %v; want %+v", accepted, err, reported)
			}
			q.checkContinues(t)
		})
	}
}

func TestDiscardCorruptGivesUpOnlyWhatFailsAChecksum(t *testing.T) {
	for fault := range segmentFaults {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			q := newDamagedQueue(t, fault, true)
			if strings.HasPrefix(fault, "corrupt") {
				q.checkContinues(t)
				return
			}

			awaitLoss(t, q.g)
			q.g.losses.step(soon(t))
			q.undo()
			checkBacklog(t, q.to.wait(t, 3*segmentRecords))
			checkNothingDiscarded(t, q.g)
		})
	}
}

func TestLossIsNotAcceptedWhileAReplicaIsDown(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{})
	defer c.close()

	lead := c.leader()
	parts, _ := queue(t, c.nodes[lead], 1, 1, kernel.RetainDay)
	writeSegments(t, c.nodes[lead], parts, 1)
	id := c.nodes[lead].fsm.Log().Segments()[0].ID
	c.source.set(func() { c.source.block = true })
	c.corrupt(lead, id)

	g := c.nodes[lead]
	g.fetcher.Suspect(id)
	wait.Above(t, "the failed repair", 0, func() int { return len(g.fetcher.Damage()) })

	g.losses.mu.Lock()
	defer g.losses.mu.Unlock()
	g.losses.examineAll()
	if _, err := g.losses.confirm(soon(t), &g.losses.findings()[0]); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("accepting the loss gives %v, want CodePrecondition", err)
	}
	wait.For(t, "another leader", func() bool { return c.leader() != lead })
}

func TestVerifiedSegmentIsSentFromTheFileThatWasChecked(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	n := newNode(t, disk, "data")
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	writeSegments(t, g, parts, 1)
	id := g.fsm.Log().Segments()[0].ID
	name := g.fsm.Log().Path(id)

	send := func(kind repair.RequestKind) []byte {
		f, size, err := g.OpenSegment("peer", repair.Request{Kind: kind, Index: id}.ID())
		must(t, err)
		data, err := io.ReadAll(io.NewSectionReader(f, 0, size))
		must(t, errors.Join(err, f.Close()))
		return data
	}

	want := send(repair.SegmentFile) // the log keeps the file open
	replaced, err := disk.OpenFile(name)
	must(t, err)
	must(t, vfs.ReplaceFile(disk, name, want))
	_, err = replaced.WriteAt([]byte{^want[segment.HeaderSize]}, segment.HeaderSize)
	must(t, errors.Join(err, replaced.Close()))

	if !bytes.Equal(send(repair.VerifiedSegment), want) {
		t.Error("the replica sent the damaged file that it has open, want the intact one that has replaced it")
	}
}

func TestReplicaAnswersThatItHasNoCopyOfADamagedSegmentWithoutLiveRecords(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	n := newNode(t, disk, "data")
	g := n.open()
	defer n.close(g)

	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	writeSegments(t, g, parts, 1)
	records := g.fsm.Log()
	st := records.Segments()[0]
	defer records.Pin(&log.Manifest{Segments: []log.SegmentMeta{st.SegmentMeta}})()

	_, err := g.do(soon(t), fsm.MergeCommand([]uint64{st.ID}))
	must(t, err)
	wait.For(t, "the merge", func() bool {
		st, _ := records.Segment(st.ID)
		return st.Runs == 0
	})
	must(t, disk.Remove(records.Path(st.ID)))

	if _, _, err := g.OpenSegment("peer", st.ID); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("OpenSegment = %v, want ErrNotExist", err)
	}
}

func TestCheckpointReplacesASegmentWhoseFileIsKeptOnlyForAPeer(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	writeSegments(t, g, parts, 1)
	records := g.fsm.Log()
	st := records.Segments()[0]
	defer records.Pin(&log.Manifest{Segments: []log.SegmentMeta{st.SegmentMeta}})()

	request := repair.Request{Kind: repair.CheckpointWithout, Index: st.ID}
	if err := g.checkRequest(request); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("answer while the segment has live records = %v, want ErrNotExist", err)
	}

	_, err := g.do(soon(t), fsm.MergeCommand([]uint64{st.ID}))
	must(t, err)
	wait.NoError(t, "a checkpoint that replaces the segment", func() error { return g.checkRequest(request) })
	if _, listed := records.Segment(st.ID); !listed {
		t.Error("the segment was deleted, want it kept for the peer")
	}
}

// stuckPeers is a Source whose furthest peer has abandoned the merge at this index, and has no checkpoint.
type stuckPeers uint64

func (p stuckPeers) Segment(_ context.Context, _ uint32, id uint64, _ int64) (io.ReadCloser, error) {
	if repair.ParseRequest(id).Index < uint64(p) {
		return nil, errors.New("no checkpoint yet")
	}
	return nil, fs.ErrNotExist
}

func TestLeaderFindsTheFirstMergeThatNoVoterCanPass(t *testing.T) {
	g := volatileGroup(t, Limits{})
	stuck, later := repair.Stuck{Kind: repair.CheckpointAfterMerge, Index: 10}, []uint64{20, 30, 40}
	for peers, want := range map[stuckPeers]uint64{20: 20, 30: 30, 40: 40, 50: 0} {
		f := repair.NewFetcher(1, peers, g.fsm, new(repair.Metrics), g.cfg.Logger)
		f.Peers = func() bool { return true }
		f.IsLeader = func() bool { return true }
		f.Now = g.clock.mono
		f.SetStuck(stuck)
		f.SetLaterMerges(later)
		must(t, f.Step(soon(t)))

		if all, got := f.SetStuck(stuck), f.SetLaterMerges(later); all || got != want {
			t.Errorf("a peer is stuck at %d: all are stuck at 10 = %v, merge to cancel = %d, want false and %d",
				peers, all, got, want)
		}
	}
}

func TestUndecodableRecordsAreDiscardedAndCounted(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	c := join(t, g, id, kernel.ConsumerOptions{}, newSink())
	sg := g.shareGroup(id)
	sg.topic.shard.call(func() {
		cause := &log.DecodeError{First: 10, Last: 19, Err: errors.New("malformed")}
		if next := sg.topic.shard.unreadable(sg, c, sg.window(0), 10, 29, cause, 0); next != 20 || sg.readFailed {
			t.Errorf("next offset = %d, stalled = %v, want 20 and false", next, sg.readFailed)
		}
	})

	if lost := g.cfg.Discards.Count(kernel.DiscardCorrupt); lost != 10 {
		t.Errorf("corrupt discards = %d, want 10", lost)
	}
}
