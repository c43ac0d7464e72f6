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

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	// Maximum publish interruption when the leader is killed or drained.
	failoverTime = 3 * time.Second
	drainTime    = 2 * time.Second
)

// Messages of all protocols flow between all nodes and survive a leader crash.
func TestThreeNodes(t *testing.T) {
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, seed(t))
	leader := a.leader()
	leader.Kill()
	a.l.waitProgress(recoveryTimeout)
	a.must(leader.Run(), "start again")
	a.waitHealthy()
	a.verify()
}

// TestFailoverTime: under load the leader is killed twenty times; each time an AMQP
// publisher gets its next confirm within three seconds.
func TestFailoverTime(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 5)

	group := a.probeGroup()
	var took []time.Duration
	for range 20 {
		n := a.groupLeader(group)
		begin := time.Now()
		n.Kill()
		took = append(took, confirmed(t, a.c.Nodes, begin))
		a.must(n.Run(), "start again")
		a.waitHealthy()
	}

	report(t, "kill of the leader to the next confirm", took, failoverTime)
	a.verify()
}

// Confirms resume within two seconds of draining the leader.
func TestDrainTime(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 6)

	group := a.probeGroup()
	var took []time.Duration
	for range 5 {
		n := a.groupLeader(group)
		begin := time.Now()
		a.must(n.Drain(), "drain")
		_, err := a.c.NextGroupLeader(group, n, recoveryTimeout)
		a.must(err, "after the drain")
		took = append(took, confirmed(t, a.c.Nodes, begin))
		a.must(n.Undrain(), "undo the drain")
		a.waitHealthy()
	}

	report(t, "drain of the leader to the next confirm", took, drainTime)
	a.verify()
}

// probeGroup returns the data group of the queue that confirmedBy publishes to.
func (a *testCluster) probeGroup() uint32 {
	a.t.Helper()
	confirmed(a.t, a.c.Nodes, time.Now())
	return a.queueGroup("probe")
}

// confirmed tries the nodes in turn, each for a short time, until one confirms, and
// returns how long that took since begin.
func confirmed(t *testing.T, nodes []*harness.Node, begin time.Time) time.Duration {
	t.Helper()
	for i := 0; time.Since(begin) < recoveryTimeout; i++ {
		if confirmedBy(nodes[i%len(nodes)]) {
			return time.Since(begin)
		}
		pause(context.Background(), 10*time.Millisecond)
	}

	t.Errorf("no node confirmed within %v", recoveryTimeout)
	return time.Since(begin)
}

// confirmedBy publishes once through a node.
func confirmedBy(n *harness.Node) bool {
	conn, err := dialAMQP(n)
	if err != nil {
		return false
	}
	defer conn.close()
	if conn.ch.Confirm(false) != nil {
		return false
	}
	returned := conn.ch.NotifyReturn(make(chan amqp.Return, 1))
	confirm, err := conn.ch.PublishWithDeferredConfirm("", "probe", true, false, amqp.Publishing{Body: []byte("x")})
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), failoverTime)
	defer cancel()
	ok, err := confirm.WaitContext(ctx)
	if len(returned) > 0 { // only then, because a declare waits for the lease of a dead node
		_, _ = conn.ch.QueueDeclare("probe", true, false, false, false, nil)
		return false
	}
	return err == nil && ok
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
	a := newBulkCluster(t, 1)
	n := a.leader()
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

	other := a.without(n)[0]
	_, err = a.c.NextLeader(n, drainTime)
	harness.Must(t, err)
	if _, err := openAMQP(t, other, false).ch.QueueDeclarePassive("its", true, true, false, false, nil); err == nil {
		t.Error("auto-delete queue survived its only consumer")
	}
}

// waiter publishes sequentially and records when the pending publish began.
type waiter struct {
	c     *connection
	queue string
	since atomic.Int64 // Unix nanoseconds
	had   atomic.Int64 // answers
}

func (w *waiter) run(ctx context.Context, t *testing.T) {
	for ctx.Err() == nil {
		w.since.Store(time.Now().UnixNano())
		one, err := w.c.ch.PublishWithDeferredConfirm("", w.queue, false, false, amqp.Publishing{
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
	requireNemeses(t)
	a := &testCluster{t: t, c: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), rng: rand.New(rand.NewPCG(17, 1))}
	a.waitHealthy()
	for range 3 {
		a.answersAfterPause(a.leader())
	}
}

// answersAfterPause pauses and resumes a node under load.
func (a *testCluster) answersAfterPause(n *harness.Node) {
	a.t.Helper()
	ctx, cancel := context.WithCancel(a.t.Context())
	defer cancel()
	var running sync.WaitGroup
	list := make([]*waiter, 6)
	for i := range list {
		at := n
		if i >= 3 { // make the next leader append entries
			at = a.others(n)[0]
		}
		list[i] = &waiter{c: dialLongHeartbeat(a.t, at), queue: harness.Name("resumed")}
		harness.Declare(a.t, list[i].c.ch, list[i].queue)
		harness.Must(a.t, list[i].c.ch.Confirm(false))
		running.Go(func() { list[i].run(ctx, a.t) })
	}

	wait.For(a.t, "load", func() bool {
		return !slices.ContainsFunc(list, func(w *waiter) bool { return w.had.Load() < 100 })
	})

	harness.Must(a.t, n.Pause())
	a.hold(5 * time.Second)
	harness.Must(a.t, n.Continue())
	gone := time.Now()
	wait.For(wait.Within(a.t, 5*time.Second), "an answer for all that was published before", func() bool {
		return !slices.ContainsFunc(list, func(w *waiter) bool { return w.since.Load() < gone.UnixNano() })
	})

	a.t.Logf("all has its answer %v after the node went on", time.Since(gone).Round(time.Millisecond))
	cancel()
	running.Wait()
	a.waitHealthy()
}

// A leader with slow fsyncs transfers both Raft groups and does not get one back.
// Several delays cover different timings.
func TestSlowLeaderFailsOverOnce(t *testing.T) {
	requireNemeses(t)
	for round, delay := range []time.Duration{1500 * time.Millisecond, 2 * time.Second, 3 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true}, uint64(round))
			slow, begin := a.leader(), time.Now()
			a.must(slow.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: delay}), "break node %d", slow.ID)

			// Two syncs show that it is slow, and the others get 3 s to become slow too, and each of two groups may wait for two.
			_, err := a.c.NextLeader(slow, 6*delay+6*time.Second)
			a.must(err, "failover from a slow disk")
			t.Logf("failover took %.1f s", time.Since(begin).Seconds())
			a.waitAvailable(a.without(slow)...)
			a.must(slow.ClearFaults(), "clear faults of node %d", slow.ID)
			a.waitHealthy()
			a.verify()
		})
	}
}

// A node whose writes take 0.4 s gives up its groups and keeps serving, and changes do not wait for it.
func TestSlowDiskDelaysNoOtherNode(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true})

	victim := a.c.Nodes[2]
	harness.Must(t, victim.Lead())
	l := a.startLedger(nil)
	harness.Must(t, victim.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 400 * time.Millisecond}))
	_, err := a.c.NextLeader(victim, ledgerTimeout)
	harness.Must(t, err)

	wait.For(wait.Within(t, ledgerTimeout), "changes stop waiting for the slow node", func() bool {
		return slices.ContainsFunc(a.without(victim), func(n *harness.Node) bool {
			return strings.Contains(n.Output(), "node has a slow disk")
		})
	})

	a.hold(12 * time.Second) // longer than cluster.node_timeout
	harness.Must(t, victim.ClearFaults())
	a.checkLedger(l)
}
