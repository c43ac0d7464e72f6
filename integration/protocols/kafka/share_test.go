package kafka

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Acknowledgement types (KIP-932, KIP-1222).
const (
	accept int8 = iota + 1
	release
	reject
	renew
)

// shareFixture is a topic and the name of a share group for one test.
type shareFixture struct {
	t            *testing.T
	ctx          context.Context
	at           harness.Addresses
	cl           *kgo.Client
	group, topic string
	id           [16]byte
}

func newShareFixture(t *testing.T, at harness.Addresses, partitions int32, configs ...string) *shareFixture {
	t.Helper()
	f := &shareFixture{t: t, ctx: limited(t), at: at, group: harness.Name("share"), topic: harness.Name("topic")}
	f.cl = at.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	created, err := admin(t, at).CreateTopic(f.ctx, partitions, -1, nil, f.topic)
	must(t, err)
	f.id = created.ID
	if len(configs) > 0 {
		f.want("IncrementalAlterConfigs", f.configure(configs...), nil)
	}
	return f
}

// newQueueFixture is newShareFixture for the own group of an AMQP queue.
func newQueueFixture(t *testing.T, args amqp.Table) (*shareFixture, *amqp.Channel) {
	t.Helper()
	name := harness.Name("queue")
	_, ch := shared.DialAMQP(t)
	_, err := ch.QueueDeclare(name, true, false, false, false, args)
	must(t, err)
	f := &shareFixture{
		t:     t,
		ctx:   limited(t),
		at:    shared,
		group: name,
		topic: name,
		cl:    shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner())),
	}

	topics, err := admin(t, shared).ListTopics(f.ctx, name)
	must(t, err)
	f.id = topics[name].ID
	return f, ch
}

func (f *shareFixture) want(what string, code int16, want error) {
	f.t.Helper()
	if got := kerr.ErrorForCode(code); got != want {
		f.t.Fatalf("%s: got error %v, want %v", what, got, want)
	}
}

// configure sets group configs, given as pairs of name and value.
func (f *shareFixture) configure(pairs ...string) int16 {
	f.t.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: f.group,
	}

	for pair := range slices.Chunk(pairs, 2) {
		resource.Configs = append(resource.Configs,
			kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: pair[0], Value: &pair[1]})
	}

	resp, err := (&kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource},
	}).RequestWith(f.ctx, f.cl)
	must(f.t, err)
	return resp.Resources[0].ErrorCode
}

// produce appends n records whose values count from 0.
func (f *shareFixture) produce(partition int32, n int) {
	f.t.Helper()
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: f.topic, Partition: partition, Value: []byte(strconv.Itoa(i))}
	}
	produce(f.ctx, f.t, f.cl, records...)
}

// position returns the start offset and lag of a partition.
func (f *shareFixture) position(partition int32) [2]int64 {
	f.t.Helper()
	resp, err := (&kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
		GroupID: f.group,
		Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{
			Topic:      f.topic,
			Partitions: []int32{partition},
		}},
	}}}).RequestWith(f.ctx, f.cl)
	must(f.t, err)

	f.want("DescribeShareGroupOffsets", resp.Groups[0].ErrorCode, nil)
	p := resp.Groups[0].Topics[0].Partitions[0]
	return [2]int64{p.StartOffset, p.Lag}
}

func (f *shareFixture) wantPosition(partition int32, start, lag int64) {
	f.t.Helper()
	if got := f.position(partition); got != [2]int64{start, lag} {
		f.t.Fatalf("partition %d: got start offset and lag %v, want [%d %d]", partition, got, start, lag)
	}
}

// seek sets the start offset of a partition and returns the error code.
func (f *shareFixture) seek(partition int32, offset int64) int16 {
	f.t.Helper()
	resp, err := (&kmsg.AlterShareGroupOffsetsRequest{
		GroupID: f.group,
		Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic:      f.topic,
			Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: offset}},
		}},
	}).RequestWith(f.ctx, f.cl)
	must(f.t, err)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}

func (f *shareFixture) deleteGroup() int16 {
	f.t.Helper()
	resp, err := (&kmsg.DeleteGroupsRequest{Groups: []string{f.group}}).RequestWith(f.ctx, f.cl)
	must(f.t, err)
	return resp.Groups[0].ErrorCode
}

// shareMember sends raw requests of one share session, over its own connection.
type shareMember struct {
	*shareFixture
	client *kgo.Client
	member string
	epoch  int32
}

func (f *shareFixture) newMember() *shareMember {
	// As in Kafka, only the leader of a partition answers ShareFetch.
	return &shareMember{shareFixture: f, client: f.at.Leader().DialKafka(f.t), member: rand.Text()}
}

func (m *shareMember) request(req kmsg.Request) kmsg.Response {
	m.t.Helper()
	resp, err := m.client.SeedBrokers()[0].Request(m.ctx, req)
	must(m.t, err)
	return resp
}

// fetchRequest returns the session's next request for the partitions.
func (m *shareMember) fetchRequest(records int32, wait time.Duration, partitions ...int32) *kmsg.ShareFetchRequest {
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID = &m.group
	req.MemberID = &m.member
	req.ShareSessionEpoch = m.epoch
	req.MaxRecords = records
	req.MaxBytes = 1 << 20
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: m.id}}
	for _, p := range partitions {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
	}
	m.epoch++
	return req
}

// send returns the acquired records as "partition/offset#delivery count". It checks that
// the batches hold exactly those records.
func (m *shareMember) send(req *kmsg.ShareFetchRequest) (got []string) {
	m.t.Helper()
	resp := m.request(req).(*kmsg.ShareFetchResponse)
	m.want("ShareFetch", resp.ErrorCode, nil)

	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			m.want("ShareFetch partition", p.ErrorCode, nil)
			var acquired, stored []int64
			for _, r := range p.AcquiredRecords {
				for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
					acquired, got = append(acquired, offset), append(got,
						fmt.Sprintf("%d/%d#%d", p.Partition, offset, r.DeliveryCount))
				}
			}

			decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{},
				&kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, kgo.DefaultDecompressor(), nil)
			must(m.t, decoded.Err)
			for _, r := range decoded.Records {
				stored = append(stored, r.Offset)
			}

			if !slices.Equal(stored, acquired) {
				m.t.Fatalf("batches hold offsets %v, want the acquired ones %v", stored, acquired)
			}
		}
	}
	return got
}

// wantRecords fetches from partition 0 until it has as many records as want lists.
func (m *shareMember) wantRecords(want string) {
	m.t.Helper()
	var got []string
	for n := len(strings.Fields(want)); len(got) < n; {
		got = append(got, m.send(m.fetchRequest(int32(n-len(got)), 10*time.Second, 0))...)
	}
	if strings.Join(got, " ") != want {
		m.t.Fatalf("acquired %v, want %s", got, want)
	}
}

func (m *shareMember) wantNothing() {
	m.t.Helper()
	if got := m.send(m.fetchRequest(10, 50*time.Millisecond, 0)); got != nil {
		m.t.Fatalf("acquired %v, want nothing", got)
	}
}

// ack acknowledges offsets of partition 0 and returns the partition's error code.
func (m *shareMember) ack(first, last int64, types ...int8) int16 {
	m.t.Helper()
	req := kmsg.NewPtrShareAcknowledgeRequest()

	req.GroupID = &m.group
	req.MemberID = &m.member
	req.ShareSessionEpoch = m.epoch
	req.IsRenewAck = slices.Contains(types, renew)
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{
		TopicID: m.id,
		Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
			AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{
				FirstOffset:      first,
				LastOffset:       last,
				AcknowledgeTypes: types,
			}},
		}},
	}}

	m.epoch++
	resp := m.request(req).(*kmsg.ShareAcknowledgeResponse)
	m.want("ShareAcknowledge", resp.ErrorCode, nil)
	return resp.Topics[0].Partitions[0].ErrorCode
}

// franz-go's share consumers split the records of two topics, also with a record limit
// below the number of topics.
func TestShareConsumers(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]kgo.Opt{
		"default":       nil,
		"one at a time": {kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const each = 20
			a, b := newShareFixture(t, shared, 2, "share.auto.offset.reset", "earliest"), newShareFixture(t, shared, 1)
			b.group = a.group
			a.produce(0, each)
			a.produce(1, each)
			b.produce(0, each)
			received := make(chan *kgo.Record, 6*each)
			for range 2 {
				cl := shared.DialKafka(t, append(opts, kgo.ShareGroup(a.group), kgo.ConsumeTopics(a.topic, b.topic))...)
				go func() {
					for fetches := cl.PollFetches(a.ctx); a.ctx.Err() == nil &&
						!fetches.IsClientClosed(); fetches = cl.PollFetches(a.ctx) {
						fetches.EachRecord(func(r *kgo.Record) { received <- r })
					}
				}()
			}

			seen := map[string]bool{}
			for range 3 * each {
				r := harness.Receive(t, received)
				key := fmt.Sprint(r.Topic, r.Partition, "/", r.Offset)
				if seen[key] || r.DeliveryCount() != 1 || string(r.Value) != fmt.Sprint(r.Offset) {
					t.Fatalf("record %s: seen before %v, delivery %d, value %q; want a first delivery of its offset",
						key, seen[key], r.DeliveryCount(), r.Value)
				}
				seen[key] = true
			}

			wait.For(wait.Within(t, longTimeout), "all records are acknowledged", func() bool {
				done := [2]int64{each, 0}
				return a.position(0) == done && a.position(1) == done && b.position(0) == done
			})
		})
	}
}

func TestShareAcknowledgeTypes(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1)

	f.produce(0, 2)
	m, other := f.newMember(), f.newMember()
	m.wantNothing() // a new group starts at the end

	f.produce(0, 4)
	m.wantRecords("0/2#1 0/3#1 0/4#1 0/5#1")
	other.wantNothing()
	f.want("ack by another member", other.ack(2, 2, accept), kerr.InvalidRecordState)
	f.want("two types for three offsets", m.ack(2, 4, accept, accept), kerr.InvalidRequest)
	f.want("unknown type", m.ack(2, 2, 9), kerr.InvalidRequest)
	f.want("ack", m.ack(2, 4, accept, release, reject), nil)
	f.wantPosition(0, 3, 2)
	f.want("ack of a released record", m.ack(3, 3, accept), kerr.InvalidRecordState)

	for count := 2; count <= 5; count++ {
		other.wantRecords(fmt.Sprintf("0/3#%d", count))
		f.want("release", other.ack(3, 3, release), nil)
	}

	other.wantNothing() // the default limit is five deliveries
	f.wantPosition(0, 5, 1)
	m.client.Close()
	other.wantRecords("0/5#2")
}

func TestShareLockExpiryAndRenewal(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1, "share.auto.offset.reset", "by_duration:PT1H",
		"share.record.lock.duration.ms", "600000", "share.delivery.count.limit", "2")

	produce(f.ctx, t, f.cl, &kgo.Record{Topic: f.topic, Timestamp: time.Now().Add(-2 * time.Hour)})
	f.produce(0, 2)
	m, other := f.newMember(), f.newMember()
	m.wantRecords("0/1#1 0/2#1")

	// Renewing uses the lock duration of the member's latest fetch. Shortening it makes only
	// the renewed record expire, however slow the machine is.
	f.want("IncrementalAlterConfigs", f.configure("share.record.lock.duration.ms", "1000"), nil)
	m.wantNothing()
	f.want("renew", m.ack(1, 1, renew), nil)
	f.want("IncrementalAlterConfigs", f.configure("share.record.lock.duration.ms", "600000"), nil)
	other.wantRecords("0/1#2")
	f.want("ack after the lock expired", m.ack(1, 1, accept), kerr.InvalidRecordState)
	f.want("ack of the locked record", m.ack(2, 2, accept), nil)
	f.want("release at the limit", other.ack(1, 1, release), nil)
	f.wantPosition(0, 3, 0)
}

func TestShareSessions(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 2)
	m := f.newMember()

	code := func(req *kmsg.ShareFetchRequest, epoch int32) int16 {
		req.ShareSessionEpoch, m.epoch = epoch, m.epoch-1
		return m.request(req).(*kmsg.ShareFetchResponse).ErrorCode
	}

	f.want("before the session", code(m.fetchRequest(1, 0, 0), 1), kerr.ShareSessionNotFound)
	m.wantNothing()
	f.want("skipped epoch", code(m.fetchRequest(1, 0, 0), 7), kerr.InvalidShareSessionEpoch)

	f.produce(1, 1)
	f.produce(0, 3)
	// The size limit leaves the other records undelivered, and partition 1 is not in the session.
	req := m.fetchRequest(10, 10*time.Second)
	req.MaxBytes = 1
	if got := m.send(req); !slices.Equal(got, []string{"0/0#1"}) {
		t.Fatalf("acquired %v with max_bytes 1, want only the first record", got)
	}
	m.wantRecords("0/1#1 0/2#1")
	m.wantNothing()
	f.want("release", m.ack(0, 0, release), nil)

	req = m.fetchRequest(10, 10*time.Second, 1)
	req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: f.id, Partitions: []int32{0}}}
	if got := m.send(req); !slices.Equal(got, []string{"1/0#1"}) {
		t.Fatalf("acquired %v after switching partitions, want only partition 1", got)
	}
	f.want("ack in a forgotten partition", m.ack(1, 1, accept), nil)

	resp := m.request(m.fetchRequest(1, 10*time.Second, 2)).(*kmsg.ShareFetchResponse)
	f.want("missing partition", resp.Topics[0].Partitions[0].ErrorCode, kerr.UnknownTopicOrPartition)
	f.want("close", code(m.fetchRequest(0, 0), -1), nil)
	f.want("after close", code(m.fetchRequest(1, 0), m.epoch), kerr.ShareSessionNotFound)
	f.newMember().wantRecords("0/0#2 0/2#2")
}

func TestShareMaxRecordLocks(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1, "share.auto.offset.reset", "earliest", "share.partition.max.record.locks", "2")
	f.produce(0, 3)
	m := f.newMember()
	m.wantRecords("0/0#1 0/1#1")
	m.wantNothing()
	f.want("ack", m.ack(0, 0, accept), nil)
	m.wantRecords("0/2#1")
}

// A Kafka member of a queue's own group has the queue's ack state, delivery limit and
// dead-letter exchange.
func TestShareMemberOfQueue(t *testing.T) {
	t.Parallel()
	dead := harness.Name("dead")
	f, ch := newQueueFixture(t, amqp.Table{
		"x-queue-type":              "quorum",
		"x-delivery-limit":          1,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": dead,
	})

	harness.Declare(t, ch, dead)
	f.produce(0, 3)
	d, _, err := ch.Get(f.topic, false)
	must(t, err)
	must(t, d.Reject(true))
	_, err = ch.QueueDeclarePassive(f.topic, true, false, false, false, nil) // waits for the reject
	must(t, err)
	m := f.newMember()

	m.wantRecords("0/0#2") // a last attempt is made alone
	f.want("release", m.ack(0, 0, release), nil)
	m.wantRecords("0/1#1 0/2#1")
	if q, err := ch.QueueDeclarePassive(f.topic, true, false, false, false, nil); err != nil ||
		q.Consumers != 1 || q.Messages != 0 {
		t.Fatalf("queue is %+v, %v; want one consumer and no ready messages", q, err)
	}
	f.want("ack", m.ack(1, 2, reject, accept), nil)

	letters, err := ch.Consume(dead, "", true, false, false, false, nil)
	must(t, err)
	for i, want := range []string{"delivery_limit", "rejected"} {
		if d := harness.Receive(t, letters); d.Headers["x-first-death-reason"] != want || string(d.Body) != strconv.Itoa(i) {
			t.Errorf("dead letter %q has reason %v, want %d with %s", d.Body, d.Headers["x-first-death-reason"], i, want)
		}
	}

	f.want("DeleteGroups with a consumer", f.deleteGroup(), kerr.NonEmptyGroup)
	m.client.Close()
	wait.For(wait.Within(t, longTimeout), "the consumer has left", func() bool {
		return f.deleteGroup() != kerr.NonEmptyGroup.Code
	})
	f.want("DeleteGroups on a queue", f.deleteGroup(), kerr.PolicyViolation)
}

// Deleting a group that Kafka created never deletes the topic, even if it has its name.
func TestQueueDeleteKeepsKafkaTopic(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1)

	f.group = f.topic
	f.produce(0, 2)
	f.want("AlterShareGroupOffsets", f.seek(0, 1), nil)

	_, ch := shared.DialAMQP(t)
	_, err := ch.QueueDelete(f.topic, false, false, false)
	must(t, err)
	f.wantPosition(0, -1, -1)
	f.want("AlterShareGroupOffsets", f.seek(0, 0), nil)
	f.wantPosition(0, 0, 2)
}

func TestShareGroupAdministration(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 2)

	f.produce(0, 5)
	f.produce(1, 5)
	state := func() string {
		listed, err := admin(t, shared).ListGroupsByType(f.ctx, []string{"share"})
		must(t, err)
		return listed[f.group].State
	}

	f.wantPosition(0, -1, -1)
	f.want("DeleteGroups of a missing group", f.deleteGroup(), kerr.GroupIDNotFound)
	f.want("seek", f.seek(0, 2), nil)
	f.want("seek in a missing partition", f.seek(2, 0), kerr.UnknownTopicOrPartition)
	f.wantPosition(0, 2, 3)
	f.wantPosition(1, 5, 0)
	if got := state(); got != "Empty" {
		t.Errorf("listed in state %q, want Empty", got)
	}

	heartbeat := func(epoch int32, topics ...string) *kmsg.ShareGroupHeartbeatResponse {
		resp, err := (&kmsg.ShareGroupHeartbeatRequest{
			GroupID:              f.group,
			MemberID:             "m",
			MemberEpoch:          epoch,
			SubscribedTopicNames: topics,
		}).RequestWith(f.ctx, f.cl)
		must(t, err)
		return resp
	}

	f.want("heartbeat before joining", heartbeat(1).ErrorCode, kerr.UnknownMemberID)
	f.want("join without topics", heartbeat(0).ErrorCode, kerr.InvalidRequest)
	joined := heartbeat(0, f.topic, harness.Name("missing"))
	f.want("join", joined.ErrorCode, nil)
	if a := joined.Assignment.TopicPartitions; len(a) != 1 ||
		a[0].TopicID != f.id || !slices.Equal(a[0].Partitions, []int32{0, 1}) {
		t.Errorf("assigned %+v, want both partitions of the existing topic", a)
	}
	if again := heartbeat(joined.MemberEpoch); again.ErrorCode != 0 ||
		again.MemberEpoch != joined.MemberEpoch || again.Assignment != nil {
		t.Errorf("heartbeat returned %+v, want the same epoch and no assignment", again)
	}
	f.want("heartbeat with a future epoch", heartbeat(joined.MemberEpoch+1).ErrorCode, kerr.FencedMemberEpoch)

	described, err := admin(t, shared).DescribeShareGroups(f.ctx, f.group)
	must(t, err)
	if g := described[f.group]; g.Err != nil || len(g.Members) != 1 || g.Members[0].MemberID != "m" || state() != "Stable" {
		t.Errorf("described %+v in state %q, want a stable group with member m", g, state())
	}
	f.want("seek with a member", f.seek(0, 0), kerr.NonEmptyGroup)
	f.want("DeleteGroups with a member", f.deleteGroup(), kerr.NonEmptyGroup)
	f.want("leave", heartbeat(-1).ErrorCode, nil)

	deleted, err := (&kmsg.DeleteShareGroupOffsetsRequest{
		GroupID: f.group,
		Topics:  []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: f.topic}},
	}).RequestWith(f.ctx, f.cl)
	must(t, err)
	f.want("DeleteShareGroupOffsets", deleted.ErrorCode|deleted.Topics[0].ErrorCode, nil)
	f.wantPosition(0, -1, -1)
	f.want("seek beyond the end", f.seek(1, 99), nil)
	f.wantPosition(1, 5, 0)
	f.want("DeleteGroups", f.deleteGroup(), nil)
	if got := state(); got != "" {
		t.Errorf("listed in state %q after DeleteGroups", got)
	}
}

// Acknowledgements, delivery counts and group configs survive kill -9.
func TestShareGroupSurvivesCrash(t *testing.T) {
	harness.SingleNode(t, "it kills the leader")
	t.Parallel()
	b := harness.Start(t)
	f := newShareFixture(t, b.Addresses, 1, "share.auto.offset.reset", "earliest")

	for _, pair := range [][]string{
		{"share.auto.offset.reset", "by_duration:1h"},
		{"share.record.lock.duration.ms", "0"},
		{"no.such.config", "1"},
	} {
		f.want(fmt.Sprint("config ", pair), f.configure(pair...), kerr.InvalidConfig)
	}

	f.produce(0, 4)
	m := f.newMember()
	m.wantRecords("0/0#1 0/1#1 0/2#1 0/3#1")
	f.want("ack", m.ack(0, 2, release, accept, reject), nil)

	b.Kill()
	b.Run()
	f.newMember().wantRecords("0/0#2 0/3#1")

	resp, err := (&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: f.group,
		ConfigNames: []string{
			"share.auto.offset.reset",
			"share.record.lock.duration.ms",
		},
	}}}).RequestWith(f.ctx, b.DialKafka(t))
	must(t, err)
	var got []string
	for _, c := range resp.Resources[0].Configs {
		got = append(got, fmt.Sprint(*c.Value, " ", int(c.Source)))
	}

	if want := []string{"earliest 8", "30000 5"}; !slices.Equal(got, want) {
		t.Errorf("got config values and sources %q, want %q", got, want)
	}
}

// A policy gives a group that Kafka created a dead-letter exchange, but no length limit,
// which would block the topic's producers.
func TestShareGroupPolicy(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1)
	_, ch := shared.DialAMQP(t)

	dead := harness.Name("dead")
	harness.Declare(t, ch, dead)
	m := f.newMember()
	m.wantNothing()

	policy := fmt.Sprintf(
		`{"pattern": "/%s/", "definition": {"dead-letter-exchange": "", "dead-letter-routing-key": %q, "max-length": 0, "overflow": "reject-publish"}}`,
		f.group,
		dead,
	)
	shared.API().Must(t, http.MethodPut, "policies/%2F/"+f.group, policy)
	f.produce(0, 2)

	m.wantRecords("0/0#1 0/1#1")
	f.want("ack", m.ack(0, 1, accept, reject), nil)
	letters, err := ch.Consume(dead, "", true, false, false, false, nil)
	must(t, err)
	if d := harness.Receive(t, letters); string(d.Body) != "1" {
		t.Errorf("got dead letter %q, want 1", d.Body)
	}

	type consumer struct {
		Protocol string
		Queue    struct{ Name string }
	}

	var consumers []consumer
	shared.API().Get(t, "consumers", &consumers)
	if name := "$share/" + f.group + "/" + f.topic; !slices.ContainsFunc(consumers, func(c consumer) bool {
		return c.Protocol == "kafka" && c.Queue.Name == name
	}) {
		t.Errorf("the HTTP API lists consumers %+v, want a Kafka consumer of %s", consumers, name)
	}
}

// A Kafka member joins the group of an MQTT shared subscription, whichever came first.
func TestShareMemberOfSubscription(t *testing.T) {
	t.Parallel()
	for _, kafkaFirst := range []bool{true, false} {
		f := newShareFixture(t, shared, 1)
		m, held := f.newMember(), make(chan mqtt.Message, 1)

		if kafkaFirst {
			m.wantNothing()
		}
		subscriber := shared.DialMQTT(t, harness.Name("subscriber"), func(o *mqtt.ClientOptions) { o.SetAutoAckDisabled(true) })
		harness.WaitToken(t, subscriber.Subscribe("$share/"+f.group+"/"+f.topic, 1, func(_ mqtt.Client, m mqtt.Message) {
			held <- m
		}))
		f.produce(0, 1)
		harness.Receive(t, held)

		m.wantNothing()
		subscriber.Disconnect(0)
		m.wantRecords("0/0#2")
	}
}

// Fetches follow the order of a priority queue and its single active consumer.
func TestShareMemberOfPriorityQueue(t *testing.T) {
	t.Parallel()
	f, ch := newQueueFixture(t, amqp.Table{"x-max-priority": 5, "x-single-active-consumer": true})

	must(t, ch.Confirm(false))
	for _, priority := range []uint8{1, 5, 1, 3} {
		harness.PublishConfirmed(t, ch, "", f.topic, amqp.Publishing{Priority: priority})
	}
	active, standby := f.newMember(), f.newMember()
	active.wantRecords("0/1#1 0/3#1 0/0#1")
	standby.wantNothing()
	f.want("ack", active.ack(0, 1, accept), nil)

	active.client.Close()
	standby.wantRecords("0/3#2 0/2#1")
}

// A follower forwards group configs and redirects everything else to the leader.
func TestShareGroupThroughFollower(t *testing.T) {
	t.Parallel()
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	leader, err := cluster.Leader(harness.Timeout)
	must(t, err)
	follower := cluster.Nodes[leader.ID%3]
	f := newShareFixture(t, follower.Addresses, 1)
	m, value := f.newMember(), "earliest"
	altered := m.request(&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: f.group,
		Configs:      []kmsg.AlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: &value}},
	}}}).(*kmsg.AlterConfigsResponse)

	f.want("AlterConfigs", altered.Resources[0].ErrorCode, nil)
	described := m.request(&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: f.group,
		ConfigNames:  []string{"share.auto.offset.reset"},
	}}}).(*kmsg.DescribeConfigsResponse)

	if got := *described.Resources[0].Configs[0].Value; got != value {
		t.Errorf("the follower describes share.auto.offset.reset as %s, want %s", got, value)
	}
	f.want("ShareGroupHeartbeat",
		m.request(&kmsg.ShareGroupHeartbeatRequest{
			GroupID:     f.group,
			MemberID:    "m",
			MemberEpoch: 1,
		}).(*kmsg.ShareGroupHeartbeatResponse).ErrorCode, kerr.NotCoordinator)

	f.produce(0, 2)
	code := func() int16 {
		return m.request(m.fetchRequest(1, 0, 0)).(*kmsg.ShareFetchResponse).Topics[0].Partitions[0].ErrorCode
	}
	f.want("ShareFetch at a follower", code(), kerr.NotLeaderForPartition)

	// The session follows the leadership to this node and away again.
	must(t, follower.Lead())
	_, err = cluster.NextLeader(leader, harness.Timeout)
	must(t, err)
	wait.Equal(wait.Within(t, longTimeout), "the new leader serves the session", 0, func() int {
		resp := m.request(m.fetchRequest(0, 0, 0)).(*kmsg.ShareFetchResponse)
		return len(resp.Topics)
	})
	m.wantRecords("0/0#1 0/1#1")
	f.want("ack", m.ack(0, 0, accept), nil)

	must(t, leader.Lead())
	_, err = cluster.NextLeader(follower, harness.Timeout)
	must(t, err)
	f.want("ack at the former leader", m.ack(1, 1, accept), kerr.NotLeaderForPartition)
	f.wantPosition(0, 1, 1)
}

// Records that do not fit into a response count as never delivered, also in queues that
// do not track failed deliveries.
func TestShareFetchSizeLimit(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"classic", "stream"} {
		f, _ := newQueueFixture(t, amqp.Table{"x-queue-type": kind})
		f.produce(0, 3)
		m := f.newMember()
		req := m.fetchRequest(10, 10*time.Second, 0)
		req.MaxBytes = 1
		if got := m.send(req); !slices.Equal(got, []string{"0/0#1"}) {
			t.Fatalf("%s queue: acquired %v with max_bytes 1, want only the first record", kind, got)
		}
		m.wantRecords("0/1#1 0/2#1")
	}
}

// Declaring a group that Kafka created keeps its position and replaces its delivery limit.
func TestDeclareKafkaShareGroup(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1, "share.delivery.count.limit", "1")

	f.produce(0, 2)
	f.want("AlterShareGroupOffsets", f.seek(0, 1), nil)
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, "$share/"+f.group+"/"+f.topic)
	m := f.newMember()
	m.wantRecords("0/1#1")
	f.want("release", m.ack(1, 1, release), nil)
	m.wantRecords("0/1#2")
}

// An open session continues after DeleteRecords and reads a partition that is added later.
func TestShareSessionFollowsTopicChanges(t *testing.T) {
	t.Parallel()
	f := newShareFixture(t, shared, 1, "share.auto.offset.reset", "earliest")

	f.produce(0, 4)
	m, adm := f.newMember(), admin(t, shared)
	m.wantRecords("0/0#1")

	var cut kadm.Offsets
	cut.AddOffset(f.topic, 0, 3, -1)
	deleted, err := adm.DeleteRecords(f.ctx, cut)
	must(t, errors.Join(err, deleted.Error()))
	m.wantRecords("0/3#1")
	f.want("ack of a deleted record", m.ack(0, 0, accept), nil)

	grown, err := adm.CreatePartitions(f.ctx, 1, f.topic)
	must(t, errors.Join(err, grown.Error()))
	f.cl = shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner())) // knows the new partition
	f.produce(1, 1)
	m.wantNothing()
	if got := m.send(m.fetchRequest(10, 10*time.Second, 1)); !slices.Equal(got, []string{"1/0#1"}) {
		t.Errorf("acquired %v, want the record of the new partition", got)
	}
}
