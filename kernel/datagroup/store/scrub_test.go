package store

import (
	"errors"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// scrubbed is a group with three segments whose scrubber the test runs manually.
type scrubbed struct {
	g     *Replica
	fs    *vfstest.Fault
	slept time.Duration
}

func newScrubbed(t *testing.T) (s *scrubbed, n *node, scrub *scrubber) {
	s = &scrubbed{fs: vfstest.NewFault(vfstest.NewMem())}
	n = newNode(t, s.fs, "data")
	n.limits.FlushBytes = 8 << 10
	s.g = n.open()
	parts, _ := queue(t, s.g, 1, 1, kernel.RetainDay)
	fillSegments(t, s.g, s.g.Targets(parts...), 3)
	return s, n, newScrubber(s.g, func(d time.Duration) bool { s.slept += d; return true })
}

// TestScrubFindsCorruption checks that the scrubber reports only corrupt ranges and
// respects its rate limit.
func TestScrubFindsCorruption(t *testing.T) {
	s, n, scrub := newScrubbed(t)
	defer n.close(s.g)

	scrub.rate = 1 << 10
	var size uint64
	for _, st := range s.g.fsm.Log().Segments() {
		size += uint64(st.Size - segment.FooterSize)
	}
	must(t, scrub.pass())
	m := s.g.Metrics()

	if read := m.ScrubBytes.Load(); !s.g.FullyReplicated() || m.ScrubCorrupt.Load() != 0 ||
		read < size || size == 0 || s.slept < time.Duration(read)*time.Second>>10-time.Millisecond {
		t.Fatalf(
			"clean pass: reports %v, %d corrupt segments, %d bytes in %v; want no corruption and at least %d bytes at 1 KiB/s",
			s.g.Losses().List(), m.ScrubCorrupt.Load(), read, s.slept, size)
	}

	id := s.g.fsm.Log().Segments()[1].ID
	f, err := s.fs.OpenFile("data/p1/segments/" + log.SegmentName(id))
	must(t, err)
	_, err = f.WriteAt([]byte{0xff, 0xff}, 300)
	must(t, errors.Join(err, f.Close()))
	must(t, scrub.pass())
	runs, err := s.g.fsm.Log().LiveRuns(id)
	must(t, err)

	if m.ScrubCorrupt.Load() != 1 || m.ScrubPasses.Load() != 2 {
		t.Fatalf("got %d corrupt segments after %d passes, want one after 2", m.ScrubCorrupt.Load(), m.ScrubPasses.Load())
	}
	if lost := awaitLoss(t, s.g); lost.First < runs[0].Base || lost.Last >= runs[0].End || lost.Count == 0 {
		t.Errorf("report = %+v, want offsets within %d to %d", lost, runs[0].Base, runs[0].End)
	}
}

// TestScrubStops checks that Close interrupts a scrub pass.
func TestScrubStops(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes = 8 << 10
	n.limits.ScrubEvery = time.Millisecond
	n.limits.ScrubRate = 1
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	fillSegments(t, g, g.Targets(parts...), 2)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for ctx := soon(t); g.Metrics().ScrubBytes.Load() == 0; <-tick.C { // at 1 byte/s the pass then takes hours
		must(t, ctx.Err())
	}
	n.close(g)

	if n := g.Metrics().ScrubPasses.Load(); n > 1 {
		t.Errorf("scrub passes = %d, want at most 1", n)
	}
}
