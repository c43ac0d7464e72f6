package store

import (
	"errors"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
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

// breakSegment corrupts or removes a segment file.
func breakSegment(t *testing.T, fs vfs.FS, name string, remove bool) {
	t.Helper()
	if remove {
		must(t, fs.Remove(name))
		return
	}
	f, err := fs.OpenFile(name)
	must(t, err)
	size, err := f.Size()
	must(t, err)
	_, err = f.WriteAt([]byte{0xff}, size-80) // in the run table
	must(t, errors.Join(err, f.Close()))
}

// TestLostSegment checks that a single node skips and counts the records of a corrupt or
// missing segment and reports them to readers. All other records are delivered at any
// prefetch.
func TestLostSegment(t *testing.T) {
	for how, remove := range map[string]bool{"missing": true, "corrupt": false} {
		t.Run(how, func(t *testing.T) {
			fs := vfstest.NewMem()
			n := newNode(t, fs, "data")
			n.limits.FlushBytes = 8 << 10
			g := n.open()
			parts, id := queue(t, g, 1, 1, kernel.RetainDay)
			count := fillSegments(t, g, g.Targets(parts...), 3)
			n.close(g)
			names, err := fs.List("data/p1/segments")
			must(t, err)
			breakSegment(t, fs, "data/p1/segments/"+names[1], remove)

			g = n.open()
			defer n.close(g)
			first, last := lostRange(t, g, parts[0])
			a, b := newSink(), newSink()
			ma, mb := join(t, g, id, kernel.ConsumerOptions{}, a), join(t, g, id, kernel.ConsumerOptions{}, b)
			a.each = func(d kernel.Delivery) { ma.Settle(kernel.Accept, 0, d.Offset, d.Offset); ma.Credit(1) }
			b.each = func(d kernel.Delivery) { mb.Settle(kernel.Accept, 0, d.Offset, d.Offset); mb.Credit(7) }
			ma.Credit(1)
			mb.Credit(7)
			shard := g.shareGroup(id).topic.shard
			settled := func() bool {
				ready, held, _ := g.Count(id)
				return ready == 0 && held == 0
			}
			ticks := 0
			for ; !settled(); ticks++ {
				if ticks == 1<<20 {
					t.Fatal("queue did not drain")
				}
				if g.cfg.Discards.Count(kernel.DiscardCorrupt) == 0 {
					g.tick()
				}
				shard.call(func() {})
			}
			lost := g.cfg.Discards.Count(kernel.DiscardCorrupt)
			if want := uint64(last - first + 1); lost != want {
				t.Errorf("corrupt discards = %d, want %d", lost, want)
			}
			ma.Leave()
			mb.Leave()
			if got := uint64(len(a.list) + len(b.list)); got+lost != count {
				t.Errorf("got %d delivered and %d lost, want %d in total", got, lost, count)
			}
		})
	}
}

// lostRange reads a partition like a Kafka consumer and returns the range of corrupt
// offsets.
func lostRange(t *testing.T, g *Replica, id PartitionID) (first, last int64) {
	t.Helper()
	p, err := g.Partition(id)
	must(t, err)
	first, last = -1, -1
	_, end := p.Bounds()
	for at := int64(0); at < end; {
		b, err := p.Read(at, 1, nil)
		if err == nil {
			at = record.LastOffset(b) + 1
			continue
		}
		code(t, err, kernel.CodeCorrupt)
		if first < 0 {
			first = at
		}
		last = at
		at++
	}
	if first <= 0 || last >= end-1 {
		t.Fatalf("corrupt offsets = %d to %d, want a range in the middle of the %d records", first, last, end)
	}
	return first, last
}

// TestReadRetriesCountPerRange checks that each unreadable range has its own retry count
// and that attempts within one tick count once.
func TestReadRetriesCountPerRange(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	sg := g.shareGroup(id)
	sg.topic.shard.call(func() {
		s, w := sg.topic.shard, sg.window(0)
		for try := 1; try <= corruptionRetries; try++ {
			s.ticks++
			for range 2 {
				for _, r := range [][2]int64{{10, 19}, {50, 59}} {
					cause := &log.CorruptionError{First: r[0], Last: r[1], Err: errors.New("flipped")}
					next := s.unreadable(sg, c, w, r[0], r[1]-5, cause, 0)
					if want := r[1] - 4; try < corruptionRetries && next != want {
						t.Errorf("attempt %d: next offset = %d, want %d", try, next, want)
					} else if try == corruptionRetries && next != r[1]+1 {
						t.Errorf("last attempt: next offset = %d, want %d", next, r[1]+1)
					}
				}
			}
		}
	})
	if lost := g.cfg.Discards.Count(kernel.DiscardCorrupt); lost != 20 {
		t.Errorf("corrupt discards = %d, want 20", lost)
	}
}

// TestPermanentCorruptionIsNotRetried checks that invalid content is skipped
// immediately, since a retry would read the same bytes.
func TestPermanentCorruptionIsNotRetried(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	c := join(t, g, id, kernel.ConsumerOptions{}, newSink())
	sg := g.shareGroup(id)
	sg.topic.shard.call(func() {
		cause := &log.CorruptionError{First: 10, Last: 19, Err: errors.New("flipped"), Permanent: true}
		if next := sg.topic.shard.unreadable(sg, c, sg.window(0), 10, 14, cause, 0); next != 20 || sg.readFailed {
			t.Errorf("next offset = %d, stalled = %v, want 20 and false", next, sg.readFailed)
		}
	})
	if lost := g.cfg.Discards.Count(kernel.DiscardCorrupt); lost != 10 {
		t.Errorf("corrupt discards = %d, want 10", lost)
	}
}
