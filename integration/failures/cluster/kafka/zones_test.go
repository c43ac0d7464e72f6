package kafka

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/zones"
)

func TestFranzReadsInItsZone(t *testing.T) {
	zones.Check(t, func(bootstrap string) func() string {
		client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), zones.Login(), kgo.Rack(zones.Zone),
			kgo.ConsumeTopics(zones.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(500*time.Millisecond), kgo.MetadataMinAge(100*time.Millisecond))
		harness.Must(t, err)
		t.Cleanup(client.Close)

		var output strings.Builder
		return func() string {
			for _, r := range client.PollFetches(nil).Records() { //nolint:staticcheck // a nil context polls without waiting
				fmt.Fprintf(&output, "record %d %s\n", r.Partition, r.Value)
			}
			return output.String()
		}
	})
}

func TestLibrdkafkaReadsInItsZone(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "confluent_kafka")
	zones.Check(t, func(bootstrap string) func() string {
		cmd := harness.ClientCommand(t.Context(), t, harness.Python, "confluent_zone.py", bootstrap,
			harness.ClusterUser, harness.ClusterPassword, zones.Topic, strconv.Itoa(zones.Partitions), zones.Zone)
		return zones.StartProcess(t, cmd.Dir, cmd.Args)
	})
}

// kminion creates its probe topic with such an assignment.
func TestTopicThatAsksForSeveralLeadersIsSpread(t *testing.T) {
	s := &spreadTopic{KafkaNodes: clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3}), partitions: 6}
	topic := kmsg.CreateTopicsRequestTopic{Topic: spreadName, NumPartitions: -1, ReplicationFactor: -1}
	for i := range s.partitions {
		replicas := []int32{i%3 + 1, (i+1)%3 + 1, (i+2)%3 + 1}
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: i, Replicas: replicas})
	}

	req := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}}
	if code := clustertest.AskKafka[*kmsg.CreateTopicsResponse](s.KafkaNodes, s.Cluster.Nodes[0], req).Topics[0].ErrorCode; code != 0 {
		t.Fatalf("create the topic: got the error code %d, want none", code)
	}

	s.waitLeaders()
}
