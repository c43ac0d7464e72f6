package leader

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

func TestLaterEpochReplacesConsumer(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	q.publish("a")
	q.publish("b")
	session := kernel.ConsumerOptions{Session: "client"}
	old, in, err := q.tryJoin(datagroup.JoinRequest{Options: session, SessionEpoch: 1})
	must(t, err)
	old.Credit(1)

	in.want(t, "a")
	_, other := q.consume(kernel.ConsumerOptions{})
	other.want(t, "b")

	_, next, err := q.tryJoin(datagroup.JoinRequest{Options: session, SessionEpoch: 2, Held: []kernel.RecordID{{Offset: 1}}})
	must(t, err)
	in.wantEnded(t, kernel.CodeFenced)
	if want := []kernel.RecordID{{Offset: 1}}; !slices.Equal(next.lost, want) {
		t.Errorf("lost = %v, want %v", next.lost, want)
	}
	other.want(t, "b", "a")

	_, _, err = q.tryJoin(datagroup.JoinRequest{Options: session, SessionEpoch: 1})
	wantCode(t, err, kernel.CodeFenced)
}

func TestYieldPausesDelivery(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	_, in := q.consume(kernel.ConsumerOptions{})
	resume := f.host.Yield(soon(t), 1)
	q.publish("a")
	q.wantReady(1)
	resume()
	in.want(t, "a")
}

// A newly elected leader must not start to accept publishes during a leadership transfer, because
// Raft would reject them.
func TestYieldDelaysNewLeader(t *testing.T) {
	f := newFixture(t)
	l, _ := f.host.Leader(location)
	f.host.Lead(1, nil, 0)
	resume := f.host.Yield(soon(t), 1)
	f.host.Lead(1, f.store, l.Term())
	wait.For(t, "the new leader serves or waits for the transfer", func() bool {
		if _, serves := f.host.Leader(location); serves {
			return true
		}
		start := f.host.startLock(1)

		if !start.TryRLock() {
			return true
		}
		start.RUnlock()
		return false
	})
	if _, serves := f.host.Leader(location); serves {
		t.Error("the new leader serves during a transfer, want it to wait")
	}

	resume()
	wait.For(t, "the leader serves after the failed transfer", func() bool {
		_, serves := f.host.Leader(location)
		return serves
	})
}

func TestRepeatedPurgeSparesNewerRecords(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	q.publish("old")
	progress, err := f.ops.Progress(soon(t), q.ref())
	must(t, err)

	for _, want := range []int64{1, 0} {
		res, err := f.ops.Purge(soon(t), &datagrouppb.PurgeRequest{
			Group: q.ref(),
			Below: map[int32]int64{0: progress.Partitions[0].End},
		})
		must(t, err)
		if res.Purged != want {
			t.Errorf("purged %d records, want %d", res.Purged, want)
		}
		q.publish("new")
	}
	q.wantReady(2)
}

func TestCheckCapacity(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{
		Arguments: []kernel.Argument{{Name: "x-max-length", Value: int64(1)}, {Name: "x-overflow", Value: "reject-publish"}},
	})
	req := &datagrouppb.CheckCapacityRequest{
		Partitions: []*datagrouppb.TopicPartition{{Topic: q.topic.ID[:]}},
		Revision:   f.revision(),
		Record:     &kernelpb.Record{},
	}

	ops := f.remote().Ops(location)
	_, err := ops.CheckCapacity(soon(t), req)
	must(t, err)
	q.publish("a")
	if _, err := ops.CheckCapacity(soon(t), req); !errors.Is(err, kernel.ErrQueueFull) {
		t.Errorf("CheckCapacity of a full queue = %v, want %v", err, kernel.ErrQueueFull)
	}
}

// Without its lease a leader may have been replaced by one that has an exclusive consumer.
func TestJoinWaitsForLease(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	f.sync()
	req := datagroup.JoinRequest{Topic: q.topic.ID, Group: q.name, Options: kernel.ConsumerOptions{Exclusive: true}}
	f.lapsed.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()

	if _, err := f.leader.Join(ctx, &req, &inbox{}); !kernel.UnavailableOrUnknown(err) {
		t.Fatalf("Join without a lease: got %v, want an error that the caller retries", err)
	}

	f.lapsed.Store(false)
	q.consume(req.Options)
}
