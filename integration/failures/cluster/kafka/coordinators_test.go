package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// commitAt commits an offset for partition 0 through n, without a member ID.
func commitAt(k *clustertest.KafkaNodes, n *harness.Node, group, topic string, id [16]byte, offset int64) int16 {
	k.T.Helper()
	q := kmsg.NewPtrOffsetCommitRequest()

	q.Group, q.Generation = group, -1
	qt, qp := kmsg.NewOffsetCommitRequestTopic(), kmsg.NewOffsetCommitRequestTopicPartition()
	qt.Topic = topic
	qt.TopicID = id
	qp.Offset = offset
	qt.Partitions = append(qt.Partitions, qp)
	q.Topics = append(q.Topics, qt)
	return clustertest.AskKafka[*kmsg.OffsetCommitResponse](k, n, q).Topics[0].Partitions[0].ErrorCode
}

// committedAt fetches the committed offset of partition 0 from n.
func committedAt(k *clustertest.KafkaNodes, n *harness.Node, group, topic string, id [16]byte) (offset int64) {
	k.T.Helper()
	q := kmsg.NewPtrOffsetFetchRequest()
	qg, qt := kmsg.NewOffsetFetchRequestGroup(), kmsg.NewOffsetFetchRequestGroupTopic()

	qt.Topic = topic
	qt.TopicID = id
	qt.Partitions = []int32{0}
	qg.Group, qg.Topics = group, append(qg.Topics, qt)
	q.Groups = append(q.Groups, qg)
	g := clustertest.AskKafka[*kmsg.OffsetFetchResponse](k, n, q).Groups[0]

	if g.ErrorCode != 0 || len(g.Topics) != 1 || g.Topics[0].Partitions[0].ErrorCode != 0 {
		k.T.Errorf("node %d: offsets of %s: %+v", n.ID, group, g)
		return -1
	}
	return g.Topics[0].Partitions[0].Offset
}

// misdirected sends each coordinator request to n and returns the error codes.
func misdirected(k *clustertest.KafkaNodes, n *harness.Node, group, topic string, id [16]byte) map[string]int16 {
	k.T.Helper()
	join := kmsg.NewPtrJoinGroupRequest()

	join.Group = group
	join.ProtocolType = "consumer"
	join.SessionTimeoutMillis = 10000
	join.RebalanceTimeoutMillis = 10000
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name, p.Metadata = "range", []byte{0}
	join.Protocols = append(join.Protocols, p)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group = group
	sync.MemberID = "nobody"
	sync.Generation = 1
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group = group
	beat.MemberID = "nobody"
	beat.Generation = 1
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group = group
	leave.Members = append(leave.Members, kmsg.LeaveGroupRequestMember{MemberID: "nobody"})
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{group}
	remove := kmsg.NewPtrDeleteGroupsRequest()
	remove.Groups = []string{group}
	return map[string]int16{
		"join":           clustertest.AskKafka[*kmsg.JoinGroupResponse](k, n, join).ErrorCode,
		"sync":           clustertest.AskKafka[*kmsg.SyncGroupResponse](k, n, sync).ErrorCode,
		"heartbeat":      clustertest.AskKafka[*kmsg.HeartbeatResponse](k, n, beat).ErrorCode,
		"leave":          clustertest.AskKafka[*kmsg.LeaveGroupResponse](k, n, leave).ErrorCode,
		"describe":       clustertest.AskKafka[*kmsg.DescribeGroupsResponse](k, n, describe).Groups[0].ErrorCode,
		"delete":         clustertest.AskKafka[*kmsg.DeleteGroupsResponse](k, n, remove).Groups[0].ErrorCode,
		"delete offsets": clustertest.AskKafka[*kmsg.OffsetDeleteResponse](k, n, &kmsg.OffsetDeleteRequest{Group: group}).ErrorCode,
		"commit":         commitAt(k, n, group, topic, id, 1),
	}
}

// Every node answers group requests as the coordinator does, and returns the committed offsets.
func TestKafkaCoordinators(t *testing.T) {
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	id := k.Topic(k.Cluster.Nodes[0], "t", 1)
	for i, group := range clustertest.GroupNames(9) {
		coordinator := coordinator(k, group)
		want := misdirected(k, coordinator, group+"-direct", "t", id)
		others := others(k, coordinator)
		for _, n := range others {
			if got := misdirected(k, n, fmt.Sprint(group, "-", n.ID), "t", id); !maps.Equal(got, want) ||
				got["join"] != kerr.MemberIDRequired.Code {
				t.Errorf("error codes of node %d: got %v, want those of the coordinator, %v", n.ID, got, want)
			}
		}

		via := k.Cluster.Nodes[i%len(k.Cluster.Nodes)]
		if code := commitAt(k, via, group, "t", id, int64(100+i)); code != 0 {
			t.Errorf("node %d: commit of %s: %v", via.ID, group, kerr.ErrorForCode(code))
		}

		for _, n := range k.Cluster.Nodes {
			if offset := committedAt(k, n, group, "t", id); offset != int64(100+i) {
				t.Errorf("node %d: %s has committed %d, not %d", n.ID, group, offset, 100+i)
			}
		}
	}
}

// The coordinator's audit entry has the client's address, whichever node the client asked.
func TestKafkaForwardedDeletionIsAudited(t *testing.T) {
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	id := k.Topic(k.Cluster.Nodes[0], "t", 1)
	via := others(k, coordinator(k, "g"))[0]
	harness.Must(t, kerr.ErrorForCode(commitAt(k, via, "g", "t", id, 1)))
	resp := clustertest.AskKafka[*kmsg.DeleteGroupsResponse](k, via, &kmsg.DeleteGroupsRequest{Groups: []string{"g"}})
	harness.Must(t, kerr.ErrorForCode(resp.Groups[0].ErrorCode))
	var entry string

	wait.For(t, "the audit entry", func() bool {
		for _, n := range k.Cluster.Nodes {
			for line := range strings.Lines(n.Output()) {
				if strings.Contains(line, "group.delete") {
					entry = line
				}
			}
		}
		return entry != ""
	})
	if !strings.Contains(entry, "peer=127.") {
		t.Errorf("audit entry %q lacks the client's address", entry)
	}
}

// stream produces and verifies one sequence of numbers per partition.
type stream struct {
	k     *clustertest.KafkaNodes
	topic string
	wrote []atomic.Int64 // by partition: how many are acknowledged

	mu   sync.Mutex
	next []int64 // by partition: next expected number
	kept []int64 // by partition: committed offset
	back int     // number of redeliveries
	once bool    // forbid redeliveries, because no member leaves
}

func newStream(k *clustertest.KafkaNodes, topic string, partitions int32) *stream {
	k.T.Helper()
	k.Topic(k.Cluster.Nodes[0], topic, partitions)
	return &stream{
		k:     k,
		topic: topic,
		wrote: make([]atomic.Int64, partitions),
		next:  make([]int64, partitions),
		kept:  make([]int64, partitions),
	}
}

// write produces until ctx is done and then flushes.
func (s *stream) write(ctx context.Context, producer *kgo.Client) {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()

	for i := 0; ctx.Err() == nil; i++ {
		partition := i % len(s.wrote)
		r := &kgo.Record{Topic: s.topic, Partition: int32(partition), Value: fmt.Append(nil, i/len(s.wrote))}
		producer.Produce(context.Background(), r, func(r *kgo.Record, err error) {
			if err != nil {
				s.k.T.Errorf("partition %d, %s: %v", partition, r.Value, err)
				return
			}
			if n := s.wrote[partition].Add(1); r.Offset != n-1 || string(r.Value) != fmt.Sprint(n-1) {
				s.k.T.Errorf("partition %d: %s is the record at %d, not %d", partition, r.Value, r.Offset, n-1)
			}
		})
		<-tick.C
	}

	within, cancel := context.WithTimeout(context.Background(), clustertest.RecoveryTimeout)
	defer cancel()
	if err := producer.Flush(within); err != nil {
		s.k.T.Errorf("flush producer: %v", err)
	}
}

// read polls until ctx ends.
func (s *stream) read(ctx context.Context, reader *kgo.Client) {
	for ctx.Err() == nil {
		fetches := reader.PollFetches(ctx)
		fetches.EachRecord(s.checkRecord)
		reader.AllowRebalance()
		fetches.EachError(func(topic string, partition int32, err error) {
			if _, left := errors.AsType[*kgo.ErrGroupSession](err); ctx.Err() == nil && (s.once || !left) {
				s.k.T.Errorf("read %s %d: %v", topic, partition, err)
			}
		})
	}
}

// checkRecord accepts the next record in sequence or the redelivery of an uncommitted
// one.
func (s *stream) checkRecord(r *kgo.Record) {
	var n int64
	if _, err := fmt.Sscan(string(r.Value), &n); err != nil || n != r.Offset {
		s.k.T.Errorf("partition %d: %q at %d", r.Partition, r.Value, r.Offset)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	switch next := &s.next[r.Partition]; {
	case n == *next:
		*next++
	case n < s.kept[r.Partition]:
		s.k.T.Errorf("partition %d: record %d redelivered below committed offset %d", r.Partition, n, s.kept[r.Partition])
	case n < *next && !s.once:
		s.back++
	default:
		s.k.T.Errorf("partition %d: got record %d, want %d", r.Partition, n, *next)
	}
}

// waitCommitted waits for a committed offset on every partition. Earlier records must
// not be redelivered.
func (s *stream) waitCommitted(group string) {
	s.k.T.Helper()
	wait.For(wait.Within(s.k.T, clustertest.RecoveryTimeout), "offsets are committed", func() bool {
		offsets, err := s.k.Admin.FetchOffsets(s.k.Context, group)
		if err != nil || offsets.Error() != nil {
			return false
		}
		s.mu.Lock()
		defer s.mu.Unlock()

		for i := range s.kept {
			o, _ := offsets.Lookup(s.topic, int32(i))
			if o.At < max(s.kept[i], 1) {
				return false
			}
			s.kept[i] = o.At
		}
		return true
	})
}

// all returns the number of records consumed.
func (s *stream) all() (n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, next := range s.next {
		n += next
	}
	return n
}

// WaitProgress waits for more records on every partition.
func (s *stream) waitProgress() {
	s.k.T.Helper()
	s.mu.Lock()
	before := slices.Clone(s.next)
	s.mu.Unlock()
	wait.For(wait.Within(s.k.T, clustertest.RecoveryTimeout), "every partition is written and read", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		for i, next := range s.next {
			if next < before[i]+20 {
				return false
			}
		}
		return true
	})
}

// complete waits until all acknowledged records are consumed.
func (s *stream) complete() {
	s.k.T.Helper()
	wait.For(wait.Within(s.k.T, clustertest.RecoveryTimeout), "all that was acknowledged has come", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		for i := range s.wrote {
			if s.next[i] < s.wrote[i].Load() {
				return false
			}
		}
		return true
	})
	s.k.T.Logf("%d records, %d came again", s.all(), s.back)
}

// member is a reader of a group.
func (s *stream) member(group string, opts ...kgo.Opt) *kgo.Client {
	s.k.T.Helper()
	return s.k.Client(s.k.Cluster.Nodes, append([]kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(s.topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.BlockRebalanceOnPoll(),
		kgo.HeartbeatInterval(300 * time.Millisecond), kgo.SessionTimeout(6 * time.Second),
		kgo.AutoCommitInterval(200 * time.Millisecond),
	}, opts...)...)
}

// shared waits until the group is stable with all partitions assigned.
func (s *stream) shared(group string, members int) {
	s.k.T.Helper()
	wait.For(wait.Within(s.k.T, clustertest.RecoveryTimeout), fmt.Sprintf("%d members share the partitions", members), func() bool {
		groups, err := s.k.Admin.DescribeGroups(s.k.Context, group)
		g := groups[group]
		return err == nil && g.Err == nil && g.State == "Stable" &&
			len(g.Members) == members && len(g.AssignedPartitions()[s.topic]) == len(s.wrote)
	})
}

// drained moves a group to another node by draining its coordinator.
func (s *stream) drained(group string, from *harness.Node) {
	s.k.T.Helper()
	s.waitCommitted(group)
	harness.Must(s.k.T, from.Drain())
	_, err := s.k.Cluster.NextLeader(from, clustertest.RecoveryTimeout)
	harness.Must(s.k.T, err)
	s.k.WaitCoordinator(others(s.k, from)...)
	s.waitProgress()
	s.shared(group, 3)
	s.waitCommitted(group)
	harness.Must(s.k.T, from.Undrain())
}

// When a coordinator is killed or drained, its group resumes from the committed offsets
// on another node.
func TestKafkaCoordinatorDies(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := newStream(k, "stream", 6)

	const group = "readers"
	dies := coordinator(k, group)
	ctx, stop := context.WithCancel(k.Context)
	defer stop()
	reading, end := context.WithCancel(k.Context)
	defer end()
	var writing, readers sync.WaitGroup
	producer := k.Client(k.Cluster.Nodes, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond))
	writing.Go(func() { s.write(ctx, producer) })
	for range 3 {
		m := s.member(group)
		readers.Go(func() { s.read(reading, m) })
	}

	s.shared(group, 3)
	s.waitProgress()
	s.waitCommitted(group)
	dies.Kill()
	begin := time.Now()
	left := others(k, dies)

	wait.For(wait.Within(t, 20*time.Second), "another node coordinates the group", func() bool {
		now := k.Coordinators(left[0], group)
		return now[group] > 0 && now[group] != int32(dies.ID) && maps.Equal(now, k.Coordinators(left[1], group))
	})

	found := time.Since(begin)
	s.waitProgress()
	took := time.Since(begin)
	s.shared(group, 3)
	if took > 20*time.Second {
		t.Errorf("group resumed after %v, want at most 20s", took)
	}

	t.Logf("new coordinator after %v, group resumed after %v", found.Round(time.Millisecond), took.Round(time.Millisecond))
	s.waitCommitted(group)
	harness.Must(t, dies.Run())
	harness.Must(t, k.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
	reached(k, k.Cluster.Nodes...)
	leader := k.WaitCoordinator(k.Cluster.Nodes...)
	s.shared(group, 3)
	s.waitProgress()
	s.drained(group, leader)
	stop()
	writing.Wait()
	s.complete()
	end()
	readers.Wait()
}

// New partitions and an empty group survive a failover. The dead node stays a replica
// outside the ISR, and topics with replication factor 3 can still be created.
func TestKafkaMetadataAfterFailover(t *testing.T) {
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := newStream(k, "grown", 1)
	member := s.member("idle")
	s.shared("idle", 1)
	member.CloseAllowingRebalance()
	grown, err := k.Admin.UpdatePartitions(k.Context, 3, s.topic)
	harness.Must(t, errors.Join(err, grown.Error()))

	dead := k.WaitCoordinator(k.Cluster.Nodes...)
	dead.Kill()
	left := others(k, dead)
	adm := kadm.NewClient(k.Client(left, harness.RetryRefusedDials()))
	for _, n := range left {
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the dead node leaves only the ISR", func() bool {
			resp, err := k.At(n).Request(k.Context, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &s.topic}}})
			if err != nil {
				return false
			}
			parts := resp.(*kmsg.MetadataResponse).Topics[0].Partitions
			return len(parts) == 3 && parts[2].ErrorCode == 0 && len(parts[2].Replicas) == 3 && len(parts[2].ISR) == 2 &&
				slices.Equal(parts[2].OfflineReplicas, []int32{int32(dead.ID)})
		})
	}

	_, err = adm.CreateTopic(k.Context, 1, 3, nil, "degraded")
	harness.Must(t, err)
	producer := k.Client(left, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	harness.Must(t, producer.ProduceSync(k.Context, &kgo.Record{Topic: s.topic, Partition: 2}).FirstErr())
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the new leader lists the empty group", func() bool {
		groups, err := adm.ListGroups(k.Context)
		return err == nil && groups["idle"].State == "Empty" && groups["idle"].ProtocolType == "consumer"
	})
}
