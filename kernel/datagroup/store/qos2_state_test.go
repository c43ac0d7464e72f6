package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// qos2Receiver is a sink that also records QoS 2 callbacks.
type qos2Receiver struct {
	*sink
	mu      sync.Mutex
	bound   []uint16
	taken   []uint16
	errs    []error
	changed chan struct{}
}

func newQoS2Receiver() *qos2Receiver {
	return &qos2Receiver{sink: newSink(), changed: make(chan struct{}, 1)}
}

func (p *qos2Receiver) Bound(packetIDs []uint16, err error)    { p.note(&p.bound, packetIDs, err) }
func (p *qos2Receiver) Received(packetIDs []uint16, err error) { p.note(&p.taken, packetIDs, err) }

func (p *qos2Receiver) note(list *[]uint16, packetIDs []uint16, err error) {
	p.mu.Lock()
	*list = append(*list, packetIDs...)
	if err != nil {
		p.errs = append(p.errs, err)
	}
	p.mu.Unlock()
	wakeup.Signal(p.changed)
}

func (p *qos2Receiver) waitCallbacks(t testing.TB, bound, taken int) {
	t.Helper()
	ctx := soon(t)
	for {
		p.mu.Lock()
		done := len(p.bound) >= bound && len(p.taken) >= taken
		p.mu.Unlock()
		if done {
			return
		}
		select {
		case <-p.changed:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for QoS 2 callbacks: bound %d, received %d", p.bound, p.taken)
		}
	}
}

func pid(packetID uint16) kernel.QoS2ID {
	return kernel.QoS2ID{PacketID: packetID, Count: uint64(packetID) + 1000}
}

func barrier(t testing.TB, g *Replica) {
	t.Helper()
	for range 2 { // the second call runs after all work pending at the first
		for _, s := range g.shards {
			s.call(func() {})
		}
	}
	_, err := g.do(soon(t), fsm.BarrierCommand())
	must(t, err)
}

// TestQoS2Deliveries checks that a bound record stays with its session across Leave and
// restarts, from the log and from a checkpoint, while other consumers get the rest.
// PUBREC settles it; ending the session discards it.
func TestQoS2Deliveries(t *testing.T) {
	for _, doFlush := range []bool{false, true} {
		t.Run(fmt.Sprint("flush=", doFlush), func(t *testing.T) {
			n := newNode(t, vfstest.NewMem(), "data")
			g := n.open()
			defer func() { n.close(g) }()

			parts, id := queue(t, g, 1, 1, kernel.RetainDay)
			publish(t, g, g.Targets(parts...), 0, 10)
			to := newQoS2Receiver()
			c := join(t, g, id, kernel.ConsumerOptions{Session: "c"}, to)
			c.Credit(6)
			to.sink.wait(t, 6)
			for i := range uint16(5) { // bind 0-4 but not 5
				c.BindQoS2(pid(100+i), 0, int64(i))
			}
			c.BindQoS2(pid(99), 0, 9) // not delivered to c
			to.waitCallbacks(t, 6, 0)

			if len(to.errs) != 1 {
				t.Fatalf("bind errors = %v, want one", to.errs)
			}

			c.AcceptQoS2(pid(101), 0, 1)
			c.AcceptQoS2(pid(102), 0, 2)
			c.RejectQoS2(pid(103), 0, 3)
			to.waitCallbacks(t, 6, 2)
			c.CompleteQoS2(pid(102))
			c.Leave()
			barrier(t, g)

			want := fmt.Sprint([]kernel.QoS2Delivery{
				{QoS2ID: pid(100), Group: kernel.QueueAddress("/", "q1")},
				{QoS2ID: pid(101), Received: true, Group: kernel.QueueAddress("/", "q1"), Offset: 1},
				{QoS2ID: pid(104), Group: kernel.QueueAddress("/", "q1"), Offset: 4},
			})

			name := kernel.SessionName("/", "c")
			restart := func() {
				if doFlush {
					_, err := g.do(soon(t), fsm.FlushCommand())
					must(t, err)
				}
				n.close(g)
				g = n.open()
			}

			for range 2 {
				if got := fmt.Sprint(g.QoS2Deliveries(name)); got != want {
					t.Fatalf("QoS2Deliveries =\n%s, want\n%s", got, want)
				}

				other := newSink() // a consumer outside the session
				o := join(t, g, id, kernel.ConsumerOptions{}, other)
				o.Credit(100)
				var packetIDs []uint64
				for _, d := range other.wait(t, 5) {
					packetIDs = append(packetIDs, d.packetID)
				}

				if !slices.Equal(packetIDs, []uint64{5, 6, 7, 8, 9}) {
					t.Fatalf("other consumer got %v, want [5 6 7 8 9]", packetIDs)
				}
				if ready, held, _ := g.Count(id); ready != 0 || held != 7 {
					t.Fatalf("got %d ready and %d unacked, want 0 and 7", ready, held)
				}

				o.Leave()
				restart()
			}

			// The session resumes.
			to = newQoS2Receiver()
			c = join(t, g, id, kernel.ConsumerOptions{Session: "c"}, to)
			var value uint64
			if ok, _ := c.Read(kernel.RecordID{Offset: 4}, func(v *kernel.View) { value = numberOf(v) }); !ok || value != 4 {
				t.Fatalf("Read at offset 4 = record %d, want 4", value)
			}
			if ok, _ := c.Read(kernel.RecordID{Offset: 10}, func(*kernel.View) {}); ok {
				t.Fatal("Read past the end offset succeeded")
			}

			c.AcceptQoS2(pid(104), 0, 4)
			to.waitCallbacks(t, 0, 1)
			c.CompleteQoS2(pid(104))
			c.CompleteQoS2(pid(101))
			c.Leave()
			restart()

			if got := g.QoS2Deliveries(name); len(got) != 1 || got[0].PacketID != 100 || got[0].Received {
				t.Fatalf("QoS2Deliveries = %v, want only packet ID 100, not received", got)
			}

			other := newSink()
			o := join(t, g, id, kernel.ConsumerOptions{AutoSettle: true}, other)
			o.Credit(100)
			other.wait(t, 5)
			must(t, g.ForgetSession(soon(t), name, 0))
			barrier(t, g)
			publish(t, g, g.Targets(parts...), 10, 11)

			if last := other.wait(t, 6)[5]; last.packetID != 10 {
				t.Fatalf("last delivery = %+v, want record 10", last)
			}
			if got := g.QoS2Deliveries(name); len(got) != 0 {
				t.Fatalf("QoS2Deliveries after ForgetSession = %v, want none", got)
			}
			o.Leave()
		})
	}
}

// TestQoS2DeliveriesOfDroppedGroup checks that packet IDs stay in use, marked as
// received, until they are completed.
func TestQoS2DeliveriesOfDroppedGroup(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer func() { n.close(g) }()

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 3)
	to := newQoS2Receiver()
	c := join(t, g, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.Credit(3)
	to.sink.wait(t, 3)
	c.BindQoS2(pid(1), 0, 0)
	c.BindQoS2(pid(2), 0, 1)
	to.waitCallbacks(t, 2, 0)
	must(t, g.DropTopic(soon(t), topicN(1), 2))
	c.BindQoS2(pid(3), 0, 2)
	c.AcceptQoS2(pid(1), 0, 0)
	to.waitCallbacks(t, 3, 1)
	c.CompleteQoS2(pid(1))
	barrier(t, g)
	name := kernel.SessionName("/", "c")
	for range 2 {
		if got := g.QoS2Deliveries(name); len(got) != 1 || got[0].PacketID != 2 || !got[0].Received {
			t.Fatalf("QoS2Deliveries = %v, want only packet ID 2, received", got)
		}
		n.close(g)
		g = n.open()
	}

	must(t, completeQoS2(g, name, pid(2)))
	barrier(t, g)
	if got := g.QoS2Deliveries(name); len(got) > 0 {
		t.Fatalf("QoS2Deliveries after CompleteQoS2 = %v, want none", got)
	}
}

// TestBindQoS2AfterDrop checks that a bind after DropTopic fails, even if the shard
// handles both in one step.
func TestBindQoS2AfterDrop(t *testing.T) {
	s := newStepped(t)
	part := s.topic(t, 1)[0]
	id := ShareGroupID(s.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1)).IDs[0])
	must(t, s.Append(s.Targets(part), numbered(1), nil, 0))
	s.commit(len(s.log.entries)-1, 1)
	to := newQoS2Receiver()
	c := join(t, s.Replica, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.Credit(1)
	s.step()
	_, err := s.prop.command(fsm.DropTopicCommand(topicN(1), 2))
	must(t, err)
	s.index++
	s.fsm.Apply([]raftgroup.Entry{{Index: s.index, Term: 1, Data: s.log.entries[len(s.log.entries)-1].data}})
	logged := len(s.log.entries)
	c.BindQoS2(pid(3), 0, 0)
	s.step()

	if !slices.Equal(to.bound, []uint16{3}) || len(to.errs) != 1 || len(s.log.entries) != logged {
		t.Fatalf("got bind results for %v, errors %v and %d new entries, want [3], one error and 0",
			to.bound, to.errs, len(s.log.entries)-logged)
	}
}

// TestAcceptQoS2IsAtomic checks that PUBREC and the record's settlement are logged in
// one entry.
func TestAcceptQoS2IsAtomic(t *testing.T) {
	s := newStepped(t)
	part := s.topic(t, 1)[0]
	id := ShareGroupID(s.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1)).IDs[0])
	must(t, s.Append(s.Targets(part), numbered(1), nil, 0))
	s.commit(len(s.log.entries)-1, 1)
	to := newQoS2Receiver()
	c := join(t, s.Replica, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.Credit(1)
	s.step()
	c.BindQoS2(pid(7), 0, 0)
	s.step()

	if len(to.bound) > 0 {
		t.Fatal("Bound was called before the commit")
	}

	s.commit(len(s.log.entries)-1, 1)
	if !slices.Equal(to.bound, []uint16{7}) {
		t.Fatalf("bound packet IDs = %v, want [7]", to.bound)
	}

	c.AcceptQoS2(pid(7), 0, 0)
	s.step()
	var r entry.Reader
	must(t, r.Reset(s.log.entries[len(s.log.entries)-1].data))
	var kinds []byte
	for r.Next() {
		kinds = append(kinds, r.Kind)
	}

	if !slices.Equal(kinds, []byte{entry.SectionSettlement, entry.SectionCommand}) || len(to.taken) > 0 {
		t.Fatalf("got section kinds %v and received IDs %v, want a settlement, a command and no IDs", kinds, to.taken)
	}

	s.commit(len(s.log.entries)-1, 1)
	if w := s.shareGroup(id).window(0); !slices.Equal(to.taken, []uint16{7}) || w.AckFloor() != 1 {
		t.Fatalf("got received IDs %v and ack floor %d, want [7] and 1", to.taken, w.AckFloor())
	}
}

// TestBindOfFencedConsumer checks that a consumer of a replaced attachment cannot bind a record,
// which is requeued.
func TestBindOfFencedConsumer(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	must(t, appendIdempotent(t, g, g.Targets(parts...), kernel.IdempotencyKey{}))
	name := kernel.SessionName("/", "c")
	_, err := g.FenceSession(soon(t), name, 2, 0)
	must(t, err)
	to := newQoS2Receiver()
	c := join(t, g, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.SetEpoch(1)
	c.Credit(1)
	to.wait(t, 1)
	c.BindQoS2(pid(1), 0, 0)
	to.waitCallbacks(t, 1, 0)
	code(t, errors.Join(to.errs...), kernel.CodeFenced)

	if got := g.QoS2Deliveries(name); len(got) > 0 {
		t.Errorf("QoS2Deliveries = %v, want none", got)
	}

	c.Credit(1)
	to.wait(t, 2)
}
