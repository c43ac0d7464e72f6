package cluster

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
)

// mixed is how long a cluster of two versions runs under load with one leader.
const mixed = 2 * time.Second

// behind is enough bulk records to make a stopped node catch up from a checkpoint.
const behind = 400

// TestMixedVersions runs a rolling upgrade and one downgrade under load, with both
// versions leading. No declaration or confirmed message is lost, and the replicas
// converge.
func TestMixedVersions(t *testing.T) {
	requireNemeses(t)
	previous, commit := harness.Previous(t)
	present := harness.Binary(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Binary: previous}, 21)
	a.exerciseFeatures("before")
	first := a.follower()

	a.change(first, present)
	a.mixed(2)
	a.exerciseFeatures("earlier leads")
	a.l.waitProgress(recoveryTimeout)

	a.lead(first)
	a.hold(mixed)
	a.exerciseFeatures("present leads")
	a.l.waitProgress(recoveryTimeout)

	a.downgrade(first, previous, present, commit)
	for _, n := range a.nodes() {
		a.change(n, present)
		a.exerciseFeatures(fmt.Sprint("upgraded ", n.ID))
		a.l.waitProgress(recoveryTimeout)
	}
	a.verify()
}

// tried is how long a node that is asked to lead may take until it is asked again.
const tried = 3 * time.Second

// lead transfers leadership to n, retrying if another node is elected.
func (a *testCluster) lead(n *harness.Node) {
	a.t.Helper()
	harness.Wait(a.t, recoveryTimeout, fmt.Sprintf("node %d serves", n.ID), func() bool {
		leader, err := a.c.Leader(recoveryTimeout)
		if err == nil && leader != n {
			_ = n.Lead()
			leader, err = a.c.NextLeader(leader, tried)
		}
		return err == nil && leader == n
	})
}

// change drains a node and restarts it with another binary.
func (a *testCluster) change(n *harness.Node, binary string) {
	a.t.Helper()
	a.halt(n)
	n.Binary = binary
	a.must(n.Run(), "start node %d with %s", n.ID, binary)
	a.resume(n)
}

// halt drains a node and stops it.
func (a *testCluster) halt(n *harness.Node) {
	a.t.Helper()
	a.must(n.Drain(), "drain node %d", n.ID)
	_, err := a.c.NextLeader(n, recoveryTimeout)
	a.must(err, "drain node %d", n.ID)
	if code, err := n.Stop(); code != 0 || err != nil {
		a.t.Errorf("node %d ended with code %d, %v", n.ID, code, err)
	}
}

// resume lets a node that has been drained lead again.
func (a *testCluster) resume(n *harness.Node) {
	a.t.Helper()
	a.waitHealthy()
	a.must(n.Undrain(), "undo the drain of node %d", n.ID)
}

// mixed waits for the given number of previous-version nodes and then lets the workload
// run.
func (a *testCluster) mixed(earlier int) {
	a.t.Helper()
	harness.Wait(a.t, recoveryTimeout, "versions are mixed", func() bool {
		s, err := a.nodes()[0].Status()
		versions := map[string]int{}
		for _, m := range s.Nodes {
			versions[m.Version]++
		}
		return err == nil && len(versions) == 2 && versions[harness.PreviousVersion] == earlier
	})
	a.hold(mixed)
}

// downgrade restarts a lagging node on the previous version, so that it receives a
// new-format checkpoint. If that version refuses the data clearly, the node continues on
// the current one.
func (a *testCluster) downgrade(n *harness.Node, previous, present, commit string) {
	a.t.Helper()
	leader := a.neither(n, n)
	a.change(leader, present) // the current version must write the checkpoint
	a.halt(n)
	a.lead(leader)
	produceBulk(a.t, a.others(n), 0, behind)
	n.Binary = previous
	if err := n.Run(); err != nil {
		if !strings.Contains(err.Error(), "version") || strings.Contains(err.Error(), "panic") {
			a.t.Errorf("commit %.12s failed without a version error: %v", commit, err)
		}
		a.t.Logf("commit %.12s refuses the current data format: %.300v", commit, err)
		n.Binary = present
		a.must(n.Run(), "start node %d again", n.ID)
	}
	a.resume(n)
	a.l.waitProgress(recoveryTimeout)
	if log, err := os.ReadFile(n.Logs); err != nil || strings.Contains(string(log), "panic:") {
		a.t.Errorf("node %d has panicked, %v", n.ID, err)
	}
	a.lead(n)
	a.hold(mixed)
	a.l.waitProgress(recoveryTimeout)
}

// others are the nodes but for one.
func (a *testCluster) others(but *harness.Node) (list []*harness.Node) {
	for _, n := range a.nodes() {
		if n != but {
			list = append(list, n)
		}
	}
	return list
}

// exerciseFeatures writes many kinds of catalog and log entries. After a disconnect it
// retries with new names.
func (a *testCluster) exerciseFeatures(name string) {
	a.t.Helper()
	var err error
	for try := range 3 {
		if err = a.trySettings(fmt.Sprint(name, " ", try)); err == nil {
			return
		}
		a.t.Logf("%s: %v", name, err)
	}
	a.t.Errorf("%s: %v", name, err)
}

func (a *testCluster) trySettings(name string) error {
	c, err := dialAMQP(a.leader())
	if err != nil {
		return err
	}
	defer c.close()
	q := "settings " + name
	dead := "dead " + name
	exchange := "exchange " + name
	limits := amqp.Table{"x-max-length": 50, "x-message-ttl": 60_000, "x-retention": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
	_, err1 := c.ch.QueueDeclare(dead, true, false, false, false, nil)
	_, err2 := c.ch.QueueDeclare(q, true, false, false, false, limits)
	err = errors.Join(c.ch.Confirm(false), err1, err2, c.ch.ExchangeDeclare(exchange, "topic", true, false, false, false, nil),
		c.ch.QueueBind(q, "a.#", exchange, false, nil))
	for i := 0; err == nil && i < 100; i++ { // half of them die
		var confirm *amqp.DeferredConfirmation
		confirm, err = c.ch.PublishWithDeferredConfirm(exchange, "a.b", false, false, amqp.Publishing{Body: []byte("x"), DeliveryMode: amqp.Persistent})
		if err == nil && !confirm.Wait() {
			err = errors.New("a publish is not confirmed")
		}
	}
	if err != nil {
		return err
	}
	harness.Wait(a.t, recoveryTimeout, name+": dead letters", func() bool {
		var d amqp.Queue
		d, err = c.ch.QueueDeclarePassive(dead, true, false, false, false, nil)
		return err != nil || d.Messages == 50
	})
	for i := 0; err == nil && i < 10; i++ {
		_, _, err = c.ch.Get(q, true)
	}
	if err != nil {
		return err
	}
	n, err := c.ch.QueuePurge(q, false)
	if err == nil && n != 40 {
		a.t.Errorf("%s: %d messages are purged", name, n)
	}
	_, err1 = c.ch.QueueDelete(dead, false, false, false)
	return errors.Join(err, err1)
}
