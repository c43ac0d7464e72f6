package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func (q queue) closeIf(ifUnused, ifEmpty bool) *datagrouppb.CloseResponse {
	q.f.t.Helper()
	res, err := q.f.ops.Close(soon(q.f.t), &datagrouppb.CloseRequest{Group: q.ref(), IfUnused: ifUnused, IfEmpty: ifEmpty})
	must(q.f.t, err)
	return res
}

func TestCloseChecksItsConditions(t *testing.T) {
	f := newFixture(t)
	f.failDeletions(errors.New("no catalog"))
	q := f.declare("q", kernel.Queue{})
	q.publish("a")
	m, in := q.consume(kernel.ConsumerOptions{})
	in.want(t, "a")
	if res := q.closeIf(true, true); !res.InUse || !res.NotEmpty {
		t.Fatalf("Close = %v, want in use and not empty", res)
	}

	m.Settle(kernel.Accept, 0, 0, 0)
	q.wantReady(0) // it is still open
	m.Leave()
	for range 2 { // the second is a retry, after a publish that was routed before the deletion
		if res := q.closeIf(true, true); res.InUse || res.NotEmpty {
			t.Fatalf("Close = %v, want success", res)
		}
		q.publish("late")
	}
}

// TestClosedQueueStaysClosed checks that no leader lets a client declare or consume a queue whose
// deletion from the catalog may still commit, and that any leader finishes the deletion.
func TestClosedQueueStaysClosed(t *testing.T) {
	for why, closeQueue := range map[Reason]func(queue){
		Deleted: func(q queue) { q.closeIf(false, true) },
		Unused:  func(q queue) { m, _ := q.consume(kernel.ConsumerOptions{}); m.Leave() },
	} {
		t.Run(fmt.Sprint("reason ", why), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)

			f.failDeletions(errors.New("no catalog"))
			q := f.declare("q", kernel.Queue{AutoDelete: true})
			closeQueue(q)
			_, err := f.store.Checkpoint(soon(t))
			must(t, err)
			f.failOver(f.revision())
			f.sync()

			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			_, err = f.ops.Count(ctx, &datagrouppb.CountRequest{Group: q.ref()})
			cancel()
			wantCode(t, err, kernel.CodeUnavailable)

			f.failDeletions(nil)
			_, _, err = q.tryJoin(datagroup.JoinRequest{})
			wantCode(t, err, kernel.CodeNotFound)
			q.wantExists(false, "after the refused join")
			if got := f.reasons(); got[len(got)-1] != why {
				t.Errorf("reasons = %v, want the last to be %v", got, why)
			}
		})
	}
}

func TestAutoDelete(t *testing.T) {
	for _, tc := range []struct {
		name           string
		alone          bool
		use            func(queue, datagroup.Consumer)
		now, afterWait bool // the queue exists
	}{
		{name: "stop", use: func(_ queue, m datagroup.Consumer) { m.Stop() }},
		{name: "leave", use: func(_ queue, m datagroup.Consumer) { m.Leave() }},
		{name: "lost node", now: true, use: func(_ queue, m datagroup.Consumer) { m.(datagroup.Abandoner).Abandon() }},
		{name: "failover", now: true, use: func(q queue, _ datagroup.Consumer) { q.f.failOver(q.f.revision()) }},
		{
			name:      "failover and rejoin",
			now:       true,
			afterWait: true,
			use: func(q queue, _ datagroup.Consumer) {
				q.f.failOver(q.f.revision())
				q.consume(kernel.ConsumerOptions{})
			},
		},
		{
			name:      "restart of the only node",
			alone:     true,
			now:       true,
			afterWait: true,
			use: func(q queue, _ datagroup.Consumer) {
				q.f.failOver(q.f.revision())
			},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture(t)
			f.alone = tc.alone
			if f.alone {
				f.failOver(f.revision())
			}
			q := f.declare("q", kernel.Queue{AutoDelete: true})
			pull, _ := q.consume(kernel.ConsumerOptions{Pull: true})
			pull.Leave()

			q.wantExists(true, "before the first consumer")
			m, _ := q.consume(kernel.ConsumerOptions{})
			tc.use(q, m)
			q.wantExists(tc.now, "at once")

			q.pass(time.Minute)
			q.wantExists(tc.now, "during the wait")
			q.pass(time.Hour)
			q.wantExists(tc.afterWait, "after the wait")
		})
	}
}

func TestAutomaticGroups(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	held := q.sibling("held")
	unjoined := q.sibling("unjoined")
	left := q.sibling("left")
	holder := catalog.PutHolder{Topic: q.topic.ID, Group: "held", Holder: "client"}
	f.apply(held.put(catalog.ShareGroup{Auto: true}), holder,
		unjoined.put(catalog.ShareGroup{Auto: true}), left.put(catalog.ShareGroup{Auto: true}))

	m, _ := left.consume(kernel.ConsumerOptions{})
	m.Leave()
	left.wantExists(false, "after its consumer left")

	unjoined.pass(time.Minute)
	unjoined.wantExists(true, "while its creator may join")
	unjoined.pass(time.Hour)
	unjoined.wantExists(false, "after nobody joined")

	held.pass(0)
	held.wantExists(true, "with a holder")
	f.apply(catalog.DropHolder(holder))
	wait.For(t, "the group without holders is deleted", func() bool { return !held.exists() })
	if got, want := f.reasons(), []Reason{Unsubscribed, Unsubscribed, Unsubscribed}; !slices.Equal(got, want) {
		t.Errorf("reasons = %v, want %v", got, want)
	}
}

func TestHoldersKeepExpiringQueues(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{Arguments: []kernel.Argument{{Name: "x-expires", Value: time.Hour.Milliseconds()}}})
	holder := catalog.PutHolder{Topic: q.topic.ID, Group: "q", Holder: "client"}
	f.apply(holder)
	q.pass(2 * time.Hour)
	f.apply(catalog.DropHolder(holder))
	q.pass(59 * time.Minute)

	q.wantExists(true, "59 minutes after the holder left")
	q.pass(2 * time.Minute)
	q.wantExists(false, "61 minutes after the holder left")
}

func TestProvisionalTopicExpires(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	q.topic.Queue, q.topic.ExpiresAt = nil, time.Now().Add(10*time.Millisecond)
	f.apply(catalog.PutTopic{Topic: q.topic})
	wait.For(t, "the topic is deleted", func() bool { return !q.exists() })
	if got := f.reasons(); got[0] != Provisional {
		t.Errorf("reasons = %v, want %v", got, Provisional)
	}
}
