package kafka

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/record"
)

// coordinator is the node that coordinates a group.
func coordinator(k *clustertest.KafkaNodes, group string) *harness.Node {
	k.T.Helper()
	id := k.Coordinators(k.Cluster.Nodes[0], group)[group]
	if id < 1 || int(id) > len(k.Cluster.Nodes) {
		k.T.Fatalf("%s is coordinated by %d", group, id)
	}
	return k.Cluster.Nodes[id-1]
}

// others are all nodes but one.
func others(k *clustertest.KafkaNodes, n *harness.Node) []*harness.Node {
	return slices.DeleteFunc(slices.Clone(k.Cluster.Nodes), func(o *harness.Node) bool { return o == n })
}

// produceAt stores a batch through a node.
func produceAt(k *clustertest.KafkaNodes,
	n *harness.Node,
	topic string,
	id [16]byte,
	partition int32,
	records ...record.Record,
) kmsg.ProduceResponseTopicPartition {
	k.T.Helper()
	return clustertest.AskKafka[*kmsg.ProduceResponse](k, n, clustertest.ProduceRequest(topic, id, partition, records...)).Topics[0].Partitions[0]
}

// accepts reports whether a node acknowledges a record. A closed connection counts as a refusal:
// the node closes it if the outcome of a batch that it sent to a lost leader is unknown.
func accepts(k *clustertest.KafkaNodes, n *harness.Node, topic string, id [16]byte) bool {
	res, err := clustertest.ProduceRequest(topic, id, 0, record.Record{Value: []byte("x")}).RequestWith(k.Context, k.At(n))
	return err == nil && res.Topics[0].Partitions[0].ErrorCode == 0
}

// fetchWait is how long a fetch waits at the end of a log, in milliseconds.
const fetchWait = 200

// fetchAt reads once through a node.
func fetchAt(k *clustertest.KafkaNodes, n *harness.Node, topic string, id [16]byte, partition int32, offset int64) kgo.FetchPartition {
	k.T.Helper()
	q := kmsg.NewPtrFetchRequest()

	q.MaxWaitMillis = fetchWait
	q.MinBytes = 1
	q.MaxBytes = 1 << 20
	qt, qp := kmsg.NewFetchRequestTopic(), kmsg.NewFetchRequestTopicPartition()
	qt.Topic = topic
	qt.TopicID = id
	qp.Partition = partition
	qp.FetchOffset = offset
	qp.PartitionMaxBytes = 1 << 20
	qt.Partitions = append(qt.Partitions, qp)
	q.Topics = append(q.Topics, qt)
	answer := clustertest.AskKafka[*kmsg.FetchResponse](k, n, q).Topics[0].Partitions[0]
	out, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		Offset:    offset,
		Topic:     topic,
		Partition: partition,
	}, &answer, kgo.DefaultDecompressor(), nil)
	return out
}

// readAt reads from an offset to an end through a node: values by offset, one a line.
func readAt(k *clustertest.KafkaNodes, n *harness.Node, topic string, id [16]byte, partition int32, offset, end int64) []string {
	k.T.Helper()
	var lines []string
	for offset < end {
		p := fetchAt(k, n, topic, id, partition, offset)
		if p.Err != nil || len(p.Records) == 0 {
			k.T.Fatalf("node %d: %s from %d of %d: %d records, %v", n.ID, topic, offset, end, len(p.Records), p.Err)
		}
		for _, r := range p.Records {
			lines = append(lines, fmt.Sprintf("%d %d %s", r.Offset, r.Timestamp.UnixMilli(), r.Value))
		}
		offset = p.Records[len(p.Records)-1].Offset + 1
	}
	return lines
}

// offsetAt sends ListOffsets to n.
func offsetAt(k *clustertest.KafkaNodes, n *harness.Node, topic string, partition int32, ts int64) (offset int64) {
	k.T.Helper()
	q := kmsg.NewPtrListOffsetsRequest()

	q.ReplicaID = -1
	qt, qp := kmsg.NewListOffsetsRequestTopic(), kmsg.NewListOffsetsRequestTopicPartition()
	qt.Topic = topic
	qp.Partition = partition
	qp.Timestamp = ts
	qt.Partitions = append(qt.Partitions, qp)
	q.Topics = append(q.Topics, qt)
	answer := clustertest.AskKafka[*kmsg.ListOffsetsResponse](k, n, q).Topics[0].Partitions[0]

	if answer.ErrorCode != 0 {
		k.T.Errorf("node %d: offset of %s at %d: %v", n.ID, topic, ts, kerr.ErrorForCode(answer.ErrorCode))
	}
	return answer.Offset
}

// Special ListOffsets timestamps.
const (
	latest   = -1
	earliest = -2
	newest   = -3
)

// Every node handles requests for every partition, with consistent results.
func TestKafkaAtEveryNode(t *testing.T) {
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	for _, test := range []struct {
		name string
		run  func(*clustertest.KafkaNodes)
	}{
		{"leaders", spreadLeaders}, {"share", shareConsumers},
		{"topic", topicLife}, {"ends", freshEnds},
		{"groups", groupAdmin}, {"log", longLog}, {"replicas", replicaCounts},
	} {
		t.Run(test.name, func(t *testing.T) {
			sub := *k
			sub.T = t
			test.run(&sub)
		})
	}
}

// spreadLeaders checks that every node accepts CreatePartitions and leads a topic, and that all
// nodes report the same placement.
func spreadLeaders(k *clustertest.KafkaNodes) {
	var topics []kmsg.MetadataRequestTopic
	for i, n := range k.Cluster.Nodes {
		topic := fmt.Sprint("leaders-", i)
		topics = append(topics, kmsg.MetadataRequestTopic{Topic: &topic})
		k.Topic(k.Cluster.Nodes[0], topic, 2)
		grow := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 6}}}
		if code := clustertest.AskKafka[*kmsg.CreatePartitionsResponse](k, n, grow).Topics[0].ErrorCode; code != 0 {
			k.T.Errorf("node %d: CreatePartitions returned error %d, want 0", n.ID, code)
		}
	}
	wait.For(wait.Within(k.T, clustertest.RecoveryTimeout), "all nodes name the same controller and three different leaders", func() bool {
		placements, leaders := map[string]bool{}, map[int32]bool{}
		for _, n := range k.Cluster.Nodes {
			resp := clustertest.AskKafka[*kmsg.MetadataResponse](k, n, &kmsg.MetadataRequest{Topics: topics})
			placement := fmt.Sprint(resp.ControllerID, len(resp.Brokers))
			for _, t := range resp.Topics {
				if len(t.Partitions) != 6 {
					k.T.Fatalf("node %d: %s has %d partitions, want 6", n.ID, *t.Topic, len(t.Partitions))
				}
				for _, p := range t.Partitions {
					if p.ErrorCode != 0 || len(p.ISR) != 3 {
						return false
					}
					leaders[p.Leader] = true
					placement += fmt.Sprint(p.Leader, p.LeaderEpoch, p.Replicas)
				}
			}
			placements[placement] = true
		}
		return len(placements) == 1 && len(leaders) == 3
	})
}

// shareConsumers checks that one share consumer reads topics of different leaders, and that its
// acknowledgements are stored.
func shareConsumers(k *clustertest.KafkaNodes) {
	const group = "sharers"
	_, err := k.Kafka.Request(k.Context, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{
			Name:  "share.auto.offset.reset",
			Value: new("earliest"),
		}},
	}}})
	harness.Must(k.T, err)
	var topics []string
	for i, n := range k.Cluster.Nodes {
		topic := fmt.Sprint("shared-", i)
		topics = append(topics, topic)
		produceAt(k, n, topic, k.Topic(n, topic, 1), 0, record.Record{Value: []byte(topic)})
	}

	consumer := k.Client(k.Cluster.Nodes, kgo.ShareGroup(group),
		kgo.ConsumeTopics(topics...), kgo.FetchMaxWait(fetchWait*time.Millisecond))
	var got []string
	for len(got) < len(topics) {
		fetches := consumer.PollFetches(k.Context)
		harness.Must(k.T, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			got = append(got, string(r.Value))
			r.Ack(kgo.AckAccept)
		})
	}

	harness.Must(k.T, consumer.FlushAcks(k.Context))
	slices.Sort(got)
	if !slices.Equal(got, topics) {
		k.T.Errorf("share consumer got %v, want %v", got, topics)
	}

	describe := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
	described := clustertest.AskKafka[*kmsg.DescribeShareGroupOffsetsResponse](k, coordinator(k, group), describe).Groups[0].Topics
	settled := func(t kmsg.DescribeShareGroupOffsetsResponseGroupTopic) bool { return t.Partitions[0].StartOffset == 1 }
	if len(described) != len(topics) || len(slices.DeleteFunc(slices.Clone(described), settled)) > 0 {
		k.T.Errorf("share group offsets = %+v, want start offset 1 in %v", described, topics)
	}
}

// topicLife: a topic is made at one node, written at another one, read at all, and deleted
// at the third one.
func topicLife(k *clustertest.KafkaNodes) {
	for i, maker := range k.Cluster.Nodes {
		writer := k.Cluster.Nodes[(i+1)%3]
		other := k.Cluster.Nodes[(i+2)%3]
		topic := fmt.Sprint("life-", i)
		id := k.Topic(maker, topic, 3)
		for partition := range int32(3) {
			stored := produceAt(k, writer, topic, id, partition, record.Record{Timestamp: 1000, Value: []byte("a")},
				record.Record{Timestamp: 3000, Value: []byte("b")}, record.Record{Timestamp: 2000, Value: []byte("c")})
			if stored.ErrorCode != 0 || stored.BaseOffset != 0 {
				k.T.Fatalf("node %d: produce: offset %d, %v", writer.ID, stored.BaseOffset, kerr.ErrorForCode(stored.ErrorCode))
			}
			for _, n := range k.Cluster.Nodes {
				got := readAt(k, n, topic, id, partition, 0, 3)
				offsets := []int64{offsetAt(k, n, topic, partition, earliest),
					offsetAt(k, n, topic, partition, latest), offsetAt(k, n, topic, partition, 1500),
					offsetAt(k, n, topic, partition, 3001), offsetAt(k, n, topic, partition, newest)}
				if strings.Join(got, ",") != "0 1000 a,1 3000 b,2 2000 c" || !slices.Equal(offsets, []int64{0, 3, 1, -1, 1}) {
					k.T.Errorf("node %d: %v, offsets %v", n.ID, got, offsets)
				}
			}
		}

		q := kmsg.NewPtrDeleteTopicsRequest()
		q.TopicNames, q.Topics = []string{topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
		if code := clustertest.AskKafka[*kmsg.DeleteTopicsResponse](k, other, q).Topics[0].ErrorCode; code != 0 {
			k.T.Errorf("node %d: delete: %v", other.ID, kerr.ErrorForCode(code))
		}

		for _, n := range k.Cluster.Nodes {
			switch stored := produceAt(k, n, topic, id, 0, record.Record{Value: []byte("late")}); stored.ErrorCode {
			case kerr.UnknownTopicID.Code, kerr.UnknownTopicOrPartition.Code:
			default:
				k.T.Errorf("node %d: produce to a topic that is deleted: %v", n.ID, kerr.ErrorForCode(stored.ErrorCode))
			}
			if p := fetchAt(k, n, topic, id, 0, 0); p.Err == nil {
				k.T.Errorf("node %d: fetch of a topic that is deleted: %d records", n.ID, len(p.Records))
			}
		}
	}
}

// freshEnds checks that an acknowledged record is immediately visible on other nodes.
func freshEnds(k *clustertest.KafkaNodes) {
	const topic = "ends"
	id := k.Topic(k.Cluster.Nodes[0], topic, 1)
	for i := range 60 {
		at, other := k.Cluster.Nodes[i%3], k.Cluster.Nodes[(i+1+i/3%2)%3]
		if stored := produceAt(k, at, topic, id, 0, record.Record{Value: fmt.Append(nil, i)}); stored.ErrorCode != 0 ||
			stored.BaseOffset != int64(i) {
			k.T.Fatalf("node %d: offset %d, not %d: %v", at.ID, stored.BaseOffset, i, kerr.ErrorForCode(stored.ErrorCode))
		}
		if end := offsetAt(k, other, topic, 0, latest); end != int64(i)+1 {
			k.T.Errorf("node %d says that the log ends at %d, node %d has acknowledged %d", other.ID, end, at.ID, i)
		}
		if p := fetchAt(k, other, topic, id, 0, int64(i)); p.Err != nil || len(p.Records) != 1 {
			k.T.Errorf("node %d: %d records of %d: %v", other.ID, len(p.Records), i, p.Err)
		}
	}
}

// groupAdmin lists, describes and deletes groups through every node.
func groupAdmin(k *clustertest.KafkaNodes) {
	k.Topic(k.Cluster.Nodes[0], "admin", 1)
	groups := clustertest.GroupNames(12)
	for _, group := range groups {
		offsets := kadm.Offsets{}
		offsets.AddOffset("admin", 0, 7, -1)
		harness.Must(k.T, k.Admin.CommitAllOffsets(k.Context, group, offsets))
	}

	for _, n := range k.Cluster.Nodes {
		adm := kadm.NewClient(k.Client([]*harness.Node{n}))
		listed, err := adm.ListGroups(k.Context)
		harness.Must(k.T, err)
		described, err := adm.DescribeGroups(k.Context, groups...)
		harness.Must(k.T, err)

		for _, group := range groups {
			if _, ok := listed[group]; !ok || described[group].Err != nil || described[group].State != "Empty" {
				k.T.Errorf("by node %d: %s listed: %v, described as %v, %v",
					n.ID, group, ok, described[group].State, described[group].Err)
			}
		}

		mine := groups[:4]
		groups = groups[4:]
		deleted, err := adm.DeleteGroups(k.Context, mine...)
		if err == nil {
			err = deleted.Error()
		}
		harness.Must(k.T, err)
		listed, err = adm.ListGroups(k.Context)
		harness.Must(k.T, err)

		for _, group := range mine {
			if _, ok := listed[group]; ok {
				k.T.Errorf("by node %d: %s is deleted and listed", n.ID, group)
			}
		}
	}
}

// longLog: a log of several MB, and its tail, are the same through every node.
func longLog(k *clustertest.KafkaNodes) {
	const topic, count, size = "long", 6000, 1024
	id := k.Topic(k.Cluster.Nodes[0], topic, 1)
	producer := k.Client(k.Cluster.Nodes, kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10))
	var records []*kgo.Record
	for i := range count {
		value := fmt.Sprint(i, " ")
		records = append(records, &kgo.Record{Value: []byte(value + strings.Repeat("x", size-len(value)))})
	}

	harness.Must(k.T, producer.ProduceSync(k.Context, records...).FirstErr())
	for _, from := range []int64{0, 1, count / 2, count - 100, count - 1} {
		var first []string
		for _, n := range k.Cluster.Nodes {
			got := readAt(k, n, topic, id, 0, from, count)
			if first == nil {
				first = got
			}
			if len(got) != int(count-from) || !slices.Equal(got, first) {
				k.T.Errorf("node %d: %d records from %d, not those of node 1", n.ID, len(got), from)
			}

			for i, line := range got {
				if offset := from + int64(i); !strings.HasPrefix(line,
					fmt.Sprintf("%d %d %d x", offset, records[offset].Timestamp.UnixMilli(), offset)) {
					k.T.Fatalf("node %d: offset %d: %.40s", n.ID, offset, line)
				}
			}
		}
	}

	waiting := time.Now()
	for _, n := range k.Cluster.Nodes {
		if p := fetchAt(k, n, topic, id, 0, count); p.Err != nil || len(p.Records) != 0 || p.HighWatermark != count {
			k.T.Errorf("node %d: %d records at the end, high watermark %d, %v", n.ID, len(p.Records), p.HighWatermark, p.Err)
		}
		if p := fetchAt(k, n, topic, id, 0, count+1); p.Err != kerr.OffsetOutOfRange {
			k.T.Errorf("node %d: beyond the end: %v", n.ID, p.Err)
		}
	}

	if took := time.Since(waiting); took < 3*fetchWait*time.Millisecond {
		k.T.Errorf("three fetches at the end have waited %v, not %d ms each", took, fetchWait)
	}
}
