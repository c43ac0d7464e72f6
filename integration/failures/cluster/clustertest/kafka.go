package clustertest

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/record"
)

// KafkaNodes is a cluster with a Kafka client that can address individual nodes.
type KafkaNodes struct {
	T       *testing.T
	Cluster *harness.Cluster
	Context context.Context
	Kafka   *kgo.Client
	Admin   *kadm.Client

	Probes map[string][16]byte // IDs of one topic per data group; set by runWithFault
}

func StartKafkaNodes(t *testing.T, config harness.ClusterConfig) *KafkaNodes {
	t.Helper()
	k := &KafkaNodes{T: t, Cluster: harness.StartCluster(t, config)}
	ctx, cancel := context.WithTimeout(context.Background(), 2*RecoveryTimeout)
	t.Cleanup(cancel)
	k.Context = ctx
	harness.Must(t, k.Cluster.WaitHealthy(RecoveryTimeout))
	k.Kafka = k.Client(k.Cluster.Nodes)
	k.Admin = kadm.NewClient(k.Kafka)
	k.WaitCoordinator(k.Cluster.Nodes...)
	return k
}

// Client is KafkaClient that ends with the test.
func (k *KafkaNodes) Client(nodes []*harness.Node, opts ...kgo.Opt) *kgo.Client {
	k.T.Helper()
	c, err := KafkaClient(nodes, opts...)
	harness.Must(k.T, err)
	k.T.Cleanup(c.Close)
	return c
}

// At is the broker at a node.
func (k *KafkaNodes) At(n *harness.Node) *kgo.Broker { return k.Kafka.Broker(n.ID) }

// AskKafka sends a request to one node and returns the response.
func AskKafka[R kmsg.Response](k *KafkaNodes, n *harness.Node, q kmsg.Request) R {
	k.T.Helper()
	answer, err := k.At(n).Request(k.Context, q)
	if err != nil {
		k.T.Fatalf("node %d: request %s: %v", n.ID, kmsg.NameForKey(q.Key()), err)
	}
	return answer.(R)
}

// GroupNames returns count group names.
func GroupNames(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("group-", i))
	}
	return names
}

// Coordinators are the nodes that coordinate groups, as a node says.
func (k *KafkaNodes) Coordinators(n *harness.Node, groups ...string) map[string]int32 {
	k.T.Helper()
	q := kmsg.NewPtrFindCoordinatorRequest()

	q.CoordinatorKeys = groups
	out := map[string]int32{}
	for _, c := range AskKafka[*kmsg.FindCoordinatorResponse](k, n, q).Coordinators {
		out[c.Key] = c.NodeID
		if c.ErrorCode != 0 {
			out[c.Key] = -int32(c.ErrorCode)
		}
	}
	return out
}

// WaitCoordinator waits until the given nodes name one of themselves as the coordinator of all
// groups, and returns it.
func (k *KafkaNodes) WaitCoordinator(nodes ...*harness.Node) (coordinator *harness.Node) {
	k.T.Helper()
	wait.For(wait.Within(k.T, RecoveryTimeout), "one node coordinates all groups", func() bool {
		named := map[int32]bool{}
		for _, n := range nodes {
			for _, id := range k.Coordinators(n, GroupNames(10)...) {
				named[id] = true
			}
		}

		i := slices.IndexFunc(nodes, func(n *harness.Node) bool { return named[int32(n.ID)] })
		if i < 0 || len(named) > 1 {
			return false
		}
		coordinator = nodes[i]
		return AskKafka[*kmsg.ListGroupsResponse](k, coordinator, kmsg.NewPtrListGroupsRequest()).ErrorCode == 0
	})
	return coordinator
}

// Topic makes a topic at a node and returns its id.
func (k *KafkaNodes) Topic(n *harness.Node, name string, partitions int32) (id [16]byte) {
	k.T.Helper()
	q := kmsg.NewPtrCreateTopicsRequest()
	qt := kmsg.NewCreateTopicsRequestTopic()

	qt.Topic = name
	qt.NumPartitions = partitions
	qt.ReplicationFactor = -1
	q.Topics = append(q.Topics, qt)
	answer := AskKafka[*kmsg.CreateTopicsResponse](k, n, q).Topics[0]
	if answer.ErrorCode != 0 {
		k.T.Fatalf("node %d: make %s: %v", n.ID, name, kerr.ErrorForCode(answer.ErrorCode))
	}
	return answer.TopicID
}

func ProduceRequest(topic string, id [16]byte, partition int32, records ...record.Record) *kmsg.ProduceRequest {
	var b record.Builder
	b.Reset()
	for i := range records {
		b.Append(&records[i])
	}
	q := kmsg.NewPtrProduceRequest()
	q.Acks, q.TimeoutMillis = -1, 10000
	qt, qp := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
	qt.Topic = topic
	qt.TopicID = id
	qp.Partition = partition
	qp.Records = b.Finish(nil)
	qt.Partitions = append(qt.Partitions, qp)
	q.Topics = append(q.Topics, qt)
	return q
}

// PartitionLeaders returns the nodes that lead partitions of a spread topic.
func PartitionLeaders(t *testing.T, n *harness.Node, topic string) (names []string) {
	for _, p := range Listed[struct {
		Partitions []struct{ Leader string } `json:"partition_details"`
	}](t, n, "/api/topics/%2F/"+topic).Partitions {
		if p.Leader != "" && !slices.Contains(names, p.Leader) {
			names = append(names, p.Leader)
		}
	}
	return names
}
