package leader

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// TestAppendsWaitForTheView checks that appends to a topic that the leader does not know yet are
// neither taken for deleted nor overtaken, and do not depend on the caller's buffer.
func TestAppendsWaitForTheView(t *testing.T) {
	f := newFixture(t)
	old := f.declare("old", kernel.Queue{})
	old.publish("first")
	onlyOld := old.targets()
	f.lag()
	fresh := f.declare("fresh", kernel.Queue{})
	both := fresh.targets()
	both.Partitions = append(both.Partitions, onlyOld.Partitions...)

	done, r := make(outcomes, 4), &kernel.Record{Value: []byte{0}}
	for i, targets := range []*datagroup.Targets{both, onlyOld, both, onlyOld} {
		r.Value[0] = byte('a' + i)
		must(t, f.leader.Append(&datagroup.Append{Targets: targets, Record: r}, done, 0))
	}

	if old.f.store.Length(old.topic.ID) != 1 || len(done) > 0 {
		t.Fatal("an append was stored or confirmed before the view had its topic")
	}

	f.catchUp()
	for range cap(done) {
		must(t, done.next(t).Err)
	}
	_, in := old.consume(kernel.ConsumerOptions{})
	in.want(t, "first", "a", "b", "c", "d")

	_, in = fresh.consume(kernel.ConsumerOptions{})
	in.want(t, "a", "c")
}

func TestDelayedAppendsEndWithTheTerm(t *testing.T) {
	f := newFixture(t)
	f.lag()
	q, done := f.declare("q", kernel.Queue{}), make(outcomes, 1)
	must(t, f.leader.Append(&datagroup.Append{Targets: q.targets(), Record: &kernel.Record{}}, done, 0))
	f.failOver(f.revision())
	wantCode(t, done.next(t).Err, kernel.CodeUnavailable)
	q.wantReady(0)
}

func TestAppendToDeletedTopic(t *testing.T) {
	f := newFixture(t)
	kept, gone := f.declare("kept", kernel.Queue{}), f.declare("gone", kernel.Queue{})
	targets := gone.targets()
	targets.Partitions = append(targets.Partitions, kept.targets().Partitions...)
	f.apply(catalog.DropTopic{ID: gone.topic.ID})
	done := make(outcomes, 1)
	must(t, f.leader.Append(&datagroup.Append{Targets: targets, Record: &kernel.Record{}}, done, 0))
	must(t, done.next(t).Err)

	kept.wantReady(1)
	if n := f.discards.Count(kernel.DiscardDeleted); n != 1 {
		t.Errorf("%d records counted as discarded, want 1", n)
	}
}

// TestFailoverToAnyView runs a history of creations and deletions, fails over after each step to a
// leader with each earlier view, and checks that the store loses nothing and ends up as the catalog.
func TestFailoverToAnyView(t *testing.T) {
	var q, other queue
	steps := []struct {
		change     func(f *fixture)
		own, other int64 // ready after the step's publish; -1 if the group does not exist
	}{
		{func(f *fixture) { q = f.declare("q", kernel.Queue{}); other = q.sibling("other") }, 1, -1},
		{func(f *fixture) { f.apply(other.put(catalog.ShareGroup{})) }, 2, 1},
		{func(f *fixture) { f.apply(other.put(catalog.ShareGroup{Owner: true})) }, 3, 2},
		{func(f *fixture) {
			f.apply(catalog.DropShareGroup{Topic: q.topic.ID, Group: "other"})
			f.apply(other.put(catalog.ShareGroup{Owner: true}))
		}, 4, 1},
		{func(f *fixture) {
			f.apply(catalog.DropTopic{ID: q.topic.ID})
			q = f.declare("q", kernel.Queue{})
			other = q.sibling("other")
		}, 1, -1},
	}
	for _, stored := range []bool{false, true} {
		t.Run(fmt.Sprint("stored by the old leader: ", stored), func(t *testing.T) {
			f := newFixture(t)
			first := f.revision()
			for _, step := range steps {
				if !stored {
					f.lag()
					step.change(f)
					f.failOver(f.revision())
				} else {
					step.change(f)
				}
				q.publish("m")
				for revision, last := first, f.revision(); revision <= last; revision++ {
					f.failOver(revision)
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
					_, _ = f.ops.Sync(ctx, &datagrouppb.SyncRequest{}) // it times out if the view is too old
					cancel()
					if info, _ := f.store.ShareGroupByName(q.topic.ID, "other"); step.other > 0 {
						if spec, _ := f.state().ShareGroup(q.topic.ID, "other"); info.Spec.Owner != spec.Owner {
							t.Fatalf("a view at revision %d set owner to %v", revision, info.Spec.Owner)
						}
					}

					f.catchUp()
					f.sync()
					q.wantReady(step.own)

					groups := 1
					if step.other >= 0 {
						other.wantReady(step.other)
						groups++
					}

					if topics, got := len(f.store.Topics()), len(f.store.ShareGroups()); topics != 1 || got != groups {
						t.Fatalf("the store has %d topics and %d share groups, want 1 and %d", topics, got, groups)
					}
				}
			}
		})
	}
}

// TestCatalogLosesCommands checks that the store follows a catalog that a recovery has set back,
// although its revisions are higher.
func TestCatalogLosesCommands(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	kept, other := f.revision(), q.sibling("other")
	for range 10 {
		f.declare(fmt.Sprint("lost", f.revision()), kernel.Queue{})
	}
	f.apply(other.put(catalog.ShareGroup{}), q.put(catalog.ShareGroup{FromStart: true}))
	q.topic.Retention = kernel.RetainWeek
	f.apply(catalog.PutTopic{Topic: q.topic})
	f.sync()
	q.publish("a")

	f.stop()
	f.log = f.log[:kept+1]
	f.start(kept)
	f.apply(other.put(catalog.ShareGroup{}))
	f.sync()
	q.wantReady(1)
	other.wantReady(0)

	own, _ := f.store.ShareGroupByName(q.topic.ID, "q")
	if topics := f.store.Topics(); len(topics) != 1 || topics[0].Partitions[0].Retention != kernel.RetainUsed || !own.Spec.Owner {
		t.Errorf("the store has %+v and %+v, want only q as it was declared", topics, own)
	}
}

func TestChangesReachTheStore(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	for _, value := range []string{"a", "b", "c"} {
		q.publish(value)
	}
	f.apply(catalog.PutPolicy{Policy: kernel.Policy{
		Tenant:     kernel.DefaultTenant,
		Name:       "p",
		ApplyTo:    kernel.PolicyQueues,
		Definition: []kernel.Argument{{Name: "max-length", Value: int64(2)}},
	}})
	q.wantReady(2)

	q.topic.Partitions, q.topic.Retention = 3, kernel.RetainWeek
	f.apply(catalog.PutTopic{Topic: q.topic})
	f.sync()
	info, _ := f.store.Topic(q.topic.ID)
	if len(info.Partitions) != 3 || info.Partitions[0].Retention != kernel.RetainWeek ||
		info.Partitions[2].Retention != kernel.RetainWeek {
		t.Errorf("partitions = %+v, want 3 that are retained for a week", info.Partitions)
	}

	_, in := q.consume(kernel.ConsumerOptions{})
	_, replay := q.consume(kernel.ConsumerOptions{Replay: &kernel.Replay{From: kernel.Position{Kind: kernel.AtEnd}}})
	f.apply(catalog.DropTopic{ID: q.topic.ID})
	in.wantEnded(t, kernel.CodeDropped)
	replay.wantEnded(t, kernel.CodeDropped)
}

// TestManyShareGroups checks that share groups are created in few commits, and that a new leader
// neither writes for them nor compares them before it serves.
func TestManyShareGroups(t *testing.T) {
	slow.Skip(t)
	const n = 50_000
	f := newFixture(t)
	big, small := f.declare("big", kernel.Queue{}), f.declare("small", kernel.Queue{})
	ops := make([]catalog.Op, n)
	for i := range ops {
		ops[i] = big.sibling("$route/" + strconv.Itoa(i)).put(catalog.ShareGroup{Owner: true})
	}
	f.apply(ops...)
	f.sync()

	if groups, entries := len(f.store.ShareGroups()), f.store.Metrics().Entries.Load(); groups != n+2 || entries > 100 {
		t.Fatalf("%d share groups took %d entries, want %d in at most 100", groups, entries, n+2)
	}

	began := time.Now()
	f.host.Lead(1, f.store, f.leader.term)
	wait.For(t, "the leader serves", func() (ok bool) {
		f.leader, ok = f.host.Leader(location)
		return ok
	})

	small.publish("m")
	t.Logf("first confirm after %v", time.Since(began))
	entries := f.store.Metrics().Entries.Load()
	f.sync()
	t.Logf("pass complete after %v", time.Since(began))
	if more := f.store.Metrics().Entries.Load() - entries; more > 0 || len(f.leader.groups) > 0 {
		t.Errorf("the new leader wrote %d entries and tracks %d share groups, want none", more, len(f.leader.groups))
	}
}
