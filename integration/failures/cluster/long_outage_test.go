package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	outageLength = 2 * time.Minute
	// A node releases its clients between these times after the start of an outage.
	earliestRelease = 30 * time.Second
	latestRelease   = 45 * time.Second
)

func TestLongOutageByACut(t *testing.T) {
	clustertest.RequireNemeses(t)
	t.Parallel()
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Network: true})
	victim, others := a.Cluster.Nodes[2], a.Cluster.Nodes[:2]
	o := startOutageClients(t, victim)

	begin := time.Now()
	for _, n := range others {
		a.Cluster.Net.Both(victim.ID, n.ID, harness.Link{Cut: true})
	}
	o.wantWorkersReleased(begin)

	worker := clustertest.OpenAMQP(t, others[0], true)
	jobs, err := worker.Channel.Consume("jobs", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.PublishConfirmed(t, worker.Channel, "", "jobs", amqp.Publishing{})
	harness.Receive(t, jobs)
	if took := time.Since(begin); took > latestRelease {
		t.Errorf("the worker got a job on another node after %v, want at most %v", took, latestRelease)
	}

	wakeup.Sleep(t.Context(), outageLength-time.Since(begin))
	a.Cluster.Net.Heal()
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the node is ready", func() bool { return !clustertest.NotReady(o.node) })
	o.wantAllStored()
	o.wantWorkersResumed()
}

func TestLongOutageByALostMajority(t *testing.T) {
	clustertest.RequireNemeses(t)
	t.Parallel()
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	o := startOutageClients(t, a.Cluster.Nodes[2])
	const owners = 40
	declareInbox := func(i int) {
		_, err := clustertest.OpenAMQP(t, o.node, false).Channel.QueueDeclare(fmt.Sprint("inbox", i), false, false, true, false, nil)
		harness.Must(t, err)
	}
	for i := range owners {
		declareInbox(i)
	}

	begin := time.Now()
	a.Cluster.Nodes[0].Kill()
	a.Cluster.Nodes[1].Kill()
	o.wantWorkersReleased(begin)

	wakeup.Sleep(t.Context(), outageLength-time.Since(begin))
	harness.Must(t, a.Cluster.RunAll(a.Cluster.Nodes[:2]...))
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the node is ready", func() bool { return !clustertest.NotReady(o.node) })
	for i := range owners {
		declareInbox(i)
	}
	o.wantAllStored()
	o.wantWorkersResumed()
}

// outageClients are the clients of a node that is about to have an outage. They publish to the queue "readings".
type outageClients struct {
	t    *testing.T
	node *harness.Node

	held []string // the payloads that AMQP clients have published without confirms

	idle       outageWorker   // only consumes
	publishing []outageWorker // also publish without confirms
}

// outageWorker consumes the queue "jobs" on one connection of each AMQP version.
type outageWorker struct {
	*clustertest.Connection
	cancelled chan string
	jobs      <-chan amqp.Delivery
	receiver  *amqp10.Receiver
	sender    *amqp10.Sender
}

func startOutageClients(t *testing.T, n *harness.Node) *outageClients {
	o := &outageClients{t: t, node: n}
	ch := clustertest.OpenAMQP(t, n, false).Channel
	harness.Declare(t, ch, "readings")
	harness.Declare(t, ch, "jobs")

	o.idle = o.openWorker()
	o.publishing = []outageWorker{o.openWorker(), o.openWorker(), o.openWorker()}
	return o
}

func (o *outageClients) openWorker() outageWorker {
	t := o.t
	w := outageWorker{Connection: clustertest.OpenAMQP(t, o.node, false)}
	w.cancelled = w.Channel.NotifyCancel(make(chan string, 1))
	var err error
	w.jobs, err = w.Channel.Consume("jobs", "worker", false, false, false, false, nil)
	harness.Must(t, err)

	_, session, err := o.node.OpenAMQP10(t, harness.ClusterUser, harness.ClusterPassword)
	harness.Must(t, err)
	w.receiver, err = session.NewReceiver(t.Context(), "/queues/jobs", nil)
	harness.Must(t, err)
	settled := &amqp10.SenderOptions{SettlementMode: amqp10.SenderSettleModeSettled.Ptr()}
	w.sender, err = session.NewSender(t.Context(), "/queues/readings", settled)
	harness.Must(t, err)
	return w
}

// publish publishes without confirms in both versions, and returns the payloads.
func (w outageWorker) publish(t *testing.T, name string) []string {
	payloads := []string{name + " in 0-9-1", name + " in 1.0"}
	harness.Must(t, w.Channel.PublishWithContext(t.Context(), "", "readings", false, false, amqp.Publishing{Body: []byte(payloads[0])}))
	harness.Must(t, w.sender.Send(t.Context(), amqp10.NewMessage([]byte(payloads[1])), nil))
	return payloads
}

// blockReader sends a publish and a method that waits for it, so that the node leaves later publishes in the socket.
func (w outageWorker) blockReader(t *testing.T) {
	w.publish(t, "before a method")
	harness.Must(t, w.Channel.QueueBind("readings", "other", "amq.topic", true, nil))
}

// wantWorkersReleased checks that the idle worker is closed and refused, and that the others stay open.
func (o *outageClients) wantWorkersReleased(begin time.Time) {
	t := o.t
	ctx, cancel := context.WithDeadline(t.Context(), begin.Add(latestRelease))
	defer cancel()

	o.publishing[0].publish(t, "in flight") // its failure must not discard the held publishes
	o.publishing[1].blockReader(t)
	wait.For(t, "the node notices the outage", func() bool { return clustertest.NotReady(o.node) })
	for i, w := range o.publishing {
		o.held = append(o.held, w.publish(t, fmt.Sprint("held by ", i))...)
	}

	_, err := o.idle.receiver.Receive(ctx, nil)
	closed, ok := errors.AsType[*amqp10.ConnError](err)
	if !ok || closed.RemoteErr == nil || closed.RemoteErr.Condition != amqp10.ErrCondConnectionForced {
		t.Errorf("idle AMQP 1.0 worker: got %v, want amqp:connection:forced", err)
	}
	if e := harness.Receive(t, o.idle.Closed); e == nil || e.Code != amqp.ConnectionForced {
		t.Errorf("idle AMQP 0-9-1 worker: got %v, want 320", e)
	}
	released := time.Now()
	t.Logf("the workers were released after %v", released.Sub(begin))
	if took := released.Sub(begin); took < earliestRelease {
		t.Errorf("the workers were released after %v, want at least %v", took, earliestRelease)
	}
	if method, _ := clustertest.LogIn(t, o.node); method != 0 || time.Since(released) > 5*time.Second {
		t.Errorf("login: got method %d after %v, want a close at once", method, time.Since(released))
	}
	if _, err := o.node.Status(); err != nil {
		t.Errorf("cluster status over HTTP: got %v, want an answer", err)
	}

	for i, w := range o.publishing {
		o.held = append(o.held, w.publish(t, fmt.Sprint("held later by ", i))...)
	}
}

// wantWorkersResumed checks that each publishing worker gets a job again, or has lost its whole connection. Clients recover
// from that, but not from the end of a consumer.
func (o *outageClients) wantWorkersResumed() {
	t := o.t
	ctx, cancel := context.WithTimeout(t.Context(), clustertest.RecoveryTimeout)
	var sender sync.WaitGroup
	defer sender.Wait()
	defer cancel()
	ch := clustertest.OpenAMQP(t, o.node, false).Channel
	sender.Go(func() {
		for ch.PublishWithContext(ctx, "", "jobs", false, false, amqp.Publishing{}) == nil && ctx.Err() == nil {
			wakeup.Sleep(ctx, 50*time.Millisecond)
		}
	})

	for i, w := range o.publishing {
		select {
		case <-w.jobs:
		case <-ctx.Done():
			t.Errorf("AMQP 0-9-1 worker %d: got nothing, want a job or a close", i)
		}
		if len(w.cancelled) > 0 {
			t.Errorf("AMQP 0-9-1 worker %d: got basic.cancel, want a job or a close", i)
		}

		_, err := w.receiver.Receive(ctx, nil)
		if _, closed := errors.AsType[*amqp10.ConnError](err); err != nil && !closed {
			t.Errorf("AMQP 1.0 worker %d: got %v, want a job or a close", i, err)
		}
	}
}

// wantAllStored checks that the queue gets every held publish.
func (o *outageClients) wantAllStored() {
	t := o.t
	missing := o.held
	t.Logf("%d messages were published", len(missing))

	deliveries, err := clustertest.OpenAMQP(t, o.node, false).Channel.Consume("readings", "", true, false, false, false, nil)
	harness.Must(t, err)
	for len(missing) > 0 {
		select {
		case d, open := <-deliveries:
			if !open {
				t.Fatal("the consumer of the readings has ended")
			}
			missing = slices.DeleteFunc(missing, func(payload string) bool { return payload == string(d.Body) })
		case <-time.After(clustertest.RecoveryTimeout):
			t.Fatalf("got %d lost messages, want 0; the first are %q", len(missing), missing[:min(len(missing), 20)])
		}
	}
}
