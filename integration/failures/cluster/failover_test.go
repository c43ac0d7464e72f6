package cluster

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Messages of all protocols flow between all nodes and survive a leader crash.
func TestThreeNodes(t *testing.T) {
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, seeds.Draw(t))
	leader := a.Leader()
	leader.Kill()
	a.Load.WaitProgress(clustertest.RecoveryBound)
	a.Must(leader.Run(), "start again")
	a.WaitHealthy()
	a.Verify()
}

// TestFailoverTime: under load the leader is killed twenty times; each time an AMQP
// publisher gets its next confirm within three seconds.
func TestFailoverTime(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 5)

	group := probeGroup(a)
	var took []time.Duration
	for range 20 {
		n := a.GroupLeader(group)
		begin := time.Now()
		n.Kill()
		took = append(took, clustertest.Confirmed(t, a.Cluster.Nodes, begin))
		a.Must(n.Run(), "start again")
		a.WaitHealthy()
	}

	report(t, "kill of the leader to the next confirm", took, clustertest.FailoverTime)
	a.Verify()
}

// Confirms resume within two seconds of draining the leader.
func TestDrainTime(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 6)

	group := probeGroup(a)
	var took []time.Duration
	for range 5 {
		n := a.GroupLeader(group)
		begin := time.Now()
		a.Must(n.Drain(), "drain")
		_, err := a.Cluster.NextGroupLeader(group, n, clustertest.RecoveryTimeout)
		a.Must(err, "after the drain")
		took = append(took, clustertest.Confirmed(t, a.Cluster.Nodes, begin))
		a.Must(n.Undrain(), "undo the drain")
		a.WaitHealthy()
	}

	report(t, "drain of the leader to the next confirm", took, clustertest.DrainTime)
	a.Verify()
}

// probeGroup returns the data group of the queue that confirmedBy publishes to.
func probeGroup(a *clustertest.Fixture) uint32 {
	a.T.Helper()
	clustertest.Confirmed(a.T, a.Cluster.Nodes, time.Now())
	return a.QueueGroup("probe")
}

func report(t *testing.T, what string, took []time.Duration, most time.Duration) {
	t.Helper()
	slices.Sort(took)
	n := len(took)
	t.Logf("%s, %d times: min %v, median %v, 90%% %v, max %v", what, n, took[0], took[n/2], took[n*9/10], took[n-1])
	if took[n-1] > most {
		t.Errorf("%s took up to %v, more than %v: %v", what, took[n-1], most, took)
	}
}

// pausableConn simulates a client that stops reading its socket.
type pausableConn struct {
	net.Conn
	busy sync.RWMutex
}

func (d *pausableConn) Read(b []byte) (int, error) {
	n, err := d.Conn.Read(b)
	d.busy.RLock()
	defer d.busy.RUnlock()
	return n, err
}

// A stopping leader transfers leadership without waiting for connection.close-ok. Kafka
// clients would otherwise be directed to a closed listener.
func TestStopWaitsForNoIdleClient(t *testing.T) {
	a := clustertest.NewBulkCluster(t, 1)
	n := a.Leader()
	socket, err := net.Dial("tcp", n.AMQP)
	harness.Must(t, err)
	defer socket.Close()
	idle := &pausableConn{Conn: socket}
	conn, err := amqp.Open(idle, amqp.Config{
		Vhost: "/",
		SASL:  []amqp.Authentication{&amqp.PlainAuth{Username: harness.ClusterUser, Password: harness.ClusterPassword}},
	})
	harness.Must(t, err)
	ch, err := conn.Channel()
	harness.Must(t, err)
	_, err = ch.QueueDeclare("its", true, true, false, false, nil)
	harness.Must(t, err)
	_, err = ch.Consume("its", "", false, false, false, false, nil)
	harness.Must(t, err)
	idle.busy.Lock()
	defer idle.busy.Unlock()
	var stopping sync.WaitGroup
	defer stopping.Wait()
	stopping.Go(func() {
		if code, err := n.Stop(); code != 0 || err != nil {
			t.Error(code, err)
		}
	})

	other := a.Without(n)[0]
	_, err = a.Cluster.NextLeader(n, clustertest.DrainTime)
	harness.Must(t, err)

	// The node moves its leaders first, and disconnects its clients afterwards.
	observer := clustertest.OpenAMQP(t, other, false).Channel
	wait.For(wait.Within(t, clustertest.DrainTime), "the deletion of the auto-delete queue", func() bool {
		_, err := observer.QueueDeclarePassive("its", true, true, false, false, nil)
		return err != nil
	})
}

// waiter publishes sequentially and records when the pending publish began.
type waiter struct {
	c     *clustertest.Connection
	queue string
	since atomic.Int64 // Unix nanoseconds
	had   atomic.Int64 // answers
}

func (w *waiter) run(ctx context.Context, t *testing.T) {
	for ctx.Err() == nil {
		w.since.Store(time.Now().UnixNano())
		one, err := w.c.Channel.PublishWithDeferredConfirm("", w.queue, false, false, amqp.Publishing{
			Body:         []byte("m"),
			DeliveryMode: amqp.Persistent,
		})
		if err != nil {
			t.Errorf("publish: %v", err)
			return
		}
		if _, err = one.WaitContext(ctx); err != nil { // an ack or a nack is as good
			return
		}
		w.had.Add(1)
	}
}

// A paused leader that resumes after a failover promptly resolves its pending publishes.
// A proposal still missing when an entry of the next term is applied can never commit.
func TestResumedNodeAnswers(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{T: t, Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), Rand: rand.New(rand.NewPCG(17, 1))}
	a.WaitHealthy()
	for range 3 {
		answersAfterPause(a, a.Leader())
	}
}

// answersAfterPause pauses and resumes a node under load.
func answersAfterPause(a *clustertest.Fixture, n *harness.Node) {
	a.T.Helper()
	ctx, cancel := context.WithCancel(a.T.Context())
	defer cancel()
	var running sync.WaitGroup
	list := make([]*waiter, 6)
	for i := range list {
		at := n
		if i >= 3 { // make the next leader append entries
			at = a.Others(n)[0]
		}
		list[i] = &waiter{c: clustertest.DialLongHeartbeat(a.T, at), queue: harness.Name("resumed")}
		harness.Declare(a.T, list[i].c.Channel, list[i].queue)
		harness.Must(a.T, list[i].c.Channel.Confirm(false))
		running.Go(func() { list[i].run(ctx, a.T) })
	}

	wait.For(a.T, "load", func() bool {
		return !slices.ContainsFunc(list, func(w *waiter) bool { return w.had.Load() < 100 })
	})

	harness.Must(a.T, n.Pause())
	a.Hold(5 * time.Second)
	harness.Must(a.T, n.Continue())
	gone := time.Now()
	wait.For(wait.Within(a.T, 5*time.Second), "an answer for all that was published before", func() bool {
		return !slices.ContainsFunc(list, func(w *waiter) bool { return w.since.Load() < gone.UnixNano() })
	})

	a.T.Logf("all has its answer %v after the node went on", time.Since(gone).Round(time.Millisecond))
	cancel()
	running.Wait()
	a.WaitHealthy()
}

// A leader with slow fsyncs transfers both Raft groups and does not get one back.
// Several delays cover different timings.
func TestSlowLeaderFailsOverOnce(t *testing.T) {
	clustertest.RequireNemeses(t)
	for round, delay := range []time.Duration{1500 * time.Millisecond, 2 * time.Second, 3 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true}, uint64(round))
			slow, begin := a.Leader(), time.Now()
			a.Must(slow.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: delay}), "break node %d", slow.ID)

			// Two syncs show that it is slow, and the others get 3 s to become slow too, and each of two groups may wait for two.
			_, err := a.Cluster.NextLeader(slow, 6*delay+6*time.Second)
			a.Must(err, "failover from a slow disk")
			t.Logf("failover took %.1f s", time.Since(begin).Seconds())
			a.WaitAvailable(a.Without(slow)...)
			a.Must(slow.ClearFaults(), "clear faults of node %d", slow.ID)
			a.WaitHealthy()
			a.Verify()
		})
	}
}

// A node whose writes take 0.4 s gives up its groups and keeps serving, and changes do not wait for it.
func TestSlowDiskDelaysNoOtherNode(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true})

	victim := a.Cluster.Nodes[2]
	harness.Must(t, victim.Lead())
	l := a.StartLedger(nil)
	harness.Must(t, victim.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 400 * time.Millisecond}))
	_, err := a.Cluster.NextLeader(victim, clustertest.LedgerTimeout)
	harness.Must(t, err)

	wait.For(wait.Within(t, clustertest.LedgerTimeout), "changes stop waiting for the slow node", func() bool {
		return slices.ContainsFunc(a.Without(victim), func(n *harness.Node) bool {
			return strings.Contains(n.Output(), "node has a slow disk")
		})
	})

	a.Hold(12 * time.Second) // longer than cluster.node_timeout
	harness.Must(t, victim.ClearFaults())
	a.CheckLedger(l)
}
