package kafka

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Members of a KIP-848 group keep their epochs and partitions when the coordinator is killed, and
// the next coordinator goes on to rebalance them.
func TestConsumerProtocolSurvivesCoordinatorFailover(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := newStream(k, "stream", 6)

	const group = "readers"
	configured := clustertest.AskKafka[*kmsg.IncrementalAlterConfigsResponse](k, k.Cluster.Nodes[0], &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{
				Name:  "consumer.heartbeat.interval.ms",
				Value: new("200"),
			}},
		}},
	})

	harness.Must(t, kerr.ErrorForCode(configured.Resources[0].ErrorCode))
	ctx, stop := context.WithCancel(k.Context)
	defer stop()
	reading, end := context.WithCancel(k.Context)
	defer end()
	var writing, reads sync.WaitGroup
	var watched atomic.Bool
	join := func() {
		m := s.member(group, append(failOnRevoke(t, &watched), kgo.ServerSideBalancer())...)
		reads.Go(func() { s.read(reading, m) })
	}

	// stable waits until the members have equal shares, and returns their epochs and partitions. It
	// asks a node that is not the coordinator.
	stable := func(at *harness.Node, members int) (state string) {
		t.Helper()
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), fmt.Sprintf("%d members share the partitions", members), func() bool {
			resp, err := k.At(at).Request(k.Context, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{group}})
			if err != nil {
				return false
			}
			g := resp.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
			state = ""
			for _, m := range g.Members {
				state += fmt.Sprintln(m.MemberID, m.MemberEpoch, m.Assignment)
			}
			return g.State == "Stable" && len(g.Members) == members
		})
		return state
	}

	coordinator := coordinator(k, group)
	other := others(k, coordinator)[0]
	join()
	join()
	before := stable(other, 2)
	producer := k.Client(k.Cluster.Nodes, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	writing.Go(func() { s.write(ctx, producer) })
	s.waitProgress()
	s.waitCommitted(group)

	watched.Store(true)
	coordinator.Kill()
	k.WaitCoordinator(others(k, coordinator)...)
	s.waitCommitted(group)
	s.waitProgress()
	if after := stable(other, 2); after != before {
		t.Errorf("after the failover the members are\n%swant\n%s", after, before)
	}
	watched.Store(false)

	harness.Must(t, coordinator.Run())
	join()
	stable(other, 3)
	s.waitProgress()
	stop()
	writing.Wait()
	s.complete()
	end()
	reads.Wait()
}

// The replica count follows CreateTopics and AlterPartitionReassignments, and survives AlterConfigs.
func replicaCounts(k *clustertest.KafkaNodes) {
	topic, n := "counted", k.Cluster.Nodes[0]
	expect := func(after string, want int) {
		k.T.Helper()
		meta := clustertest.AskKafka[*kmsg.MetadataResponse](k, k.Cluster.Nodes[1], &kmsg.MetadataRequest{
			Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}},
		})
		for _, p := range meta.Topics[0].Partitions {
			if len(p.Replicas) != want || !slices.Contains(p.Replicas, p.Leader) {
				k.T.Errorf("after %s: got replicas %v with leader %d, want %d that include it", after, p.Replicas, p.Leader, want)
			}
		}
	}

	_, err := k.Admin.CreateTopic(k.Context, 2, 2, nil, topic)
	harness.Must(k.T, err)
	expect("CreateTopics", 2)

	clustertest.AskKafka[*kmsg.AlterConfigsResponse](k, n, &kmsg.AlterConfigsRequest{
		Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}},
	})
	expect("AlterConfigs", 2)

	reassign := func(replicas []int32) int16 {
		return clustertest.AskKafka[*kmsg.AlterPartitionAssignmentsResponse](k, n, &kmsg.AlterPartitionAssignmentsRequest{
			AllowReplicationFactorChange: true,
			Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
				Topic: topic,
				Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{
					{Partition: 0, Replicas: replicas},
					{Partition: 1, Replicas: replicas},
				},
			}},
		}).Topics[0].Partitions[0].ErrorCode
	}

	// A reassignment either fails, or Metadata lists the brokers that it asked for.
	for _, choices := range [][][]int32{{{1, 2, 3}, {2, 3, 1}, {3, 1, 2}}, {{1}, {2}, {3}}} {
		refused := 0
		for _, replicas := range choices {
			if code := reassign(replicas); code == kerr.InvalidReplicaAssignment.Code {
				refused++
				continue
			}
			meta := clustertest.AskKafka[*kmsg.MetadataResponse](k, n, &kmsg.MetadataRequest{
				Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}},
			})
			if got := meta.Topics[0].Partitions[0].Replicas; len(got) != len(replicas) || got[0] != replicas[0] {
				k.T.Errorf("after a reassignment to %v: got replicas %v", replicas, got)
			}
		}

		if refused != 2 {
			k.T.Errorf("%d of the reassignments %v were refused, want the 2 that would move the partition", refused, choices)
		}
		expect("AlterPartitionReassignments", len(choices[0]))
	}
}
