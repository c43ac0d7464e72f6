package amqp

import (
	"strconv"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// While its node is up, a consumer keeps its messages and its role, and its acks count.
func TestDeliveriesSurviveLeaderChanges(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	home, first, second := a.Cluster.Nodes[0], a.Cluster.Nodes[1], a.Cluster.Nodes[2]
	for _, change := range []struct {
		name string
		run  func()
	}{
		{"moves", func() {
			a.Lead(home)
			a.Lead(second)
		}},
		{"a restart and the return of the leader", func() {
			_, err := first.Stop()
			harness.Must(t, err)
			harness.Must(t, first.Run())
			a.WaitHealthy()
			a.Lead(first)
		}},
		{"a crash", func() {
			first.Kill()
			_, err := a.Cluster.NextGroupLeader(harness.HomeGroup, first, clustertest.RecoveryTimeout)
			harness.Must(t, err)
		}},
	} {
		a.Lead(first)
		checks := map[string]func(){}
		for name, hold := range clustertest.Holdings {
			checks[name] = hold(t, home)
		}
		change.run()
		for name, check := range checks {
			t.Logf("%s after %s", name, change.name)
			check()
		}
	}
}

// Consumers that ack all the time get every message once and in order, although the leader is
// moved and then killed with acks that it has not committed.
func TestBusyConsumersGetNoDuplicates(t *testing.T) {
	slow.Skip(t)
	const messages, changes = 6000, 6
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	c := clustertest.NewHoldingClient(t, a.Cluster.Nodes[0], clustertest.QuorumQueue)
	for i := range messages - 1 {
		harness.Must(t, c.Conn.Channel.Publish("", c.Queue, false, false, amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
	}
	c.Publish(strconv.Itoa(messages - 1))
	deliveries := c.Consume(c.Channel(50, false), false)
	var changing sync.WaitGroup
	defer changing.Wait()

	for i := range messages {
		harness.Must(t, c.Want(deliveries, strconv.Itoa(i)).Ack(false))
		if i%(messages/changes) != 100 {
			continue
		}
		changing.Wait()
		if round := i / (messages / changes); round < changes-1 {
			changing.Go(func() { _ = a.Cluster.Nodes[(round+1)%3].LeadGroup(harness.HomeGroup) }) // the crash alone is a valid test
		} else {
			a.Lead(a.Cluster.Nodes[2])
			changing.Go(a.Cluster.Nodes[2].Kill)
		}
	}
	c.WantSettled()
}
