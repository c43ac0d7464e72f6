package memory

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The tests with a cappedSite check one law under large messages: a node stays below 1.5 times memory.limit, and every
// alarm ends once its cause has gone.
const (
	mib         = 1 << 20
	cappedLimit = 256 * mib
	memoryCap   = cappedLimit * 3 / 2
	// progressTimeout is how long a load may go without completing anything.
	progressTimeout = 2 * time.Minute
)

// cappedSite is one node or three, which the operating system ends if they exceed memoryCap.
type cappedSite struct {
	t       *testing.T
	cluster *harness.Cluster
	quiet   atomic.Int64 // small messages that the tenant "/" has published and received
}

// isFullRun reports whether the tests may take minutes and gigabytes.
func isFullRun() bool { return os.Getenv("TEST_NEMESES") != "" }

// onOneNodeAndThree runs a test with each number of nodes. Three nodes need a full run.
func onOneNodeAndThree(t *testing.T, test func(t *testing.T, nodes int)) {
	slow.Skip(t)
	t.Run("one node", func(t *testing.T) { test(t, 1) })
	t.Run("three nodes", func(t *testing.T) {
		if !isFullRun() {
			t.Skip("set TEST_NEMESES, or run make test-cluster")
		}
		test(t, 3)
	})
}

// startCapped starts the nodes, and checks the law when the test ends. dirs may give them their data directories.
func startCapped(t *testing.T, nodes int, dirs ...string) *cappedSite {
	s := &cappedSite{t: t}
	s.cluster = harness.StartCluster(t, harness.ClusterConfig{
		Nodes: nodes,
		Guest: true,
		STOMP: true,
		Dirs:  dirs,
		Args:  []string{"--memory-limit", fmt.Sprint(cappedLimit), "--kafka-max-batch", "16MiB"},
	})
	for _, n := range s.cluster.Nodes {
		n.CapMemory(t, memoryCap)
	}

	var sampler sync.WaitGroup
	var peak int64
	sampler.Go(func() {
		for wakeup.Sleep(t.Context(), 20*time.Millisecond) {
			for _, n := range s.cluster.Nodes {
				peak = max(peak, n.AnonymousMemory())
			}
		}
	})
	t.Cleanup(func() {
		sampler.Wait()
		t.Logf("a node had at most %d MiB", peak/mib)
		if peak > memoryCap {
			t.Errorf("a node had %d MiB, want at most %d", peak/mib, memoryCap/mib)
		}
	})
	return s
}

// at returns the addresses of a node. Consecutive numbers give different nodes.
func (s *cappedSite) at(i int) harness.Addresses {
	return s.cluster.Nodes[i%len(s.cluster.Nodes)].Addresses
}

// dial opens a channel in a tenant.
func (s *cappedSite) dial(node int, tenant string) *amqp.Channel {
	conn, err := amqp.DialConfig("amqp://guest:guest@"+s.at(node).AMQP, amqp.Config{Vhost: tenant, Heartbeat: time.Minute})
	harness.Must(s.t, err)
	s.t.Cleanup(func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) })

	ch, err := conn.Channel()
	harness.Must(s.t, err)
	harness.Must(s.t, ch.Confirm(false))
	return ch
}

// addTenant creates a tenant with the queue "files", which is bound to the MQTT topic of that name. It returns a channel.
func (s *cappedSite) addTenant(node int, name string) *amqp.Channel {
	api := s.at(node).API()
	api.Must(s.t, "PUT", "vhosts/"+name, nil)
	api.Must(s.t, "PUT", "permissions/"+name+"/guest", `{"configure":".*","write":".*","read":".*"}`)

	ch := s.dial(node, name)
	harness.Declare(s.t, ch, "files", "files")
	return ch
}

// runQuietTenant passes small messages through the tenant "/" until the test ends.
func (s *cappedSite) runQuietTenant() {
	ch := s.dial(0, "/")
	harness.Declare(s.t, ch, "readings")
	deliveries, err := ch.Consume("readings", "", true, false, false, false, nil)
	harness.Must(s.t, err)

	ctx := s.t.Context()
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	running.Go(func() {
		for ch.Publish("", "readings", false, false, amqp.Publishing{Body: []byte("21.5")}) == nil {
			select {
			case <-deliveries:
				s.quiet.Add(1)
				wakeup.Sleep(ctx, 10*time.Millisecond)
			case <-ctx.Done():
				return
			}
		}
	})
}

// load is a number of jobs that run at the same time.
type load struct {
	t          *testing.T
	jobs, done atomic.Int64
	running    sync.WaitGroup
}

func newLoad(t *testing.T) *load {
	l := &load{t: t}
	t.Cleanup(l.running.Wait)
	return l
}

// start runs a job, which must end with its context.
func (l *load) start(name string, job func(context.Context) error) {
	l.jobs.Add(1)
	ctx := l.t.Context()
	l.running.Go(func() {
		defer l.done.Add(1)
		if err := job(ctx); err != nil && ctx.Err() == nil {
			l.t.Errorf("%s: %v", name, err)
		}
	})
}

// await waits for all jobs, as long as they make progress.
func (l *load) await(what string) {
	l.t.Helper()
	for done := l.done.Load(); done < l.jobs.Load(); done = l.done.Load() {
		wait.For(wait.Within(l.t, progressTimeout), fmt.Sprintf("more than %d of %d %s", done, l.jobs.Load(), what), func() bool {
			return l.done.Load() > done || l.t.Failed()
		})
		if l.t.Failed() {
			l.t.FailNow()
		}
	}
}

// awaitNoAlarm waits until no node has an alarm.
func (s *cappedSite) awaitNoAlarm() {
	s.t.Helper()
	for _, n := range s.cluster.Nodes {
		wait.For(wait.Within(s.t, progressTimeout), "the end of all alarms", func() bool { return !n.HasAlarm(s.t) })
	}
}

// finish checks that the quiet tenant has been served beside the load, and that no alarm is left.
func (s *cappedSite) finish(quietBefore int64) {
	s.t.Helper()
	if s.quiet.Load() == quietBefore {
		s.t.Error("another tenant got no small message through during the load")
	}
	s.awaitNoAlarm()
}
