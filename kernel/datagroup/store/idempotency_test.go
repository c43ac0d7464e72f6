package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// appendIdempotent publishes one QoS 2 record and returns its outcome.
func appendIdempotent(t testing.TB, g *Replica, set *TargetSet, key kernel.IdempotencyKey) error {
	t.Helper()
	a := newAnswers()
	must(t, g.AppendIdempotent(set, numbered(1), key, a, 1))
	return a.wait(t, 1)[1].Err
}

// postUpdate is UpdateSession that does not wait. done may be nil.
func postUpdate(g *Replica, session string, epoch uint64, u SessionUpdate, done kernel.Completion) error {
	return g.prop.append(&publication{command: fsm.UpdateCommand(session, epoch, u), done: done}, g.limits.RecordBytes)
}

func completeQoS2(g *Replica, session string, id kernel.QoS2ID) error {
	return postUpdate(g, session, 0, SessionUpdate{Complete: []kernel.QoS2ID{id}}, nil)
}

// ends returns the end offsets of the partitions.
func ends(t testing.TB, g *Replica, parts ...PartitionID) (list []int64) {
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
			_, err := g.do(soon(t), fsm.FlushCommand())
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
	digests := map[uint16]uint64{7: 77} // packet ID 8 has none, as before cluster version 3
	send := func(session string, packetID uint16, part uint8, epoch uint64, parts ...PartitionID) error {
		return appendIdempotent(t, g, g.Targets(parts...), kernel.IdempotencyKey{
			Session:  session,
			PacketID: packetID,
			Part:     part,
			Epoch:    epoch,
			Digest:   digests[packetID],
		})
	}

	fence := func(session string, epoch, since uint64, want string) {
		t.Helper()
		state, err := g.FenceSession(soon(t), session, epoch, since)
		if got := fmt.Sprint(state.PacketIDs); err != nil || got != want {
			t.Fatalf("FenceSession(%d) = %s, %v, want %s", epoch, got, err, want)
		}
	}

	code(t, send(s, 7, 0, 1, ids...), kernel.CodeFenced) // the group was never fenced
	fence(s, 1, 1, "map[]")
	must(t, send(s, 7, 0, 1, ids...))
	want(1)

	must(t, send(s, 7, 0, 1, ids...)) // duplicate
	want(1)
	reopen(false)
	must(t, send(s, 7, 0, 1, ids...))
	want(1)

	reopen(true)
	must(t, send(s, 7, 0, 1, ids[0])) // still a duplicate with different targets
	want(1)

	fence(s, 2, 1, "map[7:{1 77}]")
	code(t, send(s, 7, 0, 1, ids...), kernel.CodeFenced) // not a duplicate, which would be confirmed
	release := SessionUpdate{Sequence: 1, Release: []uint16{7, 9}}
	code(t, g.UpdateSession(soon(t), s, 1, release), kernel.CodeFenced)
	_, err := g.FenceSession(soon(t), s, 1, 1)
	code(t, err, kernel.CodeFenced)
	must(t, g.UpdateSession(soon(t), s, 2, release))
	must(t, g.UpdateSession(soon(t), s, 2, release))
	code(t, send(s, 7, 0, 1, ids...), kernel.CodeFenced) // a delayed duplicate that arrives after the release

	want(1)
	must(t, send(s, 7, 0, 2, ids...))
	must(t, send(s, 8, 0, 2, ids...))
	must(t, send(s, 8, 1, 2, ids...))
	fence("/\x00other", 1, 1, "map[]")
	must(t, send("/\x00other", 7, 0, 1, ids...))

	want(5)
	reopen(true)
	must(t, g.UpdateSession(soon(t), s, 2, release)) // a delayed repeat
	must(t, g.ForgetSession(soon(t), s, 1))          // too old
	fence(s, 3, 1, "map[7:{1 77} 8:{3 0}]")
	fence(s, 4, 4, "map[]") // a clean start
	must(t, g.ForgetSession(soon(t), s, 4))
	must(t, g.ForgetSession(soon(t), s, 4))
	code(t, send(s, 7, 0, 4, ids...), kernel.CodeFenced)
	reopen(true)

	if got := g.Sessions(); len(got) != 1 || got[0] != "/\x00other" {
		t.Fatalf("Sessions = %q, want only the other session", got)
	}
	n.close(g)
}

// TestDroppedPublishWritesNoKeys checks that a duplicate or fenced QoS 2 publish does not
// replace a retained message, with and without targets.
func TestDroppedPublishWritesNoKeys(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer func() { n.close(g) }()

	ids, _ := queue(t, g, 1, 1, kernel.RetainDay)
	_, err := g.FenceSession(soon(t), "s", 2, 0)
	must(t, err)
	for i, set := range []*TargetSet{g.Targets(ids...), nil} {
		key, a := []byte{byte(i)}, newAnswers()
		for token, epoch := range []uint64{2, 2, 1} {
			idempotency := kernel.IdempotencyKey{Session: "s", PacketID: uint16(i), Epoch: epoch}
			must(t, g.AppendWithKV(set, numbered(1),
				[]kernel.KV{{Key: key, Value: []byte{byte(token)}}}, idempotency, a, uint64(token)))
		}

		results := a.wait(t, 3)
		must(t, errors.Join(results[0].Err, results[1].Err))
		code(t, results[2].Err, kernel.CodeFenced)
		if value, err := g.Get(key); err != nil || fmt.Sprint(value) != "[0]" {
			t.Errorf("Get = %v, %v, want the value of the first publish", value, err)
		}
	}
}

// TestIdempotentAppendInFlight checks that a duplicate is dropped when the original is
// still in flight with an unknown outcome.
func TestIdempotentAppendInFlight(t *testing.T) {
	s := newStepped(t)
	s.volatile = false
	part := s.topic(t, 1)[0]
	use := kernel.IdempotencyKey{Session: "s", PacketID: 1}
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
	if got := ends(t, s.Replica, part); got[0] != 1 {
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
			must(t, g.AppendIdempotent(g.Targets(ids...), numbered(i),
				kernel.IdempotencyKey{Session: "s", PacketID: uint16(i)}, a, i))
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
	c := join(t, g, group, kernel.ConsumerOptions{AutoSettle: true}, to)
	c.Credit(1000)
	for i, d := range to.wait(t, 300) {
		if d.packetID != uint64(i) {
			t.Fatalf("delivery %d is record %d, want publish order", i, d.packetID)
		}
	}
}
