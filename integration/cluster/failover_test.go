package cluster

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
)

const (
	// Maximum publish interruption when the leader is killed or drained.
	failoverTime = 3 * time.Second
	drainTime    = 2 * time.Second
)

// Messages of all protocols flow between all nodes and survive a leader crash.
func TestThreeNodes(t *testing.T) {
	a := newArena(t, harness.ClusterConfig{Nodes: 3}, seed(t))
	leader := a.leader()
	leader.Kill()
	a.l.moves(healed)
	a.must(leader.Run(), "start again")
	a.whole()
	a.judge()
}

// TestFailoverTime: under load the leader is killed twenty times; each time an AMQP
// publisher gets its next confirm within three seconds.
func TestFailoverTime(t *testing.T) {
	full(t)
	a := newArena(t, harness.ClusterConfig{Nodes: 3}, 5)
	var took []time.Duration
	for range 20 {
		n := a.leader()
		begin := time.Now()
		n.Kill()
		took = append(took, confirmed(t, a.c.Nodes, begin))
		a.must(n.Run(), "start again")
		a.whole()
	}
	report(t, "kill of the leader to the next confirm", took, failoverTime)
	a.judge()
}

// Confirms resume within two seconds of draining the leader.
func TestDrainTime(t *testing.T) {
	full(t)
	a := newArena(t, harness.ClusterConfig{Nodes: 3}, 6)
	var took []time.Duration
	for range 5 {
		n := a.leader()
		begin := time.Now()
		a.must(n.Drain(), "drain")
		_, err := a.c.NextLeader(n, healed)
		a.must(err, "after the drain")
		took = append(took, confirmed(t, a.c.Nodes, begin))
		a.must(n.Undrain(), "undo the drain")
		a.whole()
	}
	report(t, "drain of the leader to the next confirm", took, drainTime)
	a.judge()
}

// confirmed tries the nodes in turn, each for a short time, until one confirms, and
// returns how long that took since begin.
func confirmed(t *testing.T, nodes []*harness.Node, begin time.Time) time.Duration {
	t.Helper()
	for i := 0; time.Since(begin) < healed; i++ {
		if confirmedBy(nodes[i%len(nodes)]) {
			return time.Since(begin)
		}
		pause(context.Background(), 10*time.Millisecond)
	}
	t.Errorf("no node confirmed within %v", healed)
	return time.Since(begin)
}

// confirmedBy publishes once by way of a node.
func confirmedBy(n *harness.Node) bool {
	conn, err := dialAMQP(n)
	if err != nil {
		return false
	}
	defer conn.close()
	if conn.ch.Confirm(false) != nil {
		return false
	}
	if _, err := conn.ch.QueueDeclare("probe", true, false, false, false, nil); err != nil {
		return false
	}
	confirm, err := conn.ch.PublishWithDeferredConfirm("", "probe", false, false, amqp.Publishing{Body: []byte("x")})
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), failoverTime)
	defer cancel()
	ok, err := confirm.WaitContext(ctx)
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
type deaf struct {
	net.Conn
	busy sync.RWMutex
}

func (d *deaf) Read(b []byte) (int, error) {
	n, err := d.Conn.Read(b)
	d.busy.RLock()
	defer d.busy.RUnlock()
	return n, err
}

// A stopping leader transfers leadership without waiting for connection.close-ok. Kafka
// clients would otherwise be directed to a closed listener.
func TestStopWaitsForNoIdleClient(t *testing.T) {
	a := quiet(t, 1)
	n := a.leader()
	socket, err := net.Dial("tcp", n.AMQP)
	harness.Must(t, err)
	defer socket.Close()
	idle := &deaf{Conn: socket}
	conn, err := amqp.Open(idle, amqp.Config{Vhost: "/", SASL: []amqp.Authentication{&amqp.PlainAuth{Username: harness.ClusterUser, Password: harness.ClusterPassword}}})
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
	harness.Wait(t, drainTime, "another node serves", func() bool {
		var said struct{ Node string }
		return other.Get("/api/overview", &said) == nil && said.Node != fmt.Sprint("trivium@", n.ID)
	})
	if _, err := openAMQP(t, other, false).ch.QueueDeclarePassive("its", true, true, false, false, nil); err == nil {
		t.Error("auto-delete queue survived its only consumer")
	}
}
