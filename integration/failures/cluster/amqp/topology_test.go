package amqp

import (
	"fmt"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// passive returns the result of a passive declare on a channel of its own.
func passive(t *testing.T, c *clustertest.Connection, declare func(*amqp.Channel) error) error {
	t.Helper()
	ch, err := c.Conn.Channel()
	harness.Must(t, err)
	defer ch.Close()
	return declare(ch)
}

func TestQueuePlacement(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	const queues = 60
	var wg sync.WaitGroup
	for i := range queues {
		c := clustertest.OpenAMQP(t, a.Cluster.Nodes[i%3], false)
		wg.Go(func() {
			_, err := c.Channel.QueueDeclare(fmt.Sprint("q", i), true, false, false, false, nil)
			a.Must(err, "declare queue %d", i)
		})
	}

	wg.Wait()
	sizes := make(map[uint32]int)
	for i := range queues {
		sizes[a.QueueGroup(fmt.Sprint("q", i))]++
	}
	for group := uint32(1); group <= 3; group++ {
		if n := sizes[group]; n < queues/3-3 || n > queues/3+3 {
			t.Errorf("queues by data group = %v, want about %d in each", sizes, queues/3)
		}
	}

	c := clustertest.OpenAMQP(t, a.Cluster.Nodes[0], false)
	for _, name := range []string{"first", "second"} {
		_, err := c.Channel.QueueDeclare(name, true, false, false, false, amqp.Table{"x-data-group": int32(2)})
		harness.Must(t, err)
		if got := a.QueueGroup(name); got != 2 {
			t.Errorf("queue %s with x-data-group 2 is in group %d", name, got)
		}
	}

	if _, err := c.Channel.QueueDeclare("nowhere", true, false, false, false,
		amqp.Table{"x-data-group": int32(9)}); !clustertest.Answered(err, amqp.PreconditionFailed) {
		t.Errorf("declare in a missing data group = %v, want 406", err)
	}
}

func TestPublishDoesNotRecreateQueueDeletedOnAnotherNode(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	for i, n := range a.Cluster.Nodes {
		owner, other := clustertest.OpenAMQP(t, n, false), clustertest.OpenAMQP(t, a.Cluster.Nodes[(i+1)%3], true)
		for round := range 5 {
			name := fmt.Sprint("q", i, round)
			harness.Declare(t, owner.Channel, name)
			_, err := owner.Channel.QueueDelete(name, false, false, false)
			harness.Must(t, err)
			confirm, err := other.Channel.PublishWithDeferredConfirm("", name, false, false, amqp.Publishing{})
			harness.Must(t, err)
			confirm.Wait()
			err = passive(t, other, func(ch *amqp.Channel) error {
				_, _, err := ch.Get(name, true) // a passive declare would miss a provisional queue
				return err
			})

			if !clustertest.Answered(err, amqp.NotFound) {
				t.Fatalf("get after a deletion and a publish = %v, want 404", err)
			}
		}
	}
}

// The exclusive queues of a failed node are deleted, also one that was declared on a queue that a
// publish had created, and so are the auto-delete exchanges that were bound to them.
func TestFailedNodeLeavesNoExclusiveQueues(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	owner, other := clustertest.OpenAMQP(t, a.Cluster.Nodes[0], true), clustertest.OpenAMQP(t, a.Cluster.Nodes[1], false)

	confirm, err := owner.Channel.PublishWithDeferredConfirm("", "adopted", false, false, amqp.Publishing{})
	harness.Must(t, err)
	confirm.Wait()
	names := []string{"new", "adopted"}
	for _, name := range names {
		_, err := owner.Channel.QueueDeclare(name, false, false, true, false, nil)
		harness.Must(t, err)
		harness.Must(t, owner.Channel.ExchangeDeclare(name, "fanout", true, true, false, false, nil))
		harness.Must(t, owner.Channel.QueueBind(name, "", name, false, nil))
	}

	a.Cluster.Nodes[0].Kill()
	for _, name := range names {
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "exchange "+name+" is deleted", func() bool {
			return clustertest.Answered(passive(t, other, func(ch *amqp.Channel) error {
				return ch.ExchangeDeclarePassive(name, "fanout", true, true, false, false, nil)
			}), amqp.NotFound)
		})
		harness.Declare(t, other.Channel, name)
	}
}
