package placement

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// once publishes one QoS 2 record for each use count of packetID and waits for the
// confirms.
func once(t testing.TB, g *Group, set *TargetSet, session string, packetID uint16, counts ...uint64) {
	t.Helper()
	a := newAnswers()
	for _, c := range counts {
		must(t, g.AppendIdempotent(set, numbered(c), kernel.IdempotencyKey{Session: session, PacketID: packetID, Count: c}, a, c))
	}
	for token, res := range a.wait(t, len(counts)) {
		if res.Err != nil {
			t.Fatalf("publish with use count %d: %v", token, res.Err)
		}
	}
}

func release(t testing.TB, g *Group, session string, packetIDs ...uint16) {
	t.Helper()
	a := newAnswers()
	must(t, g.ReleasePacketIDs(session, packetIDs, a, 1))
	if res := a.wait(t, 1)[1]; res.Err != nil {
		t.Fatal(res.Err)
	}
}

// ends returns the end offsets of the partitions.
func ends(t testing.TB, g *Group, parts ...PartitionID) (list []int64) {
	t.Helper()
	for _, id := range parts {
		p, err := g.Partition(id)
		must(t, err)
		_, end := p.Bounds()
		list = append(list, end)
	}
	return list
}

// TestIdempotentAppendDropsDuplicates checks that every target stores one record per use
// of a packet ID, across restarts from the log and from a checkpoint.
func TestIdempotentAppendDropsDuplicates(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	ids, _ := queue(t, g, 1, 2, kernel.RetainDay)
	reopen := func(doFlush bool) {
		t.Helper()
		if doFlush {
			_, err := g.do(soon(t), flushCommand())
			must(t, err)
		}
		n.close(g)
		g = n.open()
	}
	want := func(end int64) {
		t.Helper()
		if got := ends(t, g, ids...); fmt.Sprint(got) != fmt.Sprint([]int64{end, end}) {
			t.Fatalf("the partitions end at %v, want %d", got, end)
		}
	}
	const s = "/\x00client"
	once(t, g, g.Targets(ids...), s, 7, 1)
	want(1)
	once(t, g, g.Targets(ids...), s, 7, 1) // duplicate
	want(1)
	reopen(false)
	once(t, g, g.Targets(ids...), s, 7, 1)
	want(1)
	reopen(true)
	once(t, g, g.Targets(ids[0]), s, 7, 1) // still a duplicate with different targets
	want(1)
	used, high, err := g.Used(soon(t), s)
	if err != nil || len(used) != 1 || used[7] != 1 || high != 1 {
		t.Fatalf("Used = %v, %d, %v, want map[7:1], 1", used, high, err)
	}
	release(t, g, s, 7, 9)
	release(t, g, s, 7)
	once(t, g, g.Targets(ids...), s, 7, 1) // delayed duplicate that arrives after the release
	want(1)
	once(t, g, g.Targets(ids...), s, 7, 2)
	once(t, g, g.Targets(ids...), s, 8, 3)
	once(t, g, g.Targets(ids...), "/\x00other", 7, 1)
	want(4)
	reopen(true)
	if used, high, err = g.Used(soon(t), s); err != nil || len(used) != 2 || used[7] != 2 || used[8] != 3 || high != 3 {
		t.Fatalf("Used = %v, %d, %v, want map[7:2 8:3], 3", used, high, err)
	}
	must(t, g.ForgetSession(soon(t), s))
	must(t, g.ForgetSession(soon(t), s))
	reopen(true)
	if got := g.Sessions(); len(got) != 1 || got[0] != "/\x00other" {
		t.Fatalf("Sessions = %q, want only the other session", got)
	}
	n.close(g)
}

// TestIdempotentAppendInFlight checks that a duplicate is dropped when the original is
// still in flight with an unknown outcome.
func TestIdempotentAppendInFlight(t *testing.T) {
	s := newStepped(t)
	s.volatile = false
	part := s.topic(t, 1)[0]
	use := kernel.IdempotencyKey{Session: "s", PacketID: 1, Count: 1}
	a := newAnswers()
	must(t, s.AppendIdempotent(s.Targets(part), numbered(1), use, a, 1))
	first := len(s.log.entries) - 1
	s.log.entries[first].failed(raftgroup.ErrUnknown)
	must(t, s.AppendIdempotent(s.Targets(part), numbered(1), use, a, 2))
	s.prop.settleTimeout()
	s.commit(first, 1) // the original commits after all
	if last := len(s.log.entries) - 1; last > first {
		s.commit(last, 1)
	}
	if got := a.wait(t, 2); got[1].Err != nil || got[2].Err != nil {
		t.Fatalf("publish results = %+v, want both to succeed", got)
	}
	if got := ends(t, s.Group, part); got[0] != 1 {
		t.Fatalf("partition has %d records, want 1", got[0])
	}
}

// TestIdempotentAppendKeepsOrder checks that interleaved idempotent and plain publishes
// keep their order.
func TestIdempotentAppendKeepsOrder(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer func() { n.close(g) }()
	ids, group := queue(t, g, 1, 1, kernel.RetainDay)
	a := newAnswers()
	for i := range uint64(300) {
		if i%3 == 0 {
			must(t, g.AppendIdempotent(g.Targets(ids...), numbered(i), kernel.IdempotencyKey{Session: "s", PacketID: uint16(i), Count: i + 1}, a, i))
		} else {
			must(t, g.Append(g.Targets(ids...), numbered(i), a, i))
		}
	}
	for token, res := range a.wait(t, 300) {
		if res.Err != nil || res.Offset != int64(token) {
			t.Fatalf("publish %d = %+v, want success at that offset", token, res)
		}
	}
	to := newSink()
	m := join(t, g, group, kernel.ConsumerOptions{AutoSettle: true}, to)
	m.Credit(1000)
	for i, d := range to.wait(t, 300) {
		if d.packetID != uint64(i) {
			t.Fatalf("delivery %d is record %d, want publish order", i, d.packetID)
		}
	}
}
