package disks

import (
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A consumer reads its node's replica only while that keeps up, so it never waits for that node's disk.
func TestSlowReplicaDoesNotDelayItsConsumers(t *testing.T) {
	clustertest.RequireNemeses(t)
	const syncTime, readLocally = 80 * time.Millisecond, `trivium_remote_deliveries_total{source="replica"}`

	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true, DataGroups: 1})
	leader, follower := a.Leader(), a.Follower()
	publisher := clustertest.OpenAMQP(t, leader, true).Channel
	harness.Declare(t, publisher, "images")
	deliveries, err := clustertest.OpenAMQP(t, follower, false).Channel.Consume("images", "", false, false, false, false, nil)
	a.Must(err, "consume")

	// pass returns the time from the confirm of a message to its delivery.
	body, sent := harness.Incompressible(10<<10), uint8(0)
	pass := func() time.Duration {
		sent++
		body[0] = sent
		harness.PublishConfirmed(t, publisher, "", "images", amqp.Publishing{Body: body})
		confirmed := time.Now()

		d := harness.Receive(t, deliveries)
		took := time.Since(confirmed)
		if d.Redelivered || !slices.Equal(d.Body, body) {
			t.Fatalf("got message %d, redelivered: %v; want the first delivery of message %d", d.Body[0], d.Redelivered, sent)
		}
		a.Must(d.Ack(false), "acknowledge")
		return took
	}
	awaitLocalRead := func() {
		before := follower.Metric(t, readLocally)
		wait.Above(wait.Within(t, clustertest.RecoveryTimeout), "the deliveries that were read locally", before, func() float64 {
			pass()
			return follower.Metric(t, readLocally)
		})
	}

	awaitLocalRead()
	a.SlowSyncs(syncTime, follower)
	waits := make([]time.Duration, 51)
	for i := range waits {
		waits[i] = pass()
	}
	slices.Sort(waits)
	t.Logf("a delivery follows its confirm after %v at the median, and after %v at most", waits[len(waits)/2], waits[len(waits)-1])
	if median := waits[len(waits)/2]; median > syncTime/4 {
		t.Errorf("a delivery follows its confirm after %v at the median, want far less than a sync of %v", median, syncTime)
	}

	a.ClearFaults(follower)
	awaitLocalRead()
}
