package amqp

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Threads share a connection to a follower, and declare or close after each publish. The death of the leader causes no
// error, and each message is stored once.
func TestWaitingMethodsSurviveFailover(t *testing.T) {
	slow.Skip(t)
	const threads, progress = 16, 300
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	_, ch := c.Nodes[0].DialAMQP(t)
	_, err := ch.QueueDeclare("jobs", true, false, false, false, nil)
	harness.Must(t, err)
	group, err := c.Nodes[0].QueueGroup("jobs")
	harness.Must(t, err)
	leader, err := c.GroupLeader(group, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	conn, ch := c.Nodes[leader.ID%3].DialAMQP(t)

	var stored atomic.Int64
	var publishing sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer publishing.Wait()
	defer stop()
	for range threads {
		publishing.Go(func() {
			for ctx.Err() == nil {
				if err := publishBeforeEachMethod(conn, &stored); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}

	wait.AtLeast(t, "messages before the failover", progress, stored.Load)
	leader.Kill()
	wait.AtLeast(wait.Within(t, clustertest.RecoveryTimeout), "messages after the failover", stored.Load()+progress, stored.Load)
	stop()
	publishing.Wait()

	q, err := ch.QueueDeclarePassive("jobs", true, false, false, false, nil)
	if err != nil || int64(q.Messages) != stored.Load() {
		t.Errorf("got %d messages in the queue and %v, want %d", q.Messages, err, stored.Load())
	}
}

// publishBeforeEachMethod uses a new channel, and counts a message once a method that waits for it is answered.
func publishBeforeEachMethod(conn *amqp.Connection, stored *atomic.Int64) error {
	ch, err := conn.Channel()
	if err != nil {
		return err
	}

	countMessages := func() error {
		least := stored.Load() + 1
		q, err := ch.QueueDeclarePassive("jobs", true, false, false, false, nil)
		if err == nil && int64(q.Messages) < least {
			return fmt.Errorf("got %d messages in declare-ok, want at least %d", q.Messages, least)
		}
		return err
	}

	declare := func() error { // does not wait for the publish
		_, err := ch.QueueDeclare("jobs", true, false, false, false, nil)
		return err
	}

	for _, method := range []func() error{countMessages, ch.Close} {
		if err := errors.Join(ch.Publish("", "jobs", false, false, amqp.Publishing{}), declare(), method()); err != nil {
			return err
		}
		stored.Add(1)
	}
	return nil
}
