package leader

import (
	"regexp"
	"runtime/pprof"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// stallCommits replaces the leader with one that commits nothing until the test ends.
func (f *fixture) stallCommits() {
	f.t.Helper()
	fs := vfstest.NewFault(f.fs)
	f.fs = fs
	f.failOver(f.revision())
	f.sync()
	ended := f.t.Context().Done()
	fs.Add(vfstest.Rule{Op: vfstest.OpSync, Before: func(vfstest.Op, string) { <-ended }})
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

// A leader that is cut off cannot commit the join of an exclusive consumer.
func TestUncommittedExclusiveJoinDoesNotRefuseAnotherConsumer(t *testing.T) {
	for _, c := range []struct {
		name      string
		exclusive bool // of the second consumer
	}{
		{"exclusive consumer", true},
		{"shared consumer", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			q := f.declare("q", kernel.Queue{})
			f.stallCommits()
			id, err := f.leader.ShareGroup(q.topic.ID, q.name)
			must(t, err)
			join := func(opt kernel.ConsumerOptions) chan error {
				result := make(chan error, 1)
				go func() {
					_, _, err := q.tryJoin(datagroup.JoinRequest{Options: opt})
					result <- err
				}()
				return result
			}

			first := join(kernel.ConsumerOptions{Exclusive: true, Tag: "first"})
			until(t, "the first consumer has entered the store", func() bool { return len(f.leader.Consumers(id)) == 1 })
			second := join(kernel.ConsumerOptions{Exclusive: c.exclusive, Tag: "second"})
			until(t, "the second join waits or has returned", func() bool { return len(second) > 0 || joinIsWaiting(t) })
			f.host.Lead(1, f.store, 0)
			until(t, "both joins have returned", func() bool { return len(first) > 0 && len(second) > 0 })

			if err := <-first; err == nil {
				t.Error("first Join without a commit = nil, want an error")
			}
			if err := <-second; !kernel.Unserved(err) {
				t.Errorf("second Join = %v, want an error that lets it retry at the next leader", err)
			}
			if _, _, consumers := f.store.Count(id); consumers != 0 {
				t.Errorf("consumers in the store after both joins failed = %d, want 0", consumers)
			}
		})
	}
}
