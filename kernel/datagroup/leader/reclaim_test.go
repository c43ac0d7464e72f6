package leader

import (
	"context"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// The otherNodes processes from otherProcess on run on other nodes.
const (
	otherProcess = kernel.ProcessID(77)
	otherNodes   = 3
)

func connectionOf(id kernel.ProcessID) kernel.ConnectionID { return kernel.ConnectionID(id) << 32 }

// beginClaims replaces the leader with one that waits for otherProcess.
func (f *fixture) beginClaims() {
	f.t.Helper()
	f.apply(catalog.Process{ID: otherProcess, Node: "other"})
	rejoined := make(chan struct{})
	f.rejoined = rejoined
	f.awaitNode = func(ctx context.Context, _ kernel.ProcessID) {
		select {
		case <-rejoined:
		case <-ctx.Done():
		}
	}
	f.failOver(f.revision())
}

func (f *fixture) endClaims() {
	close(f.rejoined)
	<-f.leader.claimsEnded
}

// rejoin joins with ample credit, as a consumer of the previous leader.
func (q queue) rejoin(opt kernel.ConsumerOptions, held ...int64) *inbox {
	q.f.t.Helper()
	req := datagroup.JoinRequest{Options: opt, Rejoin: datagroup.LaterJoin}
	for _, offset := range held {
		req.Held = append(req.Held, kernel.RecordID{Offset: offset})
	}
	m, in, err := q.tryJoin(req)
	must(q.f.t, err)
	m.Credit(1000)
	return in
}

// inFlight declares a queue whose records a and b have been delivered.
func (f *fixture) inFlight(name string, arguments ...kernel.Argument) queue {
	q := f.declare(name, kernel.Queue{Arguments: arguments})
	_, in := q.consume(kernel.ConsumerOptions{})
	q.publish("a")
	in.want(f.t, "a")
	q.publish("b")
	in.want(f.t, "a", "b")
	return q
}

// fence fences otherProcess, and returns once the store knows. It must be the only awaited process.
func (f *fixture) fence() {
	f.t.Helper()
	wait.For(f.t, "only one process is awaited", func() bool { return f.leader.awaited.ids.Load() != nil })
	before := f.leader.awaited.ids.Load()
	f.apply(catalog.FenceProcess{ID: otherProcess, Fenced: true})
	wait.For(f.t, "the leader knows the fence", func() bool { return f.leader.awaited.ids.Load() != before })
}

// consumeAt is consume for a client of a process.
func (q queue) consumeAt(id kernel.ProcessID, opt kernel.ConsumerOptions) (datagroup.Consumer, *inbox) {
	q.f.t.Helper()
	m, in, err := q.tryJoin(datagroup.JoinRequest{Options: opt, Connection: connectionOf(id)})
	must(q.f.t, err)
	m.Credit(1000)
	return m, in
}

func TestClaimsOfTheOnlyHolderKeepTheOrderUntilItEnds(t *testing.T) {
	f := newFixture(t)
	q := f.inFlight("q")
	f.beginClaims()
	q.publish("c")
	_, in := q.consume(kernel.ConsumerOptions{})
	q.rejoin(kernel.ConsumerOptions{Priority: -1}, 0)
	f.fence()

	q.wantReady(2)
	f.apply(catalog.EndProcess{ID: otherProcess})
	in.want(t, "b", "c")
}

func TestSilentHolderKeepsItsRecordsWhileOthersGetNewOnes(t *testing.T) {
	for _, queueType := range []kernel.QueueType{kernel.Classic, kernel.Quorum} {
		f := newFixture(t)
		q := f.declare("q", kernel.Queue{Type: queueType})
		_, silent := q.consume(kernel.ConsumerOptions{})
		q.publish("a")
		q.publish("b")
		silent.want(t, "a", "b")

		f.beginClaims()
		f.fence()
		_, in := q.consumeAt(otherProcess+1, kernel.ConsumerOptions{Priority: 1})
		q.publish("c")
		in.want(t, "c")
		if lost := q.rejoin(kernel.ConsumerOptions{}, 0).lost; len(lost) > 0 {
			t.Errorf("lost = %v, want none", lost)
		}

		f.endClaims()
		in.want(t, "c", "b")
	}
}

func TestClaimsWaitOnlyForHolders(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	left, _ := q.consume(kernel.ConsumerOptions{Priority: -1})
	_, in := q.consumeAt(otherProcess+1, kernel.ConsumerOptions{})
	q.publish("a")
	in.want(t, "a")

	left.Leave()
	wait.Equal(t, "the process without consumers is no holder", 1, func() int {
		info, _ := f.store.ShareGroupByName(q.topic.ID, q.name)
		return len(info.Holders)
	})

	f.beginClaims()
	_, in = q.consumeAt(otherProcess+2, kernel.ConsumerOptions{Exclusive: true})
	in.want(t, "a")
}

func TestClaimsOfAProcessThatIsNoHolderAreRefused(t *testing.T) {
	f := newFixture(t)
	q := f.inFlight("q")
	f.beginClaims()
	_, in, err := q.tryJoin(datagroup.JoinRequest{
		Connection: connectionOf(otherProcess + 1),
		Rejoin:     datagroup.LaterJoin,
		Held:       []kernel.RecordID{{}},
	})
	must(t, err)

	if len(in.lost) != 1 {
		t.Errorf("lost = %v, want the record", in.lost)
	}
	if lost := q.rejoin(kernel.ConsumerOptions{}, 0, 1).lost; len(lost) > 0 {
		t.Errorf("the holder has lost %v, want none", lost)
	}
}

func TestClaimOfARecordThatTheHolderHasSettledIsNoLoss(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	m, in := q.consume(kernel.ConsumerOptions{})
	q.publish("a")
	in.want(t, "a")

	must(t, m.Commit(soon(t), []kernel.Ack{{Outcome: kernel.Accept}}))
	f.beginClaims()
	if lost := q.rejoin(kernel.ConsumerOptions{}, 0).lost; len(lost) > 0 {
		t.Errorf("lost = %v, want none", lost)
	}
}

func TestClaimsDelayOnlyQueuesWithUnclaimedRecords(t *testing.T) {
	f := newFixture(t)
	claimed, idle := f.inFlight("claimed"), f.declare("idle", kernel.Queue{})
	idle.publish("c")
	f.beginClaims()
	_, in := idle.consume(kernel.ConsumerOptions{})
	in.want(t, "c")
	claimed.publish("c")
	claimed.rejoin(kernel.ConsumerOptions{}, 0, 1).want(t, "c")
}

func TestClaimsPrecedeLengthLimits(t *testing.T) {
	f := newFixture(t)
	q := f.inFlight("q", kernel.Argument{Name: "x-max-length", Value: int64(1)})
	f.beginClaims()
	if in := q.rejoin(kernel.ConsumerOptions{}, 0, 1); len(in.lost) > 0 {
		t.Errorf("lost = %v, want none", in.lost)
	}
}

func TestClaimsSurviveALeaderThatStopsDuringThePeriod(t *testing.T) {
	f := newFixture(t)
	q := f.inFlight("q", kernel.Argument{Name: "x-max-length", Value: int64(1)})
	f.beginClaims()
	f.sync()
	f.host.Close()
	info, _ := f.store.ShareGroupByName(q.topic.ID, q.name)

	if ready, _, _ := f.store.Count(info.ID); ready != 2 {
		t.Fatalf("the store has %d unclaimed records after its leader has stopped, want 2", ready)
	}

	f.failOver(f.revision())
	if in := q.rejoin(kernel.ConsumerOptions{}, 0, 1); len(in.lost) > 0 {
		t.Errorf("lost = %v, want none", in.lost)
	}
}

func TestClaimsKeepTheActiveConsumer(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{Arguments: []kernel.Argument{{Name: "x-single-active-consumer", Value: true}}})
	q.consume(kernel.ConsumerOptions{})
	q.publish("a")
	f.beginClaims()
	f.store.EndClaims(f.leader.term - 1)
	q.rejoin(kernel.ConsumerOptions{Priority: 1})
	id, err := f.leader.ShareGroup(q.topic.ID, q.name)
	must(t, err)

	if _, active := f.store.ActiveTag(id); active {
		t.Fatal("a standby consumer is active during the claim period, want none")
	}
	q.rejoin(kernel.ConsumerOptions{WasActive: true}).want(t, "a")
}

func TestClaimsKeepTheExclusiveConsumer(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	exclusive := kernel.ConsumerOptions{Exclusive: true}
	q.consume(exclusive)
	f.beginClaims()
	f.sync()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()

	if _, err := f.leader.Join(ctx, &datagroup.JoinRequest{Topic: q.topic.ID, Group: q.name},
		&inbox{}); !kernel.UnavailableOrUnknown(err) {
		t.Fatalf("Join of a new consumer = %v, want it to wait", err)
	}

	q.rejoin(exclusive)
	f.endClaims()
	_, _, err := q.tryJoin(datagroup.JoinRequest{})
	wantCode(t, err, kernel.CodeAccessRefused)
}

func TestClaimsAfterThePeriodAreRefused(t *testing.T) {
	f := newFixture(t)
	q := f.inFlight("q")
	f.beginClaims()
	f.endClaims()
	_, _, err := q.tryJoin(datagroup.JoinRequest{Options: kernel.ConsumerOptions{Exclusive: true}, Rejoin: datagroup.LaterJoin})
	wantCode(t, err, kernel.CodeFenced)

	in := q.rejoin(kernel.ConsumerOptions{}, 0, 1)
	if len(in.lost) != 2 {
		t.Errorf("lost = %v, want both records", in.lost)
	}
	in.want(t, "a", "b")
}

// A node that was cut off from one leader may return during the claim period of a later one.
func TestReplacedExclusiveConsumerIsCancelledByALaterLeader(t *testing.T) {
	old := kernel.ConsumerOptions{Exclusive: true, Tag: "old"}
	for _, c := range []struct {
		name               string
		exclusive, newTerm bool // of the consumer that replaces it
	}{
		{"exclusive consumer of the next leader", true, true},
		{"shared consumer of the next leader", false, true},
		{"exclusive consumer of the same leader", true, false},
		{"shared consumer of the same leader", false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			q := f.declare("q", kernel.Queue{})
			m, _ := q.consume(old)
			if c.newTerm {
				f.beginClaims()
				f.endClaims()
			} else {
				m.(datagroup.Abandoner).Abandon()
			}

			current := kernel.ConsumerOptions{Exclusive: c.exclusive, Tag: "current"}
			q.consume(current)
			f.beginClaims()
			_, _, err := q.tryJoin(datagroup.JoinRequest{Options: old, Rejoin: datagroup.LaterJoin})
			wantCode(t, err, kernel.CodeFenced)

			q.publish("a")
			q.rejoin(current).want(t, "a")
		})
	}
}

func TestReplacedSharedConsumerDoesNotDisplaceTheExclusiveOne(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	shared, _ := q.consume(kernel.ConsumerOptions{})
	shared.(datagroup.Abandoner).Abandon()
	exclusive := kernel.ConsumerOptions{Exclusive: true}
	q.consume(exclusive)
	f.beginClaims()
	_, _, err := q.tryJoin(datagroup.JoinRequest{Rejoin: datagroup.LaterJoin})

	wantCode(t, err, kernel.CodeAccessRefused)
	q.publish("a")
	q.rejoin(exclusive).want(t, "a")
}
