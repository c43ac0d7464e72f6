package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/record"
)

// kafkaNodes is a cluster with a Kafka client that can address individual nodes.
type kafkaNodes struct {
	t   *testing.T
	c   *harness.Cluster
	ctx context.Context
	cl  *kgo.Client
	adm *kadm.Client

	probes map[string][16]byte // IDs of one topic per data group; set by runWithFault
}

func startKafkaNodes(t *testing.T, config harness.ClusterConfig) *kafkaNodes {
	t.Helper()
	k := &kafkaNodes{t: t, c: harness.StartCluster(t, config)}
	ctx, cancel := context.WithTimeout(context.Background(), 4*recoveryTimeout)
	t.Cleanup(cancel)
	k.ctx = ctx
	harness.Must(t, k.c.WaitHealthy(recoveryTimeout))
	k.cl = k.client(k.c.Nodes)
	k.adm = kadm.NewClient(k.cl)
	k.waitCoordinator(k.c.Nodes...)
	return k
}

// client is kafkaClient that ends with the test.
func (k *kafkaNodes) client(nodes []*harness.Node, opts ...kgo.Opt) *kgo.Client {
	k.t.Helper()
	c, err := kafkaClient(nodes, opts...)
	harness.Must(k.t, err)
	k.t.Cleanup(c.Close)
	return c
}

// at is the broker at a node.
func (k *kafkaNodes) at(n *harness.Node) *kgo.Broker { return k.cl.Broker(n.ID) }

// askKafka sends a request to one node and returns the response.
func askKafka[R kmsg.Response](k *kafkaNodes, n *harness.Node, q kmsg.Request) R {
	k.t.Helper()
	answer, err := k.at(n).Request(k.ctx, q)
	if err != nil {
		k.t.Fatalf("node %d: request %s: %v", n.ID, kmsg.NameForKey(q.Key()), err)
	}
	return answer.(R)
}

// groupNames returns count group names.
func groupNames(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("group-", i))
	}
	return names
}

// coordinators are the nodes that coordinate groups, as a node says.
func (k *kafkaNodes) coordinators(n *harness.Node, groups ...string) map[string]int32 {
	k.t.Helper()
	q := kmsg.NewPtrFindCoordinatorRequest()

	q.CoordinatorKeys = groups
	out := map[string]int32{}
	for _, c := range askKafka[*kmsg.FindCoordinatorResponse](k, n, q).Coordinators {
		out[c.Key] = c.NodeID
		if c.ErrorCode != 0 {
			out[c.Key] = -int32(c.ErrorCode)
		}
	}
	return out
}

// waitCoordinator waits until the given nodes name one of themselves as the coordinator of all
// groups, and returns it.
func (k *kafkaNodes) waitCoordinator(nodes ...*harness.Node) (coordinator *harness.Node) {
	k.t.Helper()
	wait.For(wait.Within(k.t, recoveryTimeout), "one node coordinates all groups", func() bool {
		named := map[int32]bool{}
		for _, n := range nodes {
			for _, id := range k.coordinators(n, groupNames(10)...) {
				named[id] = true
			}
		}

		i := slices.IndexFunc(nodes, func(n *harness.Node) bool { return named[int32(n.ID)] })
		if i < 0 || len(named) > 1 {
			return false
		}
		coordinator = nodes[i]
		return askKafka[*kmsg.ListGroupsResponse](k, coordinator, kmsg.NewPtrListGroupsRequest()).ErrorCode == 0
	})
	return coordinator
}

// coordinator is the node that coordinates a group.
func (k *kafkaNodes) coordinator(group string) *harness.Node {
	k.t.Helper()
	id := k.coordinators(k.c.Nodes[0], group)[group]
	if id < 1 || int(id) > len(k.c.Nodes) {
		k.t.Fatalf("%s is coordinated by %d", group, id)
	}
	return k.c.Nodes[id-1]
}

// others are all nodes but one.
func (k *kafkaNodes) others(n *harness.Node) []*harness.Node {
	return slices.DeleteFunc(slices.Clone(k.c.Nodes), func(o *harness.Node) bool { return o == n })
}

// topic makes a topic at a node and returns its id.
func (k *kafkaNodes) topic(n *harness.Node, name string, partitions int32) (id [16]byte) {
	k.t.Helper()
	q := kmsg.NewPtrCreateTopicsRequest()
	qt := kmsg.NewCreateTopicsRequestTopic()

	qt.Topic = name
	qt.NumPartitions = partitions
	qt.ReplicationFactor = -1
	q.Topics = append(q.Topics, qt)
	answer := askKafka[*kmsg.CreateTopicsResponse](k, n, q).Topics[0]
	if answer.ErrorCode != 0 {
		k.t.Fatalf("node %d: make %s: %v", n.ID, name, kerr.ErrorForCode(answer.ErrorCode))
	}
	return answer.TopicID
}

// produceAt stores a batch through a node.
func (k *kafkaNodes) produceAt(
	n *harness.Node,
	topic string,
	id [16]byte,
	partition int32,
	records ...record.Record,
) kmsg.ProduceResponseTopicPartition {
	k.t.Helper()
	return askKafka[*kmsg.ProduceResponse](k, n, produceRequest(topic, id, partition, records...)).Topics[0].Partitions[0]
}

// accepts reports whether a node acknowledges a record. A closed connection counts as a refusal:
// the node closes it if the outcome of a batch that it sent to a lost leader is unknown.
func (k *kafkaNodes) accepts(n *harness.Node, topic string, id [16]byte) bool {
	res, err := produceRequest(topic, id, 0, record.Record{Value: []byte("x")}).RequestWith(k.ctx, k.at(n))
	return err == nil && res.Topics[0].Partitions[0].ErrorCode == 0
}

func produceRequest(topic string, id [16]byte, partition int32, records ...record.Record) *kmsg.ProduceRequest {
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

// fetchWait is how long a fetch waits at the end of a log, in milliseconds.
const fetchWait = 200

// fetchAt reads once through a node.
func (k *kafkaNodes) fetchAt(n *harness.Node, topic string, id [16]byte, partition int32, offset int64) kgo.FetchPartition {
	k.t.Helper()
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
	answer := askKafka[*kmsg.FetchResponse](k, n, q).Topics[0].Partitions[0]
	out, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		Offset:    offset,
		Topic:     topic,
		Partition: partition,
	}, &answer, kgo.DefaultDecompressor(), nil)
	return out
}

// readAt reads from an offset to an end through a node: values by offset, one a line.
func (k *kafkaNodes) readAt(n *harness.Node, topic string, id [16]byte, partition int32, offset, end int64) []string {
	k.t.Helper()
	var lines []string
	for offset < end {
		p := k.fetchAt(n, topic, id, partition, offset)
		if p.Err != nil || len(p.Records) == 0 {
			k.t.Fatalf("node %d: %s from %d of %d: %d records, %v", n.ID, topic, offset, end, len(p.Records), p.Err)
		}
		for _, r := range p.Records {
			lines = append(lines, fmt.Sprintf("%d %d %s", r.Offset, r.Timestamp.UnixMilli(), r.Value))
		}
		offset = p.Records[len(p.Records)-1].Offset + 1
	}
	return lines
}

// offsetAt sends ListOffsets to n.
func (k *kafkaNodes) offsetAt(n *harness.Node, topic string, partition int32, ts int64) (offset int64) {
	k.t.Helper()
	q := kmsg.NewPtrListOffsetsRequest()

	q.ReplicaID = -1
	qt, qp := kmsg.NewListOffsetsRequestTopic(), kmsg.NewListOffsetsRequestTopicPartition()
	qt.Topic = topic
	qp.Partition = partition
	qp.Timestamp = ts
	qt.Partitions = append(qt.Partitions, qp)
	q.Topics = append(q.Topics, qt)
	answer := askKafka[*kmsg.ListOffsetsResponse](k, n, q).Topics[0].Partitions[0]

	if answer.ErrorCode != 0 {
		k.t.Errorf("node %d: offset of %s at %d: %v", n.ID, topic, ts, kerr.ErrorForCode(answer.ErrorCode))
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
	k := startKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	for _, test := range []struct {
		name string
		run  func(*kafkaNodes)
	}{
		{"leaders", (*kafkaNodes).spreadLeaders}, {"share", (*kafkaNodes).shareConsumers},
		{"topic", (*kafkaNodes).topicLife}, {"ends", (*kafkaNodes).freshEnds},
		{"groups", (*kafkaNodes).groupAdmin}, {"log", (*kafkaNodes).longLog}, {"replicas", (*kafkaNodes).replicaCounts},
	} {
		t.Run(test.name, func(t *testing.T) {
			sub := *k
			sub.t = t
			test.run(&sub)
		})
	}
}

// spreadLeaders checks that every node accepts CreatePartitions and leads a topic, and that all
// nodes report the same placement.
func (k *kafkaNodes) spreadLeaders() {
	var topics []kmsg.MetadataRequestTopic
	for i, n := range k.c.Nodes {
		topic := fmt.Sprint("leaders-", i)
		topics = append(topics, kmsg.MetadataRequestTopic{Topic: &topic})
		k.topic(k.c.Nodes[0], topic, 2)
		grow := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 6}}}
		if code := askKafka[*kmsg.CreatePartitionsResponse](k, n, grow).Topics[0].ErrorCode; code != 0 {
			k.t.Errorf("node %d: CreatePartitions returned error %d, want 0", n.ID, code)
		}
	}
	wait.For(wait.Within(k.t, recoveryTimeout), "all nodes name the same controller and three different leaders", func() bool {
		placements, leaders := map[string]bool{}, map[int32]bool{}
		for _, n := range k.c.Nodes {
			resp := askKafka[*kmsg.MetadataResponse](k, n, &kmsg.MetadataRequest{Topics: topics})
			placement := fmt.Sprint(resp.ControllerID, len(resp.Brokers))
			for _, t := range resp.Topics {
				if len(t.Partitions) != 6 {
					k.t.Fatalf("node %d: %s has %d partitions, want 6", n.ID, *t.Topic, len(t.Partitions))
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
func (k *kafkaNodes) shareConsumers() {
	const group = "sharers"
	_, err := k.cl.Request(k.ctx, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{
			Name:  "share.auto.offset.reset",
			Value: new("earliest"),
		}},
	}}})
	harness.Must(k.t, err)
	var topics []string
	for i, n := range k.c.Nodes {
		topic := fmt.Sprint("shared-", i)
		topics = append(topics, topic)
		k.produceAt(n, topic, k.topic(n, topic, 1), 0, record.Record{Value: []byte(topic)})
	}

	consumer := k.client(k.c.Nodes, kgo.ShareGroup(group),
		kgo.ConsumeTopics(topics...), kgo.FetchMaxWait(fetchWait*time.Millisecond))
	var got []string
	for len(got) < len(topics) {
		fetches := consumer.PollFetches(k.ctx)
		harness.Must(k.t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			got = append(got, string(r.Value))
			r.Ack(kgo.AckAccept)
		})
	}

	harness.Must(k.t, consumer.FlushAcks(k.ctx))
	slices.Sort(got)
	if !slices.Equal(got, topics) {
		k.t.Errorf("share consumer got %v, want %v", got, topics)
	}

	describe := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
	described := askKafka[*kmsg.DescribeShareGroupOffsetsResponse](k, k.coordinator(group), describe).Groups[0].Topics
	settled := func(t kmsg.DescribeShareGroupOffsetsResponseGroupTopic) bool { return t.Partitions[0].StartOffset == 1 }
	if len(described) != len(topics) || len(slices.DeleteFunc(slices.Clone(described), settled)) > 0 {
		k.t.Errorf("share group offsets = %+v, want start offset 1 in %v", described, topics)
	}
}

// topicLife: a topic is made at one node, written at another one, read at all, and deleted
// at the third one.
func (k *kafkaNodes) topicLife() {
	for i, maker := range k.c.Nodes {
		writer := k.c.Nodes[(i+1)%3]
		other := k.c.Nodes[(i+2)%3]
		topic := fmt.Sprint("life-", i)
		id := k.topic(maker, topic, 3)
		for partition := range int32(3) {
			stored := k.produceAt(writer, topic, id, partition, record.Record{Timestamp: 1000, Value: []byte("a")},
				record.Record{Timestamp: 3000, Value: []byte("b")}, record.Record{Timestamp: 2000, Value: []byte("c")})
			if stored.ErrorCode != 0 || stored.BaseOffset != 0 {
				k.t.Fatalf("node %d: produce: offset %d, %v", writer.ID, stored.BaseOffset, kerr.ErrorForCode(stored.ErrorCode))
			}
			for _, n := range k.c.Nodes {
				got := k.readAt(n, topic, id, partition, 0, 3)
				offsets := []int64{k.offsetAt(n, topic, partition, earliest),
					k.offsetAt(n, topic, partition, latest), k.offsetAt(n, topic, partition, 1500),
					k.offsetAt(n, topic, partition, 3001), k.offsetAt(n, topic, partition, newest)}
				if strings.Join(got, ",") != "0 1000 a,1 3000 b,2 2000 c" || !slices.Equal(offsets, []int64{0, 3, 1, -1, 1}) {
					k.t.Errorf("node %d: %v, offsets %v", n.ID, got, offsets)
				}
			}
		}

		q := kmsg.NewPtrDeleteTopicsRequest()
		q.TopicNames, q.Topics = []string{topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
		if code := askKafka[*kmsg.DeleteTopicsResponse](k, other, q).Topics[0].ErrorCode; code != 0 {
			k.t.Errorf("node %d: delete: %v", other.ID, kerr.ErrorForCode(code))
		}

		for _, n := range k.c.Nodes {
			switch stored := k.produceAt(n, topic, id, 0, record.Record{Value: []byte("late")}); stored.ErrorCode {
			case kerr.UnknownTopicID.Code, kerr.UnknownTopicOrPartition.Code:
			default:
				k.t.Errorf("node %d: produce to a topic that is deleted: %v", n.ID, kerr.ErrorForCode(stored.ErrorCode))
			}
			if p := k.fetchAt(n, topic, id, 0, 0); p.Err == nil {
				k.t.Errorf("node %d: fetch of a topic that is deleted: %d records", n.ID, len(p.Records))
			}
		}
	}
}

// freshEnds checks that an acknowledged record is immediately visible on other nodes.
func (k *kafkaNodes) freshEnds() {
	const topic = "ends"
	id := k.topic(k.c.Nodes[0], topic, 1)
	for i := range 60 {
		at, other := k.c.Nodes[i%3], k.c.Nodes[(i+1+i/3%2)%3]
		if stored := k.produceAt(at, topic, id, 0, record.Record{Value: fmt.Append(nil, i)}); stored.ErrorCode != 0 ||
			stored.BaseOffset != int64(i) {
			k.t.Fatalf("node %d: offset %d, not %d: %v", at.ID, stored.BaseOffset, i, kerr.ErrorForCode(stored.ErrorCode))
		}
		if end := k.offsetAt(other, topic, 0, latest); end != int64(i)+1 {
			k.t.Errorf("node %d says that the log ends at %d, node %d has acknowledged %d", other.ID, end, at.ID, i)
		}
		if p := k.fetchAt(other, topic, id, 0, int64(i)); p.Err != nil || len(p.Records) != 1 {
			k.t.Errorf("node %d: %d records of %d: %v", other.ID, len(p.Records), i, p.Err)
		}
	}
}

// groupAdmin lists, describes and deletes groups through every node.
func (k *kafkaNodes) groupAdmin() {
	k.topic(k.c.Nodes[0], "admin", 1)
	groups := groupNames(12)
	for _, group := range groups {
		offsets := kadm.Offsets{}
		offsets.AddOffset("admin", 0, 7, -1)
		harness.Must(k.t, k.adm.CommitAllOffsets(k.ctx, group, offsets))
	}

	for _, n := range k.c.Nodes {
		adm := kadm.NewClient(k.client([]*harness.Node{n}))
		listed, err := adm.ListGroups(k.ctx)
		harness.Must(k.t, err)
		described, err := adm.DescribeGroups(k.ctx, groups...)
		harness.Must(k.t, err)

		for _, group := range groups {
			if _, ok := listed[group]; !ok || described[group].Err != nil || described[group].State != "Empty" {
				k.t.Errorf("by node %d: %s listed: %v, described as %v, %v",
					n.ID, group, ok, described[group].State, described[group].Err)
			}
		}

		mine := groups[:4]
		groups = groups[4:]
		deleted, err := adm.DeleteGroups(k.ctx, mine...)
		if err == nil {
			err = deleted.Error()
		}
		harness.Must(k.t, err)
		listed, err = adm.ListGroups(k.ctx)
		harness.Must(k.t, err)

		for _, group := range mine {
			if _, ok := listed[group]; ok {
				k.t.Errorf("by node %d: %s is deleted and listed", n.ID, group)
			}
		}
	}
}

// longLog: a log of several MB, and its tail, are the same through every node.
func (k *kafkaNodes) longLog() {
	const topic, count, size = "long", 6000, 1024
	id := k.topic(k.c.Nodes[0], topic, 1)
	producer := k.client(k.c.Nodes, kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10))
	var records []*kgo.Record
	for i := range count {
		value := fmt.Sprint(i, " ")
		records = append(records, &kgo.Record{Value: []byte(value + strings.Repeat("x", size-len(value)))})
	}

	harness.Must(k.t, producer.ProduceSync(k.ctx, records...).FirstErr())
	for _, from := range []int64{0, 1, count / 2, count - 100, count - 1} {
		var first []string
		for _, n := range k.c.Nodes {
			got := k.readAt(n, topic, id, 0, from, count)
			if first == nil {
				first = got
			}
			if len(got) != int(count-from) || !slices.Equal(got, first) {
				k.t.Errorf("node %d: %d records from %d, not those of node 1", n.ID, len(got), from)
			}

			for i, line := range got {
				if offset := from + int64(i); !strings.HasPrefix(line,
					fmt.Sprintf("%d %d %d x", offset, records[offset].Timestamp.UnixMilli(), offset)) {
					k.t.Fatalf("node %d: offset %d: %.40s", n.ID, offset, line)
				}
			}
		}
	}

	waiting := time.Now()
	for _, n := range k.c.Nodes {
		if p := k.fetchAt(n, topic, id, 0, count); p.Err != nil || len(p.Records) != 0 || p.HighWatermark != count {
			k.t.Errorf("node %d: %d records at the end, high watermark %d, %v", n.ID, len(p.Records), p.HighWatermark, p.Err)
		}
		if p := k.fetchAt(n, topic, id, 0, count+1); p.Err != kerr.OffsetOutOfRange {
			k.t.Errorf("node %d: beyond the end: %v", n.ID, p.Err)
		}
	}

	if took := time.Since(waiting); took < 3*fetchWait*time.Millisecond {
		k.t.Errorf("three fetches at the end have waited %v, not %d ms each", took, fetchWait)
	}
}
