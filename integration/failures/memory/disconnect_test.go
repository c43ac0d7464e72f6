package memory

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// When many clients disconnect at once, the node must not start a goroutine for each of their consumers, because the
// stacks could take it past its memory limit.
func TestClientsThatDisconnectTogetherTakeFewGoroutines(t *testing.T) {
	slow.Skip(t)
	const clients, consumersEach = 50, 100
	b := harness.Start(t)
	var conns []*amqp.Connection
	for i := range clients {
		conn, ch := b.DialAMQP(t)
		conns = append(conns, conn)
		for j := range consumersEach {
			q, err := ch.QueueDeclare(fmt.Sprintf("replies-%d-%d", i, j), false, true, true, false, nil)
			harness.Must(t, err)
			_, err = ch.Consume(q.Name, "", true, false, false, false, nil)
			harness.Must(t, err)
		}
	}

	before := b.Metric(t, "go_goroutines")
	closed := make(chan error, clients)
	for _, conn := range conns {
		go func() { closed <- conn.Close() }()
	}

	most := before
	wait.For(t, "all connections are closed", func() bool {
		most = max(most, b.Metric(t, "go_goroutines"))
		return len(closed) == clients
	})
	for range clients {
		harness.Must(t, <-closed)
	}

	if limit := clients * consumersEach / 3; int(most-before) > limit {
		t.Errorf("got %v more goroutines while the clients disconnected, want at most %d", most-before, limit)
	}
}
