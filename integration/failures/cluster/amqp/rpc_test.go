package amqp

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// rpcWorkload runs RPC clients and servers over exclusive queues, which exist only in
// the memory of their connection's node.
type rpcWorkload struct {
	t       *testing.T
	c       *harness.Cluster
	asked   sync.Map     // IDs of requests that reached a server
	done    atomic.Int64 // calls that were answered
	direct  bool         // use direct reply-to instead of reply queues
	stop    context.CancelFunc
	asking  context.Context
	waiting sync.WaitGroup
	over    chan struct{} // closed when all callers have stopped

	mu    sync.Mutex
	wrong []string // failures
}

// newRPCWorkload starts a cluster.
func newRPCWorkload(t *testing.T) *rpcWorkload {
	t.Helper()
	k := &rpcWorkload{t: t, c: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), over: make(chan struct{})}
	harness.Must(t, k.c.WaitHealthy(clustertest.RecoveryTimeout))
	k.asking, k.stop = context.WithCancel(context.Background())
	t.Cleanup(k.stop)
	return k
}

// recordFailure saves a failure for verify.
func (k *rpcWorkload) recordFailure(format string, args ...any) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.wrong = append(k.wrong, fmt.Sprintf(format, args...))
}

// verify stops the callers and reports failures.
func (k *rpcWorkload) verify() {
	k.t.Helper()
	k.stop()
	k.waiting.Wait()
	close(k.over)
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, w := range k.wrong {
		k.t.Error(w)
	}
	k.t.Logf("%d calls were answered", k.done.Load())
}

// serve replies to requests on an exclusive queue.
func (k *rpcWorkload) serve(n *harness.Node, queue string) {
	k.t.Helper()
	c := k.dial(n)

	_, err := c.Channel.QueueDeclare(queue, false, true, true, false, nil)
	harness.Must(k.t, err)
	requests, err := c.Channel.Consume(queue, "", true, true, false, false, nil)
	harness.Must(k.t, err)
	go func() {
		for r := range requests {
			k.asked.Store(r.CorrelationId, true)
			if c.Channel.PublishWithContext(context.Background(), "", r.ReplyTo, false, false,
				amqp.Publishing{CorrelationId: r.CorrelationId}) != nil {
				return
			}
		}
	}()
}

// dial opens a connection that is not to be closed before the test ends.
func (k *rpcWorkload) dial(n *harness.Node) *clustertest.Connection {
	k.t.Helper()
	c, err := clustertest.DialAMQP(n)
	harness.Must(k.t, err)
	k.t.Cleanup(c.Close)

	go func() {
		select {
		case e := <-c.Closed:
			k.recordFailure("node %d: a connection was closed: %v", n.ID, e)
		case <-k.over:
		}
	}()
	return c
}

// ask calls each queue in turn, one request at a time, until verify.
func (k *rpcWorkload) ask(n *harness.Node, name string, queues []string) {
	k.t.Helper()
	c := k.dial(n)

	back := "amq.rabbitmq.reply-to"
	if !k.direct {
		q, err := c.Channel.QueueDeclare("", false, true, true, false, nil)
		harness.Must(k.t, err)
		back = q.Name
	}

	answers, err := c.Channel.Consume(back, "", true, true, false, false, nil)
	harness.Must(k.t, err)
	k.waiting.Go(func() {
		for i := 0; k.asking.Err() == nil; i++ {
			to, id := queues[i%len(queues)], fmt.Sprint(name, "-", i)
			if err := c.Channel.PublishWithContext(k.asking, "", to, false, false,
				amqp.Publishing{CorrelationId: id, ReplyTo: back}); err != nil {
				if k.asking.Err() == nil {
					k.recordFailure("%s: %v", id, err)
				}
				return
			}
			if !k.answered(answers, id) {
				_, came := k.asked.Load(id)
				k.recordFailure("no reply to %s from node %d to %s (request delivered: %v)", id, n.ID, to, came)
			}
		}
	})
}

// answered waits for the answer to a call.
func (k *rpcWorkload) answered(answers <-chan amqp.Delivery, id string) bool {
	late := time.NewTimer(clustertest.AnswerTime)
	defer late.Stop()
	for {
		select {
		case a, open := <-answers:
			if !open {
				return false
			}
			if a.CorrelationId == id {
				k.done.Add(1)
				return true
			}
			k.recordFailure("duplicate or late reply %s", a.CorrelationId)
		case <-late.C:
			return false
		}
	}
}

// start has clients of some nodes call each other.
func (k *rpcWorkload) start(nodes []*harness.Node) {
	k.t.Helper()
	var queues []string
	for _, n := range nodes {
		queues = append(queues, fmt.Sprint("calls-", n.ID))
		k.serve(n, queues[len(queues)-1])
	}

	for _, n := range nodes {
		for i := range 4 {
			k.ask(n, fmt.Sprint(n.ID, "-", i), queues)
		}
	}
	k.waitProgress()
}

// WaitProgress waits until more calls are answered.
func (k *rpcWorkload) waitProgress() {
	k.t.Helper()
	before := k.done.Load()
	wait.Above(wait.Within(k.t, clustertest.RecoveryTimeout), "calls are answered", before+100, func() int64 {
		return k.done.Load()
	})
}

// lead transfers leadership from last to n.
func (k *rpcWorkload) lead(n, last *harness.Node) {
	k.t.Helper()
	harness.Must(k.t, n.Lead())
	k.waitNextLeader(last)
}

// waitNextLeader waits for a leader other than last and for calls to resume.
func (k *rpcWorkload) waitNextLeader(last *harness.Node) *harness.Node {
	k.t.Helper()
	begin := time.Now()
	next, err := k.c.NextLeader(last, clustertest.RecoveryTimeout)
	harness.Must(k.t, err)
	k.waitProgress()
	k.t.Logf("from node %d to %d: calls are answered after %v", last.ID, next.ID, time.Since(begin).Round(time.Millisecond))
	return next
}

// RPCs over exclusive queues are all answered during leader transfers.
func TestRPCDuringLeaderTransfers(t *testing.T) {
	k := newRPCWorkload(t)
	k.start(k.c.Nodes)

	for range clustertest.LeaderTransfers {
		last, err := k.c.Leader(clustertest.RecoveryTimeout)
		harness.Must(t, err)
		k.lead(k.c.Nodes[last.ID%len(k.c.Nodes)], last)
		harness.Must(t, k.c.WaitHealthy(clustertest.RecoveryTimeout))
	}
	k.verify()
}

// RPCs over direct reply-to are answered exactly once during leader transfers.
func TestDirectReplyToDuringLeaderTransfers(t *testing.T) {
	k := newRPCWorkload(t)
	k.direct = true
	k.start(k.c.Nodes)
	for range clustertest.LeaderTransfers / 2 {
		last, err := k.c.Leader(clustertest.RecoveryTimeout)
		harness.Must(t, err)
		k.lead(k.c.Nodes[last.ID%len(k.c.Nodes)], last)
		harness.Must(t, k.c.WaitHealthy(clustertest.RecoveryTimeout))
	}
	k.verify()
}

// RPCs between followers are all answered while the leader restarts gracefully.
func TestRPCDuringRestarts(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := newRPCWorkload(t)

	first := k.c.Nodes[0]
	k.start(k.c.Nodes[1:])
	for range clustertest.LeaderTransfers / 2 {
		if code, err := first.Stop(); code != 0 || err != nil {
			t.Errorf("the node ended with code %d, %v", code, err)
		}
		next := k.waitNextLeader(first)
		harness.Must(t, first.Run())
		harness.Must(t, k.c.WaitHealthy(clustertest.RecoveryTimeout))
		k.lead(first, next)
	}
	k.verify()
}
