package cluster

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// franz-go gives up if a broker closes a connection before its first response.
func TestStartingNodeFailsNoKafkaRecord(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	for _, n := range c.Nodes {
		n.Kill()
	}
	first, started := c.Nodes[0], make(chan error, 1)
	go func() { started <- first.Run() }()
	client, err := kgo.NewClient(kgo.SeedBrokers(first.Kafka), kgo.AllowAutoTopicCreation())
	harness.Must(t, err)
	defer client.Close()
	produced := make(chan error, 1)
	client.Produce(t.Context(), &kgo.Record{Topic: "orders"}, func(_ *kgo.Record, err error) { produced <- err })
	wakeup.Sleep(t.Context(), 10*time.Second) // longer than a request waits for a leader
	harness.Must(t, c.Nodes[1].Run())
	harness.Must(t, <-started)
	harness.Must(t, c.Nodes[2].Run())
	select {
	case err := <-produced:
		if err != nil {
			t.Errorf("produce = %v, want success", err)
		}
	case <-time.After(clustertest.RecoveryTimeout):
		t.Error("the record has no outcome, want success")
	}
}
