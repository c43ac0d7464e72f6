package leader

import (
	"regexp"
	"runtime/pprof"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// stallCommits replaces the leader with one that commits nothing until the test ends.
func (f *fixture) stallCommits() {
	f.t.Helper()
	fs := vfstest.NewFault(f.fs)
	f.fs = fs
	f.stalled = true
	f.failOver(f.revision())
	f.sync()
	ended := f.t.Context().Done()
	fs.Add(vfstest.Rule{Op: vfstest.OpSync, Before: func(vfstest.Op, string) { <-ended }})
}

// startJoin joins in the background. The channel buffers the result.
func (q queue) startJoin(opt kernel.ConsumerOptions) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, _, err := q.tryJoin(datagroup.JoinRequest{Options: opt})
		result <- err
	}()
	return result
}

// waitingJoin matches a stack in which enterAndLog itself calls Lock or RLock.
var waitingJoin = regexp.MustCompile(`sync\.\(\*\w+\)\.R?Lock\+.*\n.*\.enterAndLog\+`)

// joinIsWaiting reports whether a join waits for shareGroup.entering. It reads the goroutines'
// stacks, because synctest.Wait does not count a goroutine that waits for a mutex as blocked.
func joinIsWaiting(t testing.TB) bool {
	t.Helper()
	var stacks strings.Builder
	must(t, pprof.Lookup("goroutine").WriteTo(&stacks, 1))
	return waitingJoin.MatchString(stacks.String())
}

// A leader that is cut off cannot commit the join of an exclusive consumer, or that of the first
// consumer of an auto-delete queue.
func TestUncommittedJoinDoesNotRefuseAnotherConsumer(t *testing.T) {
	for _, c := range []struct {
		name                            string
		autoDelete                      bool
		firstExclusive, secondExclusive bool
	}{
		{name: "exclusive after exclusive", firstExclusive: true, secondExclusive: true},
		{name: "shared after exclusive", firstExclusive: true},
		{name: "exclusive after shared on an auto-delete queue", autoDelete: true, secondExclusive: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			q := f.declare("q", kernel.Queue{AutoDelete: c.autoDelete})
			f.stallCommits()
			id, err := f.leader.ShareGroup(q.topic.ID, q.name)
			must(t, err)

			first := q.startJoin(kernel.ConsumerOptions{Exclusive: c.firstExclusive, Tag: "first"})
			wait.Equal(t, "the first consumer has entered the store", 1, func() int { return len(f.leader.Consumers(id)) })
			second := q.startJoin(kernel.ConsumerOptions{Exclusive: c.secondExclusive, Tag: "second"})
			wait.For(t, "the second join waits or has returned", func() bool { return len(second) > 0 || joinIsWaiting(t) })
			f.host.Lead(1, f.store, 0)
			wait.For(t, "both joins have returned", func() bool { return len(first) > 0 && len(second) > 0 })

			if err := <-first; err == nil {
				t.Error("first Join without a commit = nil, want an error")
			}
			if err := <-second; !kernel.UnavailableOrUnknown(err) {
				t.Errorf("second Join = %v, want an error that lets it retry at the next leader", err)
			}
			if _, _, consumers := f.store.Count(id); consumers != 0 {
				t.Errorf("consumers in the store after both joins failed = %d, want 0", consumers)
			}
		})
	}
}

func TestPullDoesNotWaitForAnUncommittedJoin(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	f.stallCommits()
	id, err := f.leader.ShareGroup(q.topic.ID, q.name)
	must(t, err)
	exclusive := q.startJoin(kernel.ConsumerOptions{Exclusive: true})
	wait.Equal(t, "the exclusive consumer has entered the store", 1, func() int { return len(f.leader.Consumers(id)) })

	pull := q.startJoin(kernel.ConsumerOptions{Pull: true})
	wait.For(t, "the pull waits or has returned", func() bool { return len(pull) > 0 || joinIsWaiting(t) })
	if len(pull) == 0 {
		t.Error("Join of a pull waits for the commit of an exclusive consumer, want it to return")
	} else if err := <-pull; err != nil {
		t.Errorf("Join of a pull = %v, want nil", err)
	}

	f.host.Lead(1, f.store, 0)
	<-exclusive
}

// The first consumer of another node needs a commit even if it is not exclusive.
func TestUncommittedHolderDoesNotRefuseAnotherConsumer(t *testing.T) {
	f := newFixture(t)
	q := f.declare("q", kernel.Queue{})
	f.stallCommits()
	id, err := f.leader.ShareGroup(q.topic.ID, q.name)
	must(t, err)
	first := make(chan error, 1)
	go func() {
		_, _, err := q.tryJoin(datagroup.JoinRequest{Connection: 7<<32 | 1, Remote: true})
		first <- err
	}()

	wait.Equal(t, "the first consumer has entered the store", 1, func() int { return len(f.leader.Consumers(id)) })
	second := q.startJoin(kernel.ConsumerOptions{Exclusive: true})
	wait.For(t, "the second join waits or has returned", func() bool { return len(second) > 0 || joinIsWaiting(t) })
	f.host.Lead(1, f.store, 0)

	if err := <-first; err == nil {
		t.Error("first Join without a commit = nil, want an error")
	}
	if err := <-second; !kernel.UnavailableOrUnknown(err) {
		t.Errorf("second Join = %v, want an error that lets it retry at the next leader", err)
	}
}
