package amqp

import (
	"fmt"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// When the single active consumer disconnects, the standby gets the messages that it held before any later one. That also
// holds for a consumer on a follower, whose node needs several requests to make it leave.
func TestStandbyConsumerTakesOverInOrder(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	for _, queueType := range []string{"classic", "quorum"} {
		for _, prefetch := range []int{1, 200} {
			t.Run(fmt.Sprintf("%s with prefetch %d", queueType, prefetch), func(t *testing.T) {
				handOverInTurn(t, a.Nodes(), queueType, prefetch)
			})
		}
	}
}

// handOverInTurn passes the role of the single active consumer from node to node. Each consumer acknowledges only the first
// of its messages, so the next one must begin with the second.
func handOverInTurn(t *testing.T, nodes []*harness.Node, queueType string, prefetch int) {
	const handovers = 30
	queue := harness.Name("ledger")
	publisher := clustertest.DialLongHeartbeat(t, nodes[0]).Channel
	arguments := amqp.Table{"x-queue-type": queueType, "x-single-active-consumer": true}
	if queueType == "quorum" {
		arguments["x-delivery-limit"] = -1 // a message is requeued at each handover
	}
	_, err := publisher.QueueDeclare(queue, true, false, false, false, arguments)
	harness.Must(t, err)

	harness.Must(t, publisher.Confirm(false))
	for i := range handovers + 2*prefetch {
		harness.PublishConfirmed(t, publisher, "", queue, amqp.Publishing{Body: []byte(strconv.Itoa(i))})
	}

	consume := func(turn int) (*amqp.Channel, <-chan amqp.Delivery) {
		ch := clustertest.DialLongHeartbeat(t, nodes[turn%len(nodes)]).Channel
		harness.Must(t, ch.Qos(prefetch, 0, false))
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		harness.Must(t, err)
		return ch, deliveries
	}

	active, deliveries := consume(0)
	for turn := range handovers {
		standby, standbyDeliveries := consume(turn + 1)
		for i := range prefetch {
			got, want := string(harness.Receive(t, deliveries).Body), strconv.Itoa(turn+i)
			if got != want {
				t.Fatalf("delivery %d of consumer %d: got message %s, want %s", i, turn, got, want)
			}
		}

		harness.Must(t, active.Ack(1, false))
		harness.Must(t, active.Close())
		active, deliveries = standby, standbyDeliveries
	}
}
