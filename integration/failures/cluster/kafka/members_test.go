package kafka

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// failOnRevoke fails the test if a member loses partitions while watched is set.
func failOnRevoke(t *testing.T, watched *atomic.Bool) []kgo.Opt {
	gone := func(how string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, what map[string][]int32) {
			if watched.Load() {
				t.Errorf("a member has %s %v", how, what)
			}
		}
	}
	return []kgo.Opt{
		kgo.OnPartitionsRevoked(gone("to give up")),
		kgo.OnPartitionsLost(gone("lost")),
		kgo.SessionTimeout(30 * time.Second),
		harness.RetryRefusedDials(),
	}
}

// reached waits until the nodes answer the client, which may not have noticed yet that it has lost its
// connections to them.
func reached(k *clustertest.KafkaNodes, nodes ...*harness.Node) {
	k.T.Helper()
	for _, n := range nodes {
		wait.NoError(wait.Within(k.T, clustertest.RecoveryTimeout), "the node answers", func() error {
			_, err := k.At(n).Request(k.Context, kmsg.NewPtrMetadataRequest())
			return err
		})
	}
}

// Group members keep their generation and partitions when the coordinator or leader is
// killed, restarted or drained.
func TestKafkaMembersStay(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := newStream(k, "stream", 6)

	s.once = true
	const group = "readers"
	ctx, stop := context.WithCancel(k.Context)
	defer stop()
	reading, end := context.WithCancel(k.Context)
	defer end()
	var writing, reads sync.WaitGroup
	var members []*kgo.Client
	var watched atomic.Bool
	for range 3 {
		m := s.member(group, failOnRevoke(t, &watched)...)
		members = append(members, m)
		reads.Go(func() { s.read(reading, m) })
	}

	s.shared(group, 3)
	producer := k.Client(k.Cluster.Nodes, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond))
	writing.Go(func() { s.write(ctx, producer) })
	s.waitProgress()
	s.waitCommitted(group)
	begun := generations(members)
	watched.Store(true)
	goesOn := func(what string, happens func()) {
		t.Helper()
		begin := time.Now()
		happens()
		s.waitCommitted(group)
		commits := time.Since(begin)
		s.waitProgress()
		t.Logf("%s: it commits again after %v, all is read after %v",
			what, commits.Round(time.Millisecond), time.Since(begin).Round(time.Millisecond))

		if now := generations(members); now != begun {
			t.Errorf("%s: the group is at %s, was at %s", what, now, begun)
		}
	}

	back := func(n *harness.Node) func() {
		return func() {
			harness.Must(t, n.Run())
			harness.Must(t, k.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
			reached(k, k.Cluster.Nodes...)
			k.WaitCoordinator(k.Cluster.Nodes...)
		}
	}

	for _, node := range []string{"a follower", "the coordinator"} {
		dies := coordinator(k, group)
		if node == "a follower" {
			dies = others(k, dies)[0]
		}
		goesOn(node+" is killed", dies.Kill)
		goesOn("it is back", back(dies))
	}

	drained := coordinator(k, group)
	goesOn("the coordinator is drained", func() {
		harness.Must(t, drained.Drain())
		_, err := k.Cluster.NextLeader(drained, clustertest.RecoveryTimeout)
		harness.Must(t, err)
		k.WaitCoordinator(others(k, drained)...)
	})

	goesOn("it is no longer drained", func() {
		harness.Must(t, drained.Undrain())
		k.WaitCoordinator(k.Cluster.Nodes...)
	})

	stop()
	writing.Wait()
	s.complete()
	watched.Store(false)
	end()
	reads.Wait()
}

// A member that dies with its coordinator keeps its partitions until its session times
// out.
func TestKafkaMemberDiesWithTheCoordinator(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := newStream(k, "stream", 6)

	const group = "readers"
	reading, end := context.WithCancel(k.Context)
	defer end()
	var reads sync.WaitGroup
	stays := s.member(group)
	dies := s.member(group, kgo.InstanceID("dies")) // static members send no LeaveGroup
	reads.Go(func() { s.read(reading, stays) })
	reads.Go(func() {
		for !dies.PollFetches(reading).IsClientClosed() && reading.Err() == nil {
			dies.AllowRebalance()
		}
	})

	s.shared(group, 2)
	coordinator := coordinator(k, group)
	coordinator.Kill()
	begin := time.Now()
	dies.Close()
	s.shared(group, 1)

	if took := time.Since(begin); took < 5*time.Second {
		t.Errorf("its place is taken after %v", took)
	} else {
		t.Logf("its place is taken after %v", took.Round(time.Millisecond))
	}

	harness.Must(t, coordinator.Run())
	end()
	reads.Wait()
}
