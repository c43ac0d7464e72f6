package cluster

import (
	"fmt"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// passive returns the result of a passive declare on a channel of its own.
func passive(t *testing.T, c *connection, declare func(*amqp.Channel) error) error {
	t.Helper()
	ch, err := c.conn.Channel()
	harness.Must(t, err)
	defer ch.Close()
	return declare(ch)
}

func TestQueuePlacement(t *testing.T) {
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	const queues = 60
	var wg sync.WaitGroup
	for i := range queues {
		c := openAMQP(t, a.c.Nodes[i%3], false)
		wg.Go(func() {
			_, err := c.ch.QueueDeclare(fmt.Sprint("q", i), true, false, false, false, nil)
			a.must(err, "declare queue %d", i)
		})
	}

	wg.Wait()
	sizes := make(map[uint32]int)
	for i := range queues {
		sizes[a.queueGroup(fmt.Sprint("q", i))]++
	}
	for group := uint32(1); group <= 3; group++ {
		if n := sizes[group]; n < queues/3-3 || n > queues/3+3 {
			t.Errorf("queues by data group = %v, want about %d in each", sizes, queues/3)
		}
	}

	c := openAMQP(t, a.c.Nodes[0], false)
	for _, name := range []string{"first", "second"} {
		_, err := c.ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-data-group": int32(2)})
		harness.Must(t, err)
		if got := a.queueGroup(name); got != 2 {
			t.Errorf("queue %s with x-data-group 2 is in group %d", name, got)
		}
	}

	if _, err := c.ch.QueueDeclare("nowhere", true, false, false, false,
		amqp.Table{"x-data-group": int32(9)}); !answered(err, amqp.PreconditionFailed) {
		t.Errorf("declare in a missing data group = %v, want 406", err)
	}
}

func TestPublishDoesNotRecreateQueueDeletedOnAnotherNode(t *testing.T) {
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	for i, n := range a.c.Nodes {
		owner, other := openAMQP(t, n, false), openAMQP(t, a.c.Nodes[(i+1)%3], true)
		for round := range 5 {
			name := fmt.Sprint("q", i, round)
			harness.Declare(t, owner.ch, name)
			_, err := owner.ch.QueueDelete(name, false, false, false)
			harness.Must(t, err)
			confirm, err := other.ch.PublishWithDeferredConfirm("", name, false, false, amqp.Publishing{})
			harness.Must(t, err)
			confirm.Wait()
			err = passive(t, other, func(ch *amqp.Channel) error {
				_, _, err := ch.Get(name, true) // a passive declare would miss a provisional queue
				return err
			})

			if !answered(err, amqp.NotFound) {
				t.Fatalf("get after a deletion and a publish = %v, want 404", err)
			}
		}
	}
}

// The exclusive queues of a failed node are deleted, also one that was declared on a queue that a
// publish had created, and so are the auto-delete exchanges that were bound to them.
func TestFailedNodeLeavesNoExclusiveQueues(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	owner, other := openAMQP(t, a.c.Nodes[0], true), openAMQP(t, a.c.Nodes[1], false)

	confirm, err := owner.ch.PublishWithDeferredConfirm("", "adopted", false, false, amqp.Publishing{})
	harness.Must(t, err)
	confirm.Wait()
	names := []string{"new", "adopted"}
	for _, name := range names {
		_, err := owner.ch.QueueDeclare(name, false, false, true, false, nil)
		harness.Must(t, err)
		harness.Must(t, owner.ch.ExchangeDeclare(name, "fanout", true, true, false, false, nil))
		harness.Must(t, owner.ch.QueueBind(name, "", name, false, nil))
	}

	a.c.Nodes[0].Kill()
	for _, name := range names {
		wait.For(wait.Within(t, recoveryTimeout), "exchange "+name+" is deleted", func() bool {
			return answered(passive(t, other, func(ch *amqp.Channel) error {
				return ch.ExchangeDeclarePassive(name, "fanout", true, true, false, false, nil)
			}), amqp.NotFound)
		})
		harness.Declare(t, other.ch, name)
	}
}
