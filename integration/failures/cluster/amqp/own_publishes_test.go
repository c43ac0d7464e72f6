package amqp

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Each message is delayed, dead-lettered and shovelled by the leader of the home group, which moves.
func TestOwnPublishesArriveOnceOverPlannedMoves(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	a := clustertest.OpenAMQP(t, c.Nodes[0], true)
	home, other := int32(harness.HomeGroup), int32(harness.HomeGroup+1)
	for name, args := range map[string]amqp.Table{
		"expiring": {
			"x-data-group":              home,
			"x-message-ttl":             int32(0),
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": "dead",
		},
		"dead":    {"x-data-group": home},
		"arrived": {"x-data-group": other},
	} {
		_, err := a.Channel.QueueDeclare(name, true, false, false, false, args)
		harness.Must(t, err)
	}

	harness.Must(t, a.Channel.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
		amqp.Table{"x-delayed-type": "fanout"}))
	harness.Must(t, a.Channel.QueueBind("expiring", "", "later", false, nil))
	harness.Must(t, c.Nodes[0].Put("/api/parameters/shovel/%2F/on", `{"value":{"src-queue":"dead","dest-queue":"arrived"}}`))

	moving, moved := context.WithCancel(t.Context())
	go func() {
		defer moved()
		for i := 1; i <= 6 && wakeup.Sleep(moving, 300*time.Millisecond); i++ {
			if err := c.Nodes[i%3].Lead(); err != nil {
				t.Errorf("move %d: %v", i, err)
			}
		}
	}()

	sent := 0
	publish := func(body string) {
		harness.Must(t, a.Channel.Publish("later", "", false, false, amqp.Publishing{
			Headers: amqp.Table{"x-delay": int32(200)},
			Body:    []byte(body),
		}))
	}

	for ; wakeup.Sleep(moving, 2*time.Millisecond); sent++ {
		publish(strconv.Itoa(sent))
	}
	deliveries, err := a.Channel.Consume("arrived", "", true, false, false, false, nil)
	harness.Must(t, err)
	seen := map[string]int{}
	for len(seen) < sent {
		seen[string(harness.Receive(t, deliveries).Body)]++
	}
	publish("last") // it follows any repeat
	for seen["last"] == 0 {
		seen[string(harness.Receive(t, deliveries).Body)]++
	}
	var repeated []string
	for body, n := range seen {
		if n > 1 {
			repeated = append(repeated, fmt.Sprintf("%s (%d times)", body, n))
		}
	}

	if len(repeated) > 0 {
		t.Errorf("%d of %d messages were repeated, want none: %.300s", len(repeated), sent, fmt.Sprint(repeated))
	}
}
