package kafka

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

// knownDifferences lists where Trivium deliberately differs from kfake. "As in Kafka"
// marks the cases in which kfake departs from the Apache Kafka broker.
var knownDifferences = []difference{
	differs(`.*ErrorMessage = .*`, "error messages are free text"),
	differs(`ApiVersions/.*: (ApiKeys\[\d+\]( = <absent>|\.M..Version =)|\w+Features).*`,
		"the supported APIs and features are those of docs/reference/kafka.md"),
	differs(`ApiVersions/versions: ApiKeys\[55\] = {}, kfake <absent>`,
		"kfake has no DescribeQuorum; TestAdminToolsFindTheirResources covers it"),
	differs(`ApiVersions/invalid software name: (ErrorCode = 0|ApiKeys).*`,
		"the client's software name is not used, so it is not validated"),
	differs(`.*Brokers\[\].Rack = null, .*`, "a node without node.zone has no rack"),
	differs(`(DescribeCluster|Metadata)/.*: (Cluster)?AuthorizedOperations = 5504, kfake 8184`,
		"an administrator can describe the cluster and change its ACLs, but not its settings"),
	differs(`.*Groups\[\w+\].AuthorizedOperations = 3400, kfake 328`,
		"as in Kafka, the operations of a group include those on its configs"),
	differs(`DescribeLogDirs/.*: Dirs\[\]\.(Dir = "/.+"|(Total|Usable)Bytes = [1-9]\d*), .*`, "kfake has no disk"),
	differs(`FindCoordinator/(group|transaction): NodeID = 0, kfake <node>`,
		"the field is not sent from v4, and kfake's node ID is its zero value"),
	differs(`Fetch/.*session.*: SessionID = [1-9]\d*, kfake [1-9]\d*`, "each broker chooses its session IDs"),
	differs(`ShareGroupDescribe/(empty|altered): .*(Group|Assignment)Epoch = 0, .*`,
		"a share group's epoch is not kept without Kafka members"),
	differs(`DescribeShareGroupOffsets/(deleted|missing group): .*LeaderEpoch = 0, kfake <epoch>`,
		"both return 0, which is also kfake's leader epoch"),

	differs(`ElectLeaders/existing: .*ErrorCode = 84, kfake 0`, "as in Kafka, a preferred leader needs no election"),
	differs(`ConsumerGroupDescribe/empty: .*(AssignmentEpoch = 4|AssignorName = "uniform"), .*`,
		"an empty group has an empty target assignment of its epoch and, as in Kafka, the default assignor"),
	differs(`ConsumerGroupDescribe/missing: .*AuthorizedOperations = -2147483648, .*`,
		"as in Kafka, a missing group has no operations"),
	differs(`ConsumerGroupDescribe/.*\.Topic = "t", kfake ""`, "as in Kafka, assignments have topic names"),
	differs(`ConsumerGroupHeartbeat/(leave|future epoch|invalid regex|unknown \w+): HeartbeatIntervalMillis = 0, .*`,
		"as in Kafka, only a current consumer gets a heartbeat interval"),
	differs(`ConsumerGroupHeartbeat/invalid regex: ErrorCode = 128, kfake 42`,
		"as in Kafka, an invalid regular expression has its own code"),
	differs(`ConsumerGroupHeartbeat/revoked: Assignment.*, kfake (null|<absent>)`,
		"a response that raises the member epoch repeats the assignment"),
	differs(`ListGroups/consumers .*ProtocolType = "consumer", kfake ""`,
		"as in Kafka, the consumer protocol has the protocol type consumer"),
	differs(`SASLHandshake/plain: SupportedMechanisms = \[PLAIN .*`, "as in Kafka, the mechanisms are listed on success too"),
	differs(`CreateTopics/.*Configs\[.*\]( = {}, kfake <absent>|.Source = 1, kfake -1)`,
		"as in Kafka, the response has all configs with their source"),
	differs(`DescribeConfigs/all: .*Configs\[[a-z0-9.]+\]( = {}, kfake <absent>|.Value = "1073741824", kfake "104857600")`,
		"as in Kafka, all configs are listed, and segment.bytes is 1 GiB"),
	differs(`DescribeConfigs/(all|incremental|replaced): .*ConfigSynonyms\[.*\] = <absent>, .*`,
		"as in Kafka, synonyms are sent only on request"),
	differs(`DescribeConfigs/synonyms: .*(\[log.retention.ms\] = {}|Source = DYNAMIC_TOPIC_CONFIG|Value = "-1"), .*`,
		"as in Kafka, synonyms are the topic's value and then the broker's"),
	differs(`(Incremental)?AlterConfigs/(unknown key|invalid value): .*ErrorCode = 40, kfake 0`,
		"as in Kafka, configs are validated"),
	differs(`DeleteRecords/below the start: .*(ErrorCode = 0|LowWatermark = 3), .*`,
		"as in Kafka, deleting deleted records succeeds"),
	differs(`DeleteRecords/(beyond the end|missing \w+): .*LowWatermark = -1, kfake 0`,
		"as in Kafka, a failed deletion has no low watermark"),
	differs(`ShareFetch/(no session|wrong epoch): AcquisitionLockTimeoutMillis = 0, .*`,
		"as in Kafka, a failed share fetch has no lock timeout"),
	differs(`ShareGroupHeartbeat/(leave|unknown member|wrong epoch): HeartbeatIntervalMillis = 0, .*`,
		"as in Kafka, only a current member gets a heartbeat interval"),
	differs(`InitProducerID/long timeout: ProducerEpoch = -1, kfake 0`, "as in Kafka, a refused producer has no epoch"),
	differs(`DescribeTransactions/ongoing: .*StartTimestamp = \d{13}, kfake \d{13}`, "the transactions begin at different times"),
	differs(`DescribeProducers/ongoing: .*(CoordinatorEpoch = -1|LastTimestamp = 1700000000000), .*`,
		"as in Kafka, the coordinator epoch is that of the last marker, and the time that of the last batch"),
	differs(`(AddPartitionsToTxn|AddOffsetsToTxn|EndTxn|TxnOffsetCommit)/fenced: .*ErrorCode = 47, kfake 90`,
		"as in Kafka, versions without PRODUCER_FENCED get INVALID_PRODUCER_EPOCH"),
	differs(`EndTxn/fenced: ErrorCode = 90, kfake 48`,
		"as in Kafka, the request of a replaced producer is not taken for a retry"),
	differs(`Fetch/read committed: .*AbortedTransactions = list, kfake null`,
		"as in Kafka, a committed read has a list of aborted transactions, which may be empty"),
	differs(`CreatePartitions/same: .*ErrorCode = 37, kfake 0`, "as in Kafka, the count must increase"),
	differs(`DeleteTopics/by ID: .*Topic = null, kfake ""`, "as in Kafka, an unknown topic ID has no name"),
	differs(`Produce/.*BaseOffset = -1, kfake 0`, "as in Kafka, a refused batch has no offset"),
	differs(`Produce/duplicate: .*LogStartOffset = 0, kfake -1`, "as in Kafka, a duplicate gets the log start offset"),
	differs(`Fetch/(future epoch|missing \w+|out of range): .*(HighWatermark|Offset) = -1, .*`,
		"as in Kafka, a failed partition has no offsets"),
	differs(`OffsetFetch/.*Metadata = "", kfake null`, "as in Kafka, a missing offset has empty metadata"),
	differs(`OffsetFetch/missing group: .*(ErrorCode = 0, kfake 69|Topics\[t\] = {}, .*)`,
		"as in Kafka, a missing group has no offsets and no error"),
	differs(`(OffsetFetch|OffsetDelete|OffsetCommit)/missing (topic|partition): .*ErrorCode = (3|100), kfake 0`,
		"as in Kafka, topics and partitions must exist"),
	differs(`OffsetCommit/generation of a missing group: .*ErrorCode = 69, kfake 22`,
		"as in Kafka, version 9 and later get GROUP_ID_NOT_FOUND"),
	differs(`(DescribeGroups|(Share|Consumer)GroupDescribe)/.*ClientHost = "/127.0.0.1", .*`,
		"as in Kafka, a client host has a slash and no port"),
	differs(`(Heartbeat|SyncGroup|LeaveGroup)/missing group: (ErrorCode = (25|0), kfake 69|Members\[<stranger>\] = {}, .*)`,
		"as in Kafka, a missing group means an unknown member"),
	differs(`JoinGroup/(fenced|unknown member): MemberID = <\w+>, kfake ""`, "as in Kafka, a refused join echoes the member ID"),
	differs(`JoinGroup/static restart: (LeaderID = <old>|Members\[<new>\] = <absent>), .*`,
		"as in Kafka, a static leader before v9 is not asked to assign again"),
	differs(`LeaveGroup/by instance: Members\[(<new>)?\] = .*`, "as in Kafka, the response echoes the request's empty member ID"),
}

// TestResponsesMatchKfake runs one scenario against Trivium and kfake in every version of
// every API, and compares all fields of all responses.
func TestResponsesMatchKfake(t *testing.T) {
	harness.SingleNode(t, "kfake has one broker")
	t.Parallel()

	results := &coverage{versions: map[[2]int16]bool{}, used: map[int]bool{}, reported: map[string]bool{}}
	ranges := newComparison(t, 0, results).ranges
	var runs sync.WaitGroup
	for level := range ranges[int16(kmsg.Fetch)][1] + 1 { // Fetch has the most versions
		runs.Go(func() {
			t.Run(fmt.Sprint("v", level), func(t *testing.T) {
				c := newComparison(t, level, results)
				for _, part := range []func(){
					c.cluster, c.topics, c.records, c.offsets, c.groups, c.configs, c.shareGroups, c.fetchSessions,
					c.consumerGroups, c.tools, c.quotas, c.deleteRecords, c.transactions, c.deletion,
				} {
					part()
				}
			})
		})
	}

	runs.Wait()
	if t.Failed() {
		return
	}
	for key, r := range ranges {
		for v := r[0]; v <= r[1]; v++ {
			if !results.versions[[2]int16{key, v}] {
				t.Errorf("%s v%d is advertised but not compared", kmsg.NameForKey(key), v)
			}
		}
	}

	for i, d := range knownDifferences {
		if !results.used[i] {
			t.Errorf("the known difference %q no longer occurs", d.reason)
		}
	}
}

// unknownID is the ID of no topic.
var unknownID = [16]byte{1}

// id returns the ID of the topic with a full name, or unknownID.
func (s *side) id(topic string) [16]byte { return cmp.Or(s.ids[topic], unknownID) }

// constant returns a builder that sends the same request to both brokers.
func constant(req kmsg.Request) func(*side) kmsg.Request {
	return func(*side) kmsg.Request { return req }
}

func (c *comparison) cluster() {
	c.check("versions", constant(&kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1.0"}))
	if c.version(kmsg.ApiVersions) >= 3 {
		c.check("invalid software name",
			constant(&kmsg.ApiVersionsRequest{ClientSoftwareName: "a b", ClientSoftwareVersion: "1.0"}))
	}

	for _, operations := range []bool{false, true} {
		c.check("cluster", constant(&kmsg.DescribeClusterRequest{
			EndpointType:                       1,
			IncludeClusterAuthorizedOperations: operations,
		}))
	}

	c.check("group", constant(&kmsg.FindCoordinatorRequest{
		CoordinatorKey:  c.prefix + "g",
		CoordinatorKeys: []string{c.prefix + "g", c.prefix + "h"},
	}))
	c.sasl()
}

// sasl logs in on new connections. It needs a kfake of its own, which refuses anonymous clients.
func (c *comparison) sasl() {
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.Superuser("PLAIN", "guest", "guest"))
	must(c.t, err)
	defer fake.Close()
	login := *c
	login.sides = [2]*side{{rawConn: dialRaw(c.t, shared.Kafka)}, {rawConn: dialRaw(c.t, fake.ListenAddrs()[0])}}
	login.check("unknown mechanism", constant(&kmsg.SASLHandshakeRequest{Mechanism: "GSSAPI"}))
	login.check("plain", constant(&kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"}))
	login.check("plain", constant(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00guest\x00guest")}))
}

// learnTopic records the ID of a topic that exists.
func (c *comparison) learnTopic(topic string) {
	for _, s := range c.sides {
		resp := s.request(&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}})
		s.ids[topic] = resp.(*kmsg.MetadataResponse).Topics[0].TopicID
		s.aliases[fmt.Sprint(s.ids[topic])] = strings.TrimPrefix(topic, c.prefix)
	}
}

func (c *comparison) topics() {
	t, missing := c.prefix+"t", c.prefix+"missing"
	create := func(name string, partitions int32, factor int16, validate bool) func(*side) kmsg.Request {
		return constant(&kmsg.CreateTopicsRequest{
			TimeoutMillis: 10_000,
			ValidateOnly:  validate,
			Topics: []kmsg.CreateTopicsRequestTopic{{
				Topic:             name,
				NumPartitions:     partitions,
				ReplicationFactor: factor,
				Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms", Value: new("-1")}},
			}},
		})
	}

	created := c.exchange(create(t, 2, 1, false))
	c.learnTopic(t)
	c.compare("new", created)
	c.check("exists", create(t, 2, 1, false))
	c.check("no partitions", create(missing, 0, 1, false))
	c.check("factor", create(missing, 1, 2, false))

	if c.version(kmsg.CreateTopics) >= 1 {
		c.check("validate", create(missing, 1, 1, true))
	}

	grow := func(name string, count int32, validate bool, replicas func(*side) []int32) func(*side) kmsg.Request {
		return func(s *side) kmsg.Request {
			q := kmsg.CreatePartitionsRequestTopic{Topic: name, Count: count}
			if replicas != nil {
				q.Assignment = []kmsg.CreatePartitionsRequestTopicAssignment{{Replicas: replicas(s)}}
			}
			return &kmsg.CreatePartitionsRequest{
				TimeoutMillis: 10_000,
				ValidateOnly:  validate,
				Topics:        []kmsg.CreatePartitionsRequestTopic{q},
			}
		}
	}

	self := func(s *side) []int32 { return []int32{s.node} }
	c.check("validate", grow(t, 9, true, nil))
	c.check("fewer", grow(t, 1, false, nil))
	c.check("same", grow(t, 2, false, nil))
	c.check("missing", grow(missing, 2, false, nil))
	c.check("short assignment", grow(t, 4, false, self))
	c.check("unknown broker", grow(t, 3, false, func(*side) []int32 { return []int32{99} }))
	c.check("grow", grow(t, 3, false, self))

	for _, operations := range []bool{false, true} {
		c.check("by name", constant(&kmsg.MetadataRequest{
			IncludeClusterAuthorizedOperations: operations,
			IncludeTopicAuthorizedOperations:   operations,
			Topics:                             []kmsg.MetadataRequestTopic{{Topic: &t}, {Topic: &t}},
		}))
	}

	if c.version(kmsg.Metadata) >= 4 {
		c.check("missing", constant(&kmsg.MetadataRequest{
			IncludeTopicAuthorizedOperations: true,
			Topics:                           []kmsg.MetadataRequestTopic{{Topic: &missing}},
		}))
	}

	if c.version(kmsg.Metadata) >= 1 {
		c.check("all", constant(&kmsg.MetadataRequest{}))
		c.check("none", constant(&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}))
	}

	if c.version(kmsg.Metadata) >= 12 {
		c.check("by ID", func(s *side) kmsg.Request {
			return &kmsg.MetadataRequest{
				Topics: []kmsg.MetadataRequestTopic{{Topic: new(""), TopicID: s.id(t)}, {TopicID: unknownID}},
			}
		})
	}

	auto := c.prefix + "auto"
	created = c.exchange(constant(&kmsg.MetadataRequest{
		AllowAutoTopicCreation: true,
		Topics:                 []kmsg.MetadataRequestTopic{{Topic: &auto}},
	}))

	if c.version(kmsg.Metadata) >= 4 { // kfake does not create topics for earlier versions
		c.learnTopic(auto)
		c.compare("create", created)
	} else {
		c.sides[1].request(&kmsg.MetadataRequest{
			Version:                4,
			AllowAutoTopicCreation: true,
			Topics:                 []kmsg.MetadataRequestTopic{{Topic: &auto}},
		})
		c.learnTopic(auto)
	}

	page := func(limit int32, cursor *kmsg.DescribeTopicPartitionsRequestCursor) func(*side) kmsg.Request {
		return constant(&kmsg.DescribeTopicPartitionsRequest{
			ResponsePartitionLimit: limit,
			Cursor:                 cursor,
			Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: t},
				{Topic: missing}, {Topic: auto}},
		})
	}

	c.check("whole", page(100, nil))
	c.check("to the end of a topic", page(1, nil))
	c.check("into a topic", page(2, nil))
	c.check("from a cursor", page(1, &kmsg.DescribeTopicPartitionsRequestCursor{Topic: t, Partition: 1}))
	c.check("last page", page(1, &kmsg.DescribeTopicPartitionsRequestCursor{Topic: t, Partition: 2}))
}

// baseTime is the timestamp of the first record.
const baseTime = 1_700_000_000_000

func (c *comparison) records() {
	t, missing := c.prefix+"t", c.prefix+"missing"
	produce := func(step, topic string, partition int32, acks int16, batch func(*side) []byte) {
		c.t.Helper()
		c.check(step, func(s *side) kmsg.Request {
			return &kmsg.ProduceRequest{
				Acks:          acks,
				TimeoutMillis: 10_000,
				Topics: []kmsg.ProduceRequestTopic{{
					Topic:      topic,
					TopicID:    s.id(topic),
					Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch(s)}},
				}},
			}
		})
	}

	plain := func(millis int64) func(*side) []byte {
		return func(*side) []byte { return makeBatch(millis, "a", "b", "c") }
	}
	produce("first", t, 0, -1, plain(baseTime))
	produce("second", t, 0, 1, plain(baseTime+10))
	produce("acks", t, 0, 2, plain(baseTime))
	produce("missing topic", missing, 0, -1, plain(baseTime))
	produce("missing partition", t, 9, -1, plain(baseTime))
	produce("checksum", t, 0, -1, func(*side) []byte { b := makeBatch(baseTime, "a"); b[17]++; return b })

	newID := constant(&kmsg.InitProducerIDRequest{ProducerID: -1, ProducerEpoch: -1})
	c.exchange(newID) // the first ID may be 0, which unset fields also have
	ids := c.exchange(newID)
	for i, s := range c.sides {
		s.producer = ids[i].(*kmsg.InitProducerIDResponse).ProducerID
	}
	c.compare("new", ids)
	sequence := func(epoch int16, n int32) func(*side) []byte {
		return func(s *side) []byte { return makeProducerBatch(s.producer, epoch, n, baseTime, "a", "b") }
	}
	produce("idempotent", t, 1, -1, sequence(0, 0))
	produce("next", t, 1, -1, sequence(0, 2))
	produce("duplicate", t, 1, -1, sequence(0, 2))
	produce("gap", t, 1, -1, sequence(0, 9))
	produce("new epoch", t, 1, -1, sequence(1, 0))
	produce("old epoch", t, 1, -1, sequence(0, 4))

	fetch := func(step, topic string, partition int32, offset int64, change func(*side, *kmsg.FetchRequest)) {
		c.t.Helper()
		c.check(step, func(s *side) kmsg.Request {
			req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
			p.Partition = partition
			p.FetchOffset = offset
			p.PartitionMaxBytes = 1 << 20
			req.Topics = []kmsg.FetchRequestTopic{{
				Topic:      topic,
				TopicID:    s.id(topic),
				Partitions: []kmsg.FetchRequestTopicPartition{p},
			}}

			req.MaxWaitMillis = 1
			if change != nil {
				change(s, req)
			}
			return req
		})
	}

	fetch("start", t, 0, 0, nil)
	fetch("inside a batch", t, 0, 4, nil)
	fetch("idempotent", t, 1, 0, nil)
	fetch("end", t, 0, 6, nil)
	fetch("out of range", t, 0, 7, nil)
	fetch("missing topic", missing, 0, 0, nil)
	fetch("missing partition", t, 9, 0, nil)
	fetch("one batch", t, 0, 0, func(_ *side, req *kmsg.FetchRequest) { req.MaxBytes = 1 })
	fetch("read committed", t, 0, 0, func(_ *side, req *kmsg.FetchRequest) { req.IsolationLevel = 1 })
	fetch("unknown session", t, 0, 0, func(_ *side, req *kmsg.FetchRequest) { req.SessionID, req.SessionEpoch = 12345, 1 })
	fetch("future epoch", t, 0, 0, func(s *side, req *kmsg.FetchRequest) {
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = s.epoch + 1
	})

	list := func(step, topic string, partition int32, timestamp int64) {
		c.t.Helper()
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = partition, timestamp
		c.check(step, constant(&kmsg.ListOffsetsRequest{
			ReplicaID: -1,
			Topics:    []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}},
		}))
	}

	list("latest", t, 0, -1)
	list("earliest", t, 0, -2)
	list("empty partition", t, 2, -1)
	list("missing topic", missing, 0, -1)
	list("missing partition", t, 9, -1)
	version := c.version(kmsg.ListOffsets)
	if version >= 1 { // version 0 searches by segment
		list("by time", t, 0, baseTime+11)
		list("between batches", t, 0, baseTime+5)
		list("after the end", t, 0, baseTime+99)
	}

	for timestamp, since := range map[int64]int16{-3: 7, -4: 8, -5: 9} {
		if version >= since {
			list(fmt.Sprint("special ", timestamp), t, 0, timestamp)
		}
	}

	for step, q := range map[string]struct {
		topic string
		ahead int32
	}{"current": {t, 0}, "future": {t, 1}, "missing topic": {missing, 0}} {
		c.check(step, func(s *side) kmsg.Request {
			return &kmsg.OffsetForLeaderEpochRequest{
				ReplicaID: -1,
				Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
					Topic: q.topic,
					Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{
						CurrentLeaderEpoch: -1,
						LeaderEpoch:        s.epoch + q.ahead,
					}},
				}},
			}
		})
	}

	c.check("all", constant(&kmsg.DescribeLogDirsRequest{}))
	c.check("some", constant(&kmsg.DescribeLogDirsRequest{
		Topics: []kmsg.DescribeLogDirsRequestTopic{
			{Topic: t, Partitions: []int32{0, 9}},
			{Topic: missing, Partitions: []int32{0}},
		},
	}))
}

// commit compares an OffsetCommit by the member with a label, or by no member for "".
func (c *comparison) commit(step, group, member string, generation int32, topic string, partition int32) {
	c.t.Helper()
	c.check(step, func(s *side) kmsg.Request {
		return &kmsg.OffsetCommitRequest{
			Group:               group,
			MemberID:            s.members[member],
			Generation:          generation,
			RetentionTimeMillis: -1,
			Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic:   topic,
				TopicID: s.id(topic),
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{
					Partition:   partition,
					Offset:      2,
					Timestamp:   -1,
					LeaderEpoch: 77,
					Metadata:    new("note"),
				}},
			}},
		}
	})
}

// fetchOffsets compares an OffsetFetch for partitions 0 and 1 of a topic, or of all topics for "".
func (c *comparison) fetchOffsets(step, group, topic string) {
	c.t.Helper()
	c.check(step, func(s *side) kmsg.Request {
		req := &kmsg.OffsetFetchRequest{Group: group, Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}}
		if topic != "" {
			req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0, 1}}}
			req.Groups[0].Topics = []kmsg.OffsetFetchRequestGroupTopic{{
				Topic:      topic,
				TopicID:    s.id(topic),
				Partitions: []int32{0, 1},
			}}
		}
		return req
	})
}

func (c *comparison) deleteOffset(step, group, topic string) {
	c.t.Helper()
	c.check(step, constant(&kmsg.OffsetDeleteRequest{
		Group:  group,
		Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}},
	}))
}

// describe compares how a group is described and listed.
func (c *comparison) describe(step, group string) {
	c.t.Helper()
	c.check(step, constant(&kmsg.DescribeGroupsRequest{Groups: []string{group}, IncludeAuthorizedOperations: true}))
	c.check(step, constant(&kmsg.ListGroupsRequest{}))
	c.check(step, constant(&kmsg.ListGroupsRequest{StatesFilter: []string{"Stable"}, TypesFilter: []string{"classic"}}))
}

func (c *comparison) offsets() {
	t := c.prefix + "t"
	missing := c.prefix + "missing"
	group := c.prefix + "manual"
	c.describe("missing group", group)
	c.fetchOffsets("missing group", group, t)
	c.deleteOffset("missing group", group, t)

	c.check("missing group", constant(&kmsg.DeleteGroupsRequest{Groups: []string{group}}))
	if c.version(kmsg.OffsetCommit) >= 1 {
		c.commit("generation of a missing group", group, "", 3, t, 0)
	}
	c.commit("no member", group, "", -1, t, 0)
	c.commit("other partition", group, "", -1, t, 2)
	c.describe("only offsets", group)
	c.fetchOffsets("topic", group, t)
	c.fetchOffsets("missing topic", group, missing)
	if c.version(kmsg.OffsetFetch) >= 2 {
		c.fetchOffsets("all topics", group, "")
	}
	c.deleteOffset("no members", group, t)
	c.fetchOffsets("deleted", group, t)
	c.deleteOffset("missing topic", group, missing)
	c.commit("missing topic", group, "", -1, missing, 0)
	c.commit("missing partition", group, "", -1, t, 9)

	c.check("only offsets", constant(&kmsg.DeleteGroupsRequest{Groups: []string{group}}))
	c.describe("deleted", group)
}

// join compares a JoinGroup of the member with a label, and records its ID.
func (c *comparison) join(step, label string, change func(*kmsg.JoinGroupRequest)) {
	c.t.Helper()
	responses := c.exchange(c.joinRequest(label, change))
	c.learnMember(label, responses)
	c.compare(step, responses)
}

func (c *comparison) joinRequest(label string, change func(*kmsg.JoinGroupRequest)) func(*side) kmsg.Request {
	return func(s *side) kmsg.Request {
		subscription := kmsg.ConsumerMemberMetadata{Topics: []string{c.prefix + "t"}}
		req := &kmsg.JoinGroupRequest{
			Group:                  c.prefix + "g",
			MemberID:               s.members[label],
			SessionTimeoutMillis:   60_000,
			RebalanceTimeoutMillis: 60_000,
			ProtocolType:           "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{
				Name:     "range",
				Metadata: subscription.AppendTo(nil),
			}},
		}

		if change != nil {
			change(req)
		}
		return req
	}
}

func (c *comparison) learnMember(label string, responses [2]kmsg.Response) {
	for i, s := range c.sides {
		if id := responses[i].(*kmsg.JoinGroupResponse).MemberID; id != "" {
			s.members[label], s.aliases[id] = id, "<"+label+">"
		}
	}
}

func (c *comparison) sync(step, group, label string, instance *string, generation int32) {
	c.t.Helper()
	c.check(step, func(s *side) kmsg.Request {
		return &kmsg.SyncGroupRequest{
			Group:        group,
			MemberID:     s.members[label],
			InstanceID:   instance,
			Generation:   generation,
			ProtocolType: new("consumer"),
			Protocol:     new("range"),
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{
				MemberID:         s.members[label],
				MemberAssignment: []byte("work"),
			}},
		}
	})
}

func (c *comparison) heartbeat(step, group, label string, instance *string, generation int32) {
	c.t.Helper()
	c.check(step, func(s *side) kmsg.Request {
		return &kmsg.HeartbeatRequest{Group: group, MemberID: s.members[label], InstanceID: instance, Generation: generation}
	})
}

func (c *comparison) leave(step, group, label string, instance *string) {
	c.t.Helper()
	c.check(step, func(s *side) kmsg.Request {
		return &kmsg.LeaveGroupRequest{
			Group:    group,
			MemberID: s.members[label],
			Members:  []kmsg.LeaveGroupRequestMember{{MemberID: s.members[label], InstanceID: instance}},
		}
	})
}

func (c *comparison) groups() {
	t, g := c.prefix+"t", c.prefix+"g"
	for _, s := range c.sides {
		s.members["stranger"], s.aliases["stranger"] = "stranger", "<stranger>"
	}
	c.heartbeat("missing group", g, "stranger", nil, 1)
	c.sync("missing group", g, "stranger", nil, 1)
	c.leave("missing group", g, "stranger", nil)
	c.join("short session", "", func(req *kmsg.JoinGroupRequest) { req.SessionTimeoutMillis = 1 })
	c.join("empty group ID", "", func(req *kmsg.JoinGroupRequest) { req.Group = "" })
	if c.version(kmsg.JoinGroup) >= 4 {
		c.join("no member ID", "a", nil)
	}
	c.join("first", "a", nil)
	c.describe("completing", g)
	c.heartbeat("completing", g, "a", nil, 1)
	c.sync("leader", g, "a", nil, 1)
	c.describe("stable", g)
	c.join("unknown member", "stranger", nil)
	c.join("other protocol", "", func(req *kmsg.JoinGroupRequest) { req.Protocols[0].Name = "sticky" })
	for step, q := range map[string]struct {
		member     string
		generation int32
	}{"stable": {"a", 1}, "wrong generation": {"a", 7}, "unknown member": {"stranger", 1}} {
		c.heartbeat(step, g, q.member, nil, q.generation)
		c.sync(step, g, q.member, nil, q.generation)
		if c.version(kmsg.OffsetCommit) >= 1 {
			c.commit(step, g, q.member, q.generation, t, 0)
		}
	}

	c.commit("not a member", g, "", -1, t, 0)
	c.deleteOffset("subscribed", g, t)
	c.deleteOffset("not subscribed", g, c.prefix+"auto")
	c.check("with members", constant(&kmsg.DeleteGroupsRequest{Groups: []string{g}}))

	c.rebalance()
	c.leave("unknown member", g, "stranger", nil)
	c.leave("last member", g, "b", nil)
	c.describe("empty", g)
	c.check("empty", constant(&kmsg.DeleteGroupsRequest{Groups: []string{g}}))

	c.describe("deleted", g)
	if c.version(kmsg.JoinGroup) >= 5 {
		c.staticMember()
	}
}

// rebalance has member b join while member a leaves.
func (c *comparison) rebalance() {
	g := c.prefix + "g"
	if c.version(kmsg.JoinGroup) >= 4 {
		c.join("no member ID", "b", nil)
	}
	var pending [2]*rawConn
	var join kmsg.Request
	for i, s := range c.sides {
		pending[i], join = dialRaw(c.t, s.address), c.joinRequest("b", nil)(s)
		join.SetVersion(c.version(kmsg.JoinGroup))
		pending[i].send(join)
		wait.Equal(wait.Within(c.t, longTimeout), "the rebalance starts", 2, func() int {
			d := s.request(&kmsg.DescribeGroupsRequest{Groups: []string{g}}).(*kmsg.DescribeGroupsResponse).Groups[0]
			for _, m := range d.Members {
				s.aliases[m.MemberID] = cmp.Or(s.aliases[m.MemberID], "<b>")
			}
			return len(d.Members)
		})
	}

	c.describe("preparing", g)
	c.heartbeat("preparing", g, "a", nil, 1)
	c.sync("preparing", g, "a", nil, 1)
	c.leave("preparing", g, "a", nil)
	joined := [2]kmsg.Response{pending[0].receive(join), pending[1].receive(join)}
	c.learnMember("b", joined)
	c.compare("second generation", joined)
}

func (c *comparison) staticMember() {
	g, instance := c.prefix+"static", new("instance")
	static := func(userData string) func(*kmsg.JoinGroupRequest) {
		return func(req *kmsg.JoinGroupRequest) {
			subscription := kmsg.ConsumerMemberMetadata{Topics: []string{c.prefix + "t"}, UserData: []byte(userData)}
			req.Group = g
			req.InstanceID = instance
			req.Protocols[0].Metadata = subscription.AppendTo(nil)
		}
	}

	c.join("static", "old", static("before"))
	c.sync("static", g, "old", instance, 1)
	c.join("static restart", "new", static("before"))
	c.sync("static restart", g, "new", instance, 1)
	c.describe("static", g)
	c.heartbeat("fenced", g, "old", instance, 1)
	c.join("fenced", "old", static("before"))
	c.leave("by instance", g, "", instance)
	c.describe("static left", g)
}

func (c *comparison) configs() {
	t, missing := c.prefix+"t", c.prefix+"missing"
	const topic = kmsg.ConfigResourceTypeTopic
	describe := func(step, name string, synonyms bool, keys ...string) {
		c.t.Helper()
		c.check(step, constant(&kmsg.DescribeConfigsRequest{
			IncludeSynonyms: synonyms,
			Resources:       []kmsg.DescribeConfigsRequestResource{{ResourceType: topic, ResourceName: name, ConfigNames: keys}},
		}))
	}

	changed := []string{"retention.ms", "retention.bytes", "cleanup.policy"}
	describe("all", t, false)
	describe("synonyms", t, true, "retention.ms")
	describe("missing topic", missing, false)
	for _, q := range []struct {
		step, name, key, value string
		validate               bool
	}{
		{"validate", t, "retention.bytes", "5000000", true}, {"missing topic", missing, "retention.bytes", "1", false},
		{"unknown key", t, "no.such.key", "1", false}, {"invalid value", t, "retention.bytes", "many", false},
		{"set", t, "retention.bytes", "7000000", false},
	} {
		c.check(q.step, constant(&kmsg.IncrementalAlterConfigsRequest{
			ValidateOnly: q.validate,
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: topic,
				ResourceName: q.name,
				Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: q.key, Value: &q.value}},
			}},
		}))
		if q.step == "set" {
			describe("incremental", t, false, changed...)
		}
		c.check(q.step, constant(&kmsg.AlterConfigsRequest{
			ValidateOnly: q.validate,
			Resources: []kmsg.AlterConfigsRequestResource{{
				ResourceType: topic,
				ResourceName: q.name,
				Configs: []kmsg.AlterConfigsRequestResourceConfig{
					{Name: q.key, Value: &q.value},
					{Name: "retention.ms", Value: new("-1")},
				},
			}},
		}))
	}
	describe("replaced", t, false, changed...)
}

func (c *comparison) deleteRecords() {
	t := c.prefix + "t"
	for _, q := range []struct {
		step, topic string
		partition   int32
		offset      int64
	}{
		{"inside a batch", t, 1, 3}, {"below the start", t, 1, 1}, {"beyond the end", t, 1, 99}, {"to the end", t, 1, -1},
		{"missing partition", t, 9, 0}, {"missing topic", c.prefix + "missing", 0, 0},
	} {
		c.check(q.step, constant(&kmsg.DeleteRecordsRequest{
			TimeoutMillis: 10_000,
			Topics: []kmsg.DeleteRecordsRequestTopic{{
				Topic:      q.topic,
				Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: q.partition, Offset: q.offset}},
			}},
		}))
	}
	c.check("after DeleteRecords", func(s *side) kmsg.Request {
		return &kmsg.ProduceRequest{
			Acks:          -1,
			TimeoutMillis: 10_000,
			Topics: []kmsg.ProduceRequestTopic{{
				Topic:   t,
				TopicID: s.id(t),
				Partitions: []kmsg.ProduceRequestTopicPartition{{
					Partition: 1,
					Records:   makeBatch(baseTime, "a"),
				}},
			}},
		}
	})
}

func (c *comparison) shareGroups() {
	t := c.prefix + "shared"
	g := c.prefix + "share"
	member := "member"
	for _, s := range c.sides {
		s.request(&kmsg.MetadataRequest{
			Version:                4,
			AllowAutoTopicCreation: true,
			Topics:                 []kmsg.MetadataRequestTopic{{Topic: &t}},
		})
		s.produce(t, 0, makeBatch(baseTime, "a", "b", "c"))
	}

	c.learnTopic(t)
	describe := func(step string) {
		c.t.Helper()
		c.check(step, constant(&kmsg.ShareGroupDescribeRequest{GroupIDs: []string{g}, IncludeAuthorizedOperations: true}))
		c.check(step, constant(&kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
			GroupID: g,
			Topics:  []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: t, Partitions: []int32{0}}},
		}}}))
		c.check("share "+step, constant(&kmsg.ListGroupsRequest{}))
	}

	alter := constant(&kmsg.AlterShareGroupOffsetsRequest{
		GroupID: g,
		Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic:      t,
			Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 1}},
		}},
	})

	remove := constant(&kmsg.DeleteShareGroupOffsetsRequest{
		GroupID: g,
		Topics:  []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: t}},
	})

	heartbeat := func(id string, epoch int32, topics ...string) func(*side) kmsg.Request {
		return constant(&kmsg.ShareGroupHeartbeatRequest{
			GroupID:              g,
			MemberID:             id,
			MemberEpoch:          epoch,
			SubscribedTopicNames: topics,
		})
	}

	fetch := func(epoch int32) func(*side) kmsg.Request {
		return func(s *side) kmsg.Request {
			return &kmsg.ShareFetchRequest{
				GroupID:           &g,
				MemberID:          &member,
				ShareSessionEpoch: epoch,
				MaxWaitMillis:     10_000,
				MinBytes:          1,
				MaxBytes:          1 << 20,
				MaxRecords:        100,
				BatchSize:         100,
				Topics: []kmsg.ShareFetchRequestTopic{{
					TopicID:    s.id(t),
					Partitions: []kmsg.ShareFetchRequestTopicPartition{{}},
				}},
			}
		}
	}

	accept := func(epoch int32, first, last int64) func(*side) kmsg.Request {
		return func(s *side) kmsg.Request {
			return &kmsg.ShareAcknowledgeRequest{
				GroupID:           &g,
				MemberID:          &member,
				ShareSessionEpoch: epoch,
				Topics: []kmsg.ShareAcknowledgeRequestTopic{{
					TopicID: s.id(t),
					Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
						AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{
							FirstOffset:      first,
							LastOffset:       last,
							AcknowledgeTypes: []int8{1},
						}},
					}},
				}},
			}
		}
	}

	describe("missing group")
	c.check("group", constant(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: g,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{
			Name:  "share.auto.offset.reset",
			Value: new("earliest"),
		}},
	}}}))
	c.check("join", heartbeat(member, 0, t))
	c.check("unknown member", heartbeat("other", 1))
	c.check("wrong epoch", heartbeat(member, 99))
	c.check("no session", fetch(1))
	c.check("first", fetch(0))
	c.check("wrong epoch", fetch(7))
	c.check("accept", accept(1, 0, 1))
	c.check("not acquired", accept(2, 0, 1))

	describe("stable")
	c.check("with members", alter)
	c.check("with members", remove)
	c.check("share with members", constant(&kmsg.DeleteGroupsRequest{Groups: []string{g}}))
	c.check("close", accept(-1, 2, 2))
	c.check("leave", heartbeat(member, -1))

	describe("empty")
	c.check("empty", alter)
	describe("altered")
	c.check("empty", remove)
	c.check("share empty", constant(&kmsg.DeleteGroupsRequest{Groups: []string{g}}))
	describe("deleted")
}

func (c *comparison) deletion() {
	remove := func(name string) func(*side) kmsg.Request {
		return constant(&kmsg.DeleteTopicsRequest{
			TimeoutMillis: 10_000,
			TopicNames:    []string{name},
			Topics:        []kmsg.DeleteTopicsRequestTopic{{Topic: &name}},
		})
	}

	if auto := c.prefix + "auto"; c.version(kmsg.DeleteTopics) >= 6 {
		c.check("by ID", func(s *side) kmsg.Request {
			return &kmsg.DeleteTopicsRequest{
				TimeoutMillis: 10_000,
				Topics:        []kmsg.DeleteTopicsRequestTopic{{TopicID: s.id(auto)}, {TopicID: unknownID}},
			}
		})
	}

	c.check("by name", remove(c.prefix+"t"))
	c.check("missing", remove(c.prefix+"t"))
}
