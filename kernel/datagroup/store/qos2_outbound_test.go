package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestAbandonedQoS2Deliveries checks that a QoS 2 delivery is dead-lettered or archived,
// never redelivered, if its session ends or its packet ID is freed before PUBREC.
// Deliveries without a packet ID are requeued.
func TestAbandonedQoS2Deliveries(t *testing.T) {
	for _, deadLetter := range []bool{false, true} {
		for _, away := range []bool{false, true} { // away: no consumer is attached when the session ends
			t.Run(fmt.Sprint("deadLetter=", deadLetter, ",away=", away), func(t *testing.T) {
				n, dead := newNode(t, vfstest.NewMem(), "data"), &cemetery{stopped: away}
				n.onDeadLetters = dead.onDeadLetters
				g := n.open()
				defer func() { n.close(g) }()
				part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.DeadLetter = deadLetter }))
				publish(t, g, g.Targets(part), 0, 6)
				to := newQoS2Receiver()
				c := join(t, g, id, kernel.ConsumerOptions{Session: "c"}, to)
				c.Credit(5)
				to.sink.wait(t, 5)
				for i := range uint16(4) {
					c.BindQoS2(pid(i), 0, int64(i))
				}
				to.waitCallbacks(t, 4, 0)
				c.AcceptQoS2(pid(0), 0, 0)
				to.waitCallbacks(t, 4, 1)
				name := kernel.SessionName("/", "c")
				must(t, completeQoS2(g, name, pid(1)))
				c.Leave()
				if away {
					n.close(g)
					g = n.open()
				}

				var other *sink
				if !away {
					other = newSink()
					join(t, g, id, kernel.ConsumerOptions{AutoSettle: true}, other).Credit(100)
					other.wait(t, 2)
				}

				must(t, g.ForgetSession(soon(t), name, 0))
				if deadLetter {
					dead.wait(t, "1 rejected", "2 rejected", "3 rejected")
				}
				for range 2 {
					if !comesTrue(func() bool { return g.orphans() == 0 }) {
						t.Fatal("timed out waiting for abandoned deliveries to be rejected")
					}
					if len(g.Sessions()) > 0 || len(g.QoS2Deliveries(name)) > 0 {
						t.Fatalf("got sessions %q and QoS 2 deliveries %v, want none", g.Sessions(), g.QoS2Deliveries(name))
					}
					if away {
						n.close(g)
						g = n.open()
					}
				}

				if other == nil {
					other = newSink()
					join(t, g, id, kernel.ConsumerOptions{AutoSettle: true}, other).Credit(100)
				}

				publish(t, g, g.Targets(part), 6, 7)
				var packetIDs []uint64
				for _, d := range other.wait(t, 3) {
					packetIDs = append(packetIDs, d.packetID)
				}
				if !slices.Equal(packetIDs, []uint64{4, 5, 6}) {
					t.Fatalf("other consumer got %v, want [4 5 6]", packetIDs)
				}

				barrier(t, g)
				if ready, held, _ := g.Count(id); ready != 0 || held != 0 {
					t.Fatalf("got %d ready and %d unacked, want 0 and 0", ready, held)
				}
			})
		}
	}
}

// TestAbandonedQoS2DeliveriesAfterFailover ends a session in the last entry of a term.
// The next leader must reject the session's records before it delivers any.
func TestAbandonedQoS2DeliveriesAfterFailover(t *testing.T) {
	s := newStepped(t)
	part := s.topic(t, 1)[0]
	id := ShareGroupID(s.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1)).IDs[0])
	for i := range uint64(2) {
		must(t, s.Append(s.Targets(part), numbered(i), nil, 0))
		s.commit(len(s.log.entries)-1, 1)
	}

	s.command(t, fsm.AppendQoS2Run(fsm.QoS2Command(nil), "s", 1, fsm.AppendBind(nil, pid(1), 0, id, part, 0)))
	s.command(t, fsm.ForgetCommand("s", 0))
	s.step()
	w := s.shareGroup(id).window(0)
	if w.Settled(0) || s.orphans() != 1 {
		t.Fatal("abandoned delivery was settled before its rejection was committed")
	}

	s.onUnlead()
	s.step()
	s.log.term = 2
	s.onLead(2)
	to := newSink()
	join(t, s.Replica, id, kernel.ConsumerOptions{}, to).Credit(10)
	s.step()

	if got := to.wait(t, 1); got[0].packetID != 1 {
		t.Fatalf("deliveries = %+v, want record 1 first", got)
	}
}

func TestEndOfASessionKeepsTheBindingsOfItsSuccessor(t *testing.T) {
	s := newStepped(t)
	part := s.topic(t, 1)[0]
	id := ShareGroupID(s.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1)).IDs[0])
	for i := range uint64(2) {
		must(t, s.Append(s.Targets(part), numbered(i), nil, 0))
		s.commit(len(s.log.entries)-1, 1)
	}

	to := newQoS2Receiver()
	c := join(t, s.Replica, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.Credit(2)
	s.step()
	c.BindQoS2(pid(0), 0, 0)
	s.step()
	s.commit(len(s.log.entries)-1, 1)

	// The second record is bound while the end of the session is not yet applied.
	next := len(s.log.entries)
	_, err := s.prop.command(fsm.ForgetCommand(c.session, 0))
	must(t, err)
	c.BindQoS2(pid(1), 0, 1)
	s.step()
	for ; next < len(s.log.entries); next++ {
		s.commit(next, 1)
		s.prop.settleTimeout()
	}

	to.waitCallbacks(t, 2, 0)
	if ready, held, _ := s.Count(id); ready != 0 || held != 1 {
		t.Errorf("records: got %d ready and %d held, want 0 and 1", ready, held)
	}
}

// Raft refuses a bind during a leadership transfer that then fails, so the record is delivered and bound
// again. The consumer repeats both binds at the next leader, and its client gets a PUBLISH for each success.
func TestRepeatedBindGivesARecordNoSecondPacketID(t *testing.T) {
	s := newStepped(t)
	part := s.topic(t, 1)[0]
	spec := ShareGroupSpec{Address: kernel.ShareGroupAddress{Tenant: "/"}, Topic: topicN(1), FromStart: true}
	id := ShareGroupID(s.command(t, fsm.CreateShareGroupCommand(spec, 1)).IDs[0])
	must(t, s.Append(s.Targets(part), numbered(0), nil, 0))
	next := len(s.log.entries) - 1
	commitAll := func() {
		s.step()
		for s.prop.settleTimeout(); next < len(s.log.entries); next++ {
			s.commit(next, s.log.term)
			s.prop.settleTimeout()
		}
	}
	commitAll()

	to := newQoS2Receiver()
	c := join(t, s.Replica, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.Credit(2)
	commitAll()

	refused, committed := pid(1), pid(2)
	c.BindQoS2(refused, 0, 0)
	s.step()
	s.log.entries[next].failed(raftgroup.ErrNotApplied)
	next++
	commitAll()
	to.sink.wait(t, 2)
	c.BindQoS2(committed, 0, 0)
	commitAll()

	s.onUnlead()
	s.step()
	s.log.term = 2
	s.onLead(2)
	to = newQoS2Receiver()
	c = join(t, s.Replica, id, kernel.ConsumerOptions{Session: "c"}, to)
	c.BindQoS2(refused, 0, 0)
	c.BindQoS2(committed, 0, 0)
	commitAll()

	to.waitCallbacks(t, 2, 0)
	if got := s.QoS2Deliveries(c.session); len(got) != 1 || got[0].QoS2ID != committed {
		t.Errorf("deliveries of the session: got %+v, want only %+v", got, committed)
	}
	if len(to.errs) != 1 || to.errs[0] != errNotHeld {
		t.Errorf("errors of the repeated binds: got %v, want only %v", to.errs, errNotHeld)
	}
}

// boundQueue is a stepped replica with one record, which a consumer with a session has received.
type boundQueue struct {
	*stepped
	id   ShareGroupID
	next int // the first entry that is not committed
	to   *qos2Receiver
	c    *Consumer
}

func newBoundQueue(t *testing.T) *boundQueue {
	q := &boundQueue{stepped: newStepped(t), to: newQoS2Receiver()}
	part := q.topic(t, 1)[0]
	spec := ShareGroupSpec{Address: kernel.ShareGroupAddress{Tenant: "/"}, Topic: topicN(1), FromStart: true}
	q.id = ShareGroupID(q.command(t, fsm.CreateShareGroupCommand(spec, 1)).IDs[0])
	must(t, q.Append(q.Targets(part), numbered(0), nil, 0))
	q.next = len(q.log.entries) - 1
	q.commitAll()

	q.c = join(t, q.Replica, q.id, kernel.ConsumerOptions{Session: "c"}, q.to)
	q.c.Credit(1)
	q.commitAll()
	q.to.sink.wait(t, 1)
	return q
}

func (q *boundQueue) commitAll() {
	q.step()
	for q.prop.settleTimeout(); q.next < len(q.log.entries); q.next++ {
		q.commit(q.next, q.log.term)
		q.prop.settleTimeout()
	}
}

func TestBindThatIsRepeatedBeforeItsCommitSucceeds(t *testing.T) {
	q := newBoundQueue(t)
	q.c.BindQoS2(pid(1), 0, 0)
	q.step()
	q.c.Suspend()

	to := newQoS2Receiver()
	c, err := q.c.Resume(kernel.ConsumerOptions{Session: "c"}, []kernel.RecordID{{}}, to)
	must(t, err)
	c.BindQoS2(pid(1), 0, 0)
	q.commitAll()

	to.waitCallbacks(t, 1, 0)
	if len(to.errs) > 0 {
		t.Errorf("errors of the repeated bind: got %v, want none", to.errs)
	}
	if got := q.QoS2Deliveries(c.session); len(got) != 1 || got[0].QoS2ID != pid(1) {
		t.Errorf("deliveries of the session: got %+v, want only %+v", got, pid(1))
	}
	if got := q.shareGroup(q.id).binding; len(got) > 0 {
		t.Errorf("binds in flight after their commit: got %v, want none", got)
	}
}

func TestAcceptFromAnEarlierTermIsNotConfirmed(t *testing.T) {
	q := newBoundQueue(t)
	q.c.BindQoS2(pid(1), 0, 0)
	q.commitAll()

	q.onUnlead()
	q.step()
	q.log.term = 2
	q.onLead(2)
	q.step()
	q.c.AcceptQoS2(pid(1), 0, 0)
	q.commitAll()

	if settled := q.shareGroup(q.id).window(0).Settled(0); len(q.to.taken) > 0 && !settled {
		t.Errorf("confirmed accepts: got %v, want none, because the record is not settled", q.to.taken)
	}
}

// orphans counts the abandoned QoS 2 deliveries that are not yet rejected.
func (rep *Replica) orphans() (n int) {
	for _, name := range rep.fsm.Sessions() {
		if fsm.IsAbandonedName(name) {
			n += len(rep.QoS2Deliveries(name))
		}
	}
	return n
}

// deliveriesOf returns a session's outbound QoS 2 deliveries by packet ID.
func (rep *Replica) deliveriesOf(session string) map[uint16]*kernel.QoS2Delivery {
	byID := make(map[uint16]*kernel.QoS2Delivery)
	for _, d := range rep.QoS2Deliveries(session) {
		byID[d.PacketID] = &d
	}
	return byID
}
