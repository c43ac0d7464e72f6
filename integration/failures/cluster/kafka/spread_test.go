package kafka

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const spreadName = "wide"

// spreadTopic is a topic with placement=spread. The value of each record is its offset.
type spreadTopic struct {
	*clustertest.KafkaNodes
	producer   *kgo.Client
	partitions int32
	end        int64 // of every partition
}

// TestSpreadTopic checks that each of three nodes leads some partitions of a spread topic, and that
// its records survive the kill of a node, a restart and a restore.
func TestSpreadTopic(t *testing.T) {
	s := &spreadTopic{KafkaNodes: clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3}), partitions: 6}
	_, err := s.Admin.CreateTopic(s.Context, 2, -1, map[string]*string{"placement": new("spread")}, spreadName)
	harness.Must(t, err)
	grown, err := s.Admin.UpdatePartitions(s.Context, int(s.partitions), spreadName)
	harness.Must(t, errors.Join(err, grown.Error()))
	s.waitLeaders()
	s.checkRefusals()

	s.producer = s.Client(s.Cluster.Nodes, kgo.DefaultProduceTopic(spreadName), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	consumer := s.Client(s.Cluster.Nodes, kgo.ConsumeTopics(spreadName))
	next := make([]int64, s.partitions)
	s.produce(func() {})
	s.consume(consumer, next)

	// Afterwards the groups have different terms, so each partition needs its own leader epoch.
	victim := others(s.KafkaNodes, coordinator(s.KafkaNodes, "readers"))[0]
	s.produce(victim.Kill)
	s.produce(func() {})
	s.consume(consumer, next)
	harness.Must(t, victim.Run())
	harness.Must(t, s.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
	s.Kafka = s.Client(s.Cluster.Nodes) // the old one has a connection to the killed process
	s.Admin = kadm.NewClient(s.Kafka)
	s.waitLeaders()

	member := s.Client(s.Cluster.Nodes, kgo.ConsumeTopics(spreadName), kgo.ConsumerGroup("readers"), kgo.DisableAutoCommit())
	s.consume(member, make([]int64, s.partitions))
	harness.Must(t, member.CommitUncommittedOffsets(s.Context))
	s.produce(func() {})
	s.checkListings(victim)
	harness.Must(t, s.Cluster.SameChecksums(clustertest.RecoveryTimeout))
	s.checkRestore(victim)

	_, err = s.Admin.DeleteTopic(s.Context, spreadName)
	harness.Must(t, err)
}

// waitLeaders waits until each node leads two partitions, according to Metadata,
// DescribeTopicPartitions and the HTTP API of all nodes.
func (s *spreadTopic) waitLeaders() {
	wait.For(wait.Within(s.T, clustertest.RecoveryTimeout), "each node leads two partitions", func() bool {
		for _, n := range s.Cluster.Nodes {
			meta := clustertest.AskKafka[*kmsg.MetadataResponse](s.KafkaNodes, n, &kmsg.MetadataRequest{
				Topics: []kmsg.MetadataRequestTopic{{Topic: new(spreadName)}},
			})
			described := clustertest.AskKafka[*kmsg.DescribeTopicPartitionsResponse](s.KafkaNodes, n,
				kmsg.NewPtrDescribeTopicPartitionsRequest())
			shown := clustertest.Listed[struct {
				Partitions []struct{ Leader string } `json:"partition_details"`
			}](s.T, n, "/api/topics/%2F/"+spreadName)
			if len(shown.Partitions) != int(s.partitions) {
				return false
			}
			var leaders []int32
			for i, p := range meta.Topics[0].Partitions {
				d := described.Topics[0].Partitions[i]
				if d.LeaderID != p.Leader || d.LeaderEpoch != p.LeaderEpoch || len(p.Replicas) != 3 ||
					shown.Partitions[i].Leader != fmt.Sprint("trivium@", p.Leader) {
					return false
				}
				leaders = append(leaders, p.Leader)
			}

			slices.Sort(leaders)
			if !slices.Equal(leaders, []int32{1, 1, 2, 2, 3, 3}) {
				return false
			}
		}
		return true
	})
}

// checkRefusals checks that the placement is reported and fixed, and the error for a queue that needs one leader.
func (s *spreadTopic) checkRefusals() {
	t := s.T
	configs, err := s.Admin.DescribeTopicConfigs(s.Context, spreadName)
	harness.Must(t, err)
	if !slices.ContainsFunc(configs[0].Configs, func(c kadm.Config) bool {
		return c.Key == "placement" && c.MaybeValue() == "spread"
	}) {
		t.Errorf("configs = %v, want placement=spread", configs[0].Configs)
	}

	altered, err := s.Admin.AlterTopicConfigs(s.Context, []kadm.AlterConfig{{Name: "placement", Value: new("single")}}, spreadName)
	harness.Must(t, err)
	if !errors.Is(altered[0].Err, kerr.InvalidConfig) {
		t.Errorf("change the placement: got %v, want INVALID_CONFIG", altered[0].Err)
	}

	conn, err := amqp.Dial(fmt.Sprintf("amqp://%s:%s@%s/", harness.ClusterUser, harness.ClusterPassword, s.Cluster.Nodes[0].AMQP))
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	_, err = ch.QueueDeclare(spreadName, true, false, false, false, amqp.Table{"x-max-length": 5})

	if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != amqp.PreconditionFailed ||
		!strings.Contains(e.Reason, "placement=spread") {
		t.Errorf("declare a length limit: got %v, want 406 with the setting", err)
	}
}

// spreadRound is the number of records that produce adds to each partition.
const spreadRound = 50

// produce adds records to all partitions with an idempotent producer, and calls midway while some
// are in flight.
func (s *spreadTopic) produce(midway func()) {
	results := make(chan error, spreadRound*s.partitions)
	for i := range spreadRound {
		for p := range s.partitions {
			s.producer.Produce(s.Context, &kgo.Record{
				Partition: p,
				Value:     strconv.AppendInt(nil, s.end, 10),
			}, func(_ *kgo.Record, err error) { results <- err })
		}
		s.end++
		if i == spreadRound/2 {
			midway()
		}
	}
	for range cap(results) {
		harness.Must(s.T, <-results)
	}
}

// consume reads all partitions from the offsets in next to the end, and checks that no record is
// missing or repeated.
func (s *spreadTopic) consume(c *kgo.Client, next []int64) {
	s.T.Helper()
	for slices.Min(next) < s.end {
		fetches := c.PollFetches(s.Context)
		if s.Context.Err() != nil {
			s.T.Fatalf("read up to offsets %v, want %d: %v", next, s.end, fetches.Err())
		}
		for _, r := range fetches.Records() {
			if want := next[r.Partition]; r.Offset != want || string(r.Value) != fmt.Sprint(want) {
				s.T.Fatalf("partition %d: got record %s at offset %d, want both to be %d", r.Partition, r.Value, r.Offset, want)
			}
			next[r.Partition]++
		}
	}
}

// checkListings checks that the lag of the group "readers", the sizes and the browser cover all
// partitions.
func (s *spreadTopic) checkListings(n *harness.Node) {
	lag := int64(spreadRound * s.partitions)
	wait.For(wait.Within(s.T, clustertest.RecoveryTimeout), "Kafka and HTTP report the lag of all partitions", func() bool {
		lags, err := s.Admin.Lag(s.Context, "readers")
		return err == nil && lags["readers"].Lag.Total() == lag &&
			clustertest.Listed[struct{ Lag int64 }](s.T, n, "/api/kafka-groups/%2F/readers").Lag == lag
	})
	wait.For(wait.Within(s.T, clustertest.RecoveryTimeout), "the node has data in all partitions", func() bool {
		dirs := clustertest.AskKafka[*kmsg.DescribeLogDirsResponse](s.KafkaNodes, n, kmsg.NewPtrDescribeLogDirsRequest()).Dirs
		if len(dirs) == 0 || len(dirs[0].Topics) == 0 {
			return false
		}
		parts := dirs[0].Topics[0].Partitions
		return len(parts) == int(s.partitions) &&
			!slices.ContainsFunc(parts, func(p kmsg.DescribeLogDirsResponseDirTopicPartition) bool { return p.Size == 0 })
	})

	browsed := clustertest.Listed[struct{ Messages []struct{} }](s.T, n,
		fmt.Sprintf("/api/logs/%%2F/%s/messages?from=%d", spreadName, s.end-1))
	if got := len(browsed.Messages); got != int(s.partitions) {
		s.T.Errorf("browsed %d messages at the last offset, want %d", got, s.partitions)
	}
}

// checkRestore restores a backup of a node and reads the topic from it.
func (s *spreadTopic) checkRestore(n *harness.Node) {
	t := s.T
	backup, dir := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "data")
	if out, code := clustertest.Command(t, n, "backup --rate 0 --to "+backup); code != 0 {
		t.Fatalf("backup exited with %d: %s", code, out)
	}

	if out, err := exec.Command(harness.Binary(t), "restore", "--from", backup, "--data", dir).CombinedOutput(); err != nil {
		t.Fatalf("restore: %v: %s", err, out)
	}
	login := kgo.SASL(plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}.AsMechanism())
	s.consume(harness.Start(t, "--data", dir).DialKafka(t, login, kgo.ConsumeTopics(spreadName)), make([]int64, s.partitions))
}
