package amqp

import (
	"math/rand/v2"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A follower that retries a declare or delete after a lost response must not reapply it
// once another client has undone it.
func TestDeclarationsTakeEffectOnce(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := newNetworkCluster(t, 19)
	for _, deletes := range []bool{true, false} {
		leader, follower, _ := separateLeaders(a)
		o := newRetriedOp(a, deletes, follower, leader)

		a.Cluster.Net.Set(leader.ID, follower.ID, harness.Link{Cut: true})
		o.begin()
		o.undo()
		a.Hold(2 * time.Second)
		a.Cluster.Net.Heal()
		o.verify()
		a.WaitHealthy()
	}
}

// A retried declare or delete is not reapplied after the leader that applied it is
// killed.
func TestDeclarationsTakeEffectOnceOverAKill(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := newNetworkCluster(t, 20)
	for _, deletes := range []bool{true, false} {
		leader, follower, third := separateLeaders(a)
		o := newRetriedOp(a, deletes, follower, third)

		a.Cluster.Net.Set(leader.ID, follower.ID, harness.Link{Cut: true})
		o.begin()
		a.Cluster.Net.Both(leader.ID, follower.ID, harness.Link{Cut: true})
		a.Cluster.Net.Both(third.ID, follower.ID, harness.Link{Cut: true})
		leader.Kill()
		a.Must(leader.Run(), "start node %d again", leader.ID)
		o.undo() // waits until one of the two leads the catalog
		select {
		case err := <-o.done:
			t.Fatalf("delete=%v: operation completed on a partitioned node: %v", deletes, err)
		default:
		}

		a.Cluster.Net.Heal()
		o.verify()
		a.WaitHealthy()
	}
}

func newNetworkCluster(t *testing.T, seed uint64) *clustertest.Fixture {
	a := &clustertest.Fixture{
		T:       t,
		Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true}),
		Rand:    rand.New(rand.NewPCG(seed, 0)),
	}
	a.WaitHealthy()
	return a
}

// separateLeaders returns the catalog's leader, a node that leads nothing, and the data group's
// leader. Cutting the link between the first two then loses only the catalog's responses.
func separateLeaders(a *clustertest.Fixture) (catalog, follower, data *harness.Node) {
	catalog = a.GroupLeader(harness.CatalogGroup)
	follower, data = a.Others(catalog)[0], a.Others(catalog)[1]
	harness.Must(a.T, data.LeadGroup(harness.HomeGroup))
	return catalog, follower, data
}

// retriedOp is a declare or delete that a second client undoes.
type retriedOp struct {
	t            *testing.T
	deletes      bool
	queue        string
	mine, theirs *clustertest.Connection
	done         chan error
}

// newRetriedOp connects the two clients.
func newRetriedOp(a *clustertest.Fixture, deletes bool, mine, theirs *harness.Node) *retriedOp {
	o := &retriedOp{
		t:       a.T,
		deletes: deletes,
		queue:   harness.Name("once"),
		mine:    clustertest.DialLongHeartbeat(a.T, mine),
		theirs:  clustertest.DialLongHeartbeat(a.T, theirs),
		done:    make(chan error, 1),
	}

	if deletes {
		harness.Declare(a.T, o.mine.Channel, o.queue)
	}
	harness.Must(a.T, o.theirs.Channel.Confirm(false))
	return o
}

// begin starts the operation and waits for its effect, but not its response.
func (o *retriedOp) begin() {
	go func() {
		var err error
		if o.deletes {
			_, err = o.mine.Channel.QueueDelete(o.queue, false, false, false)
		} else {
			_, err = o.mine.Channel.QueueDeclare(o.queue, true, false, false, false, nil)
		}
		o.done <- err
	}()
	wait.For(wait.Within(o.t, 3*time.Second), "the operation takes effect", func() bool { return o.there() != o.deletes })
}

func (o *retriedOp) there() bool {
	o.t.Helper()
	ch, err := o.theirs.Conn.Channel()
	harness.Must(o.t, err)
	defer ch.Close()
	_, err = ch.QueueDeclarePassive(o.queue, true, false, false, false, nil)
	if err != nil && !clustertest.Answered(err, amqp.NotFound) {
		o.t.Fatal(err)
	}
	return err == nil
}

// undo reverses the operation from the second client. A redeclared queue gets one
// message.
func (o *retriedOp) undo() {
	o.t.Helper()
	if !o.deletes {
		if _, err := o.theirs.Channel.QueueDelete(o.queue, false, false, false); err != nil {
			o.t.Fatal(err)
		}
		return
	}

	harness.Declare(o.t, o.theirs.Channel, o.queue)
	confirm, err := o.theirs.Channel.PublishWithDeferredConfirm("", o.queue, false, false, amqp.Publishing{
		Body:         []byte("theirs"),
		DeliveryMode: amqp.Persistent,
	})
	harness.Must(o.t, err)

	if !confirm.Wait() {
		o.t.Fatal("the publish is not confirmed")
	}
}

// verify waits for the response and checks that the operation was not reapplied.
func (o *retriedOp) verify() {
	o.t.Helper()
	if err := <-o.done; err != nil {
		o.t.Errorf("deletes %v: %v", o.deletes, err)
	}
	if o.there() != o.deletes {
		o.t.Errorf("delete=%v: operation was applied twice", o.deletes)
		return
	}

	if !o.deletes {
		return
	}
	if m, ok, err := o.theirs.Channel.Get(o.queue, true); err != nil || !ok || string(m.Body) != "theirs" {
		o.t.Errorf("a confirmed message has gone: %v, %v", ok, err)
	}
}
