package clustertest

import (
	"context"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// Maximum publish interruption when the leader is killed or drained.
	FailoverTime = 3 * time.Second
	DrainTime    = 2 * time.Second
)

// Confirmed tries the nodes in turn, each for a short time, until one confirms, and
// returns how long that took since begin.
func Confirmed(t *testing.T, nodes []*harness.Node, begin time.Time) time.Duration {
	t.Helper()
	for i := 0; time.Since(begin) < RecoveryBound; i++ {
		if confirmedBy(nodes[i%len(nodes)]) {
			return time.Since(begin)
		}
		wakeup.Sleep(context.Background(), 10*time.Millisecond)
	}

	t.Errorf("no node confirmed within %v", RecoveryBound)
	return time.Since(begin)
}

// confirmedBy publishes once through a node.
func confirmedBy(n *harness.Node) bool {
	conn, err := DialAMQP(n)
	if err != nil {
		return false
	}
	defer conn.Close()
	if conn.Channel.Confirm(false) != nil {
		return false
	}
	returned := conn.Channel.NotifyReturn(make(chan amqp.Return, 1))
	confirm, err := conn.Channel.PublishWithDeferredConfirm("", "probe", true, false, amqp.Publishing{Body: []byte("x")})
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), FailoverTime)
	defer cancel()
	ok, err := confirm.WaitContext(ctx)
	if len(returned) > 0 { // only then, because a declare waits for the lease of a dead node
		_, _ = conn.Channel.QueueDeclare("probe", true, false, false, false, nil)
		return false
	}
	return err == nil && ok
}
