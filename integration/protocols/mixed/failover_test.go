package mixed

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A device publishes over MQTT and a worker consumes over AMQP while their queue's leader is killed. Neither reconnects,
// and Kafka then replays every reading. This is the one cluster that `make test` starts.
func TestThreeProtocolsSurviveTheLossOfTheLeader(t *testing.T) {
	const (
		queue    = "readings"
		readings = 40
		patience = time.Minute
	)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})
	harness.Must(t, cluster.WaitHealthy(patience))
	leader, survivors := cluster.Nodes[0], cluster.Nodes[1:]

	device := survivors[0].DialMQTT(t, "thermometer")
	_, worker := survivors[1].DialAMQP(t)
	harness.Declare(t, worker, queue, "home.*.temperature")
	deliveries, err := worker.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, wait.Poll(patience, leader.Lead))

	var published []string
	for i := range readings {
		published = append(published, strconv.Itoa(i))
		token := device.Publish("home/kitchen/temperature", 1, false, published[i])
		if i == readings/2 {
			leader.Kill()
		}
		if !token.WaitTimeout(patience) || token.Error() != nil {
			t.Fatalf("reading %d: got no PUBACK within %v: %v", i, patience, token.Error())
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, want := range published {
		var d amqp.Delivery
		select {
		case d = <-deliveries:
		case <-ctx.Done():
		}
		if string(d.Body) != want {
			t.Fatalf("next delivery over AMQP: got %q, want %q", d.Body, want)
		}
		harness.Must(t, d.Ack(false))
	}

	reader := survivors[0].DialKafka(t, kgo.ConsumeTopics(queue), harness.RetryRefusedDials())
	records, err := harness.Records(ctx, reader, readings)
	harness.Must(t, err)
	var replayed []string
	for _, r := range records {
		replayed = append(replayed, string(r.Value))
	}
	if !slices.Equal(replayed, published) {
		t.Errorf("replay over Kafka: got %q, want %q", replayed, published)
	}
}
