package differential

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// The users have the password guest. In Trivium, patternUser also has patterns that allow everything, and
// in both brokers ACLs that do. Only denials limit it.
const (
	aclUser     = "anna"
	patternUser = "ben"
)

var authorizerProperties = []string{
	"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:guest;User:ANONYMOUS",
	"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name=PLAINTEXT",
	"sasl.enabled.mechanisms=PLAIN", "sasl.mechanism.inter.broker.protocol=PLAIN",
	"listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required " +
		`username="guest" password="guest" user_guest="guest" user_anna="guest" user_ben="guest";`,
}

// Topics, groups and transactional IDs have the same names, so that an ACL of the wrong type would match.
var (
	resourceNames = []string{"ab", "abc", "b"}
	aclNames      = []string{"a", "ab", "abc", "abx", "b", "*"}
)

const (
	missingTopic = "abx" // never exists
	doomedTopic  = "abd" // is there to be deleted
)

// TestACLsMatchKafka gives both brokers the same random ACLs, and compares what they list and authorize.
func TestACLsMatchKafka(t *testing.T) {
	if *kafkaPrefix == "" {
		t.Skip("needs Apache Kafka; run make test-differential")
	}
	config := harness.KafkaConfig{
		Prefix:     *kafkaPrefix,
		Nodes:      1,
		Properties: slices.Concat(kafkaProperties, authorizerProperties),
		JVM:        harness.SmallJVM,
	}

	kafka := harness.StartKafkaCluster(t, config).Nodes[0].Kafka
	trivium := harness.Start(t)
	for user, pattern := range map[string]string{aclUser: "^$", patternUser: ".*"} {
		trivium.API().Must(t, http.MethodPut, "users/"+user, `{"password":"guest","tags":"management"}`)
		trivium.API().Must(t, http.MethodPut, "permissions/%2F/"+user,
			map[string]string{"configure": pattern, "write": pattern, "read": pattern})
	}

	newACLRun(t, kafka, 0).createTopics()
	newACLRun(t, trivium.Kafka, 0).createTopics()
	_, ch := trivium.DialAMQP(t)
	for _, name := range resourceNames {
		harness.Declare(t, ch, name)
	}

	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			want, got := newACLRun(t, kafka, seed), newACLRun(t, trivium.Kafka, seed)
			for _, r := range []*aclRun{want, got} {
				acls := r.randomACLs()
				for _, user := range []string{aclUser, patternUser} {
					r.reset(acls)
					r.probe(user)
				}
			}
			checkOtherProtocols(t, trivium.Addresses, want)

			for _, r := range []*aclRun{want, got} {
				r.filterACLs()
			}
			harness.Must(t, firstDifference(got.trace, want.trace))
		})
	}
}

// aclRun is a kafkaRun whose connection is an administrator's.
type aclRun struct {
	*kafkaRun
	allowed map[string]bool // by the text of each probe
}

func newACLRun(t *testing.T, address string, seed uint64) *aclRun {
	r := &aclRun{kafkaRun: newKafkaRun(t, address, seed), allowed: map[string]bool{}}
	r.login("guest")
	return r
}

func (c *kafkaConn) login(user string) *kafkaConn {
	c.request(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	resp := call[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{
		SASLAuthBytes: []byte("\x00" + user + "\x00guest"),
	})
	harness.Must(c.t, kerr.ErrorForCode(resp.ErrorCode))
	return c
}

func call[R kmsg.Response](c *kafkaConn, req kmsg.Request) R { return c.request(req).(R) }

func (r *aclRun) createTopics() {
	for _, name := range resourceNames {
		r.ensureTopic(name)
	}
	for keyType := range int8(2) { // Kafka creates the coordinators' topics
		r.retry(func() int16 { return findCoordinator(r.kafkaConn, keyType, "b") })
	}
}

func (r *aclRun) ensureTopic(name string) {
	r.request(&kmsg.CreateTopicsRequest{
		Version:       5,
		TimeoutMillis: 30_000,
		Topics:        []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: 1}},
	})
	r.await("the topic exists", func() bool {
		req := &kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
		return call[*kmsg.MetadataResponse](r.kafkaConn, req).Topics[0].ErrorCode == 0
	})
}

func findCoordinator(c *kafkaConn, keyType int8, key string) int16 {
	return call[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{
		Version:         3,
		CoordinatorType: keyType,
		CoordinatorKey:  key,
	}).ErrorCode
}

var anyACL = kmsg.DeleteACLsRequestFilter{
	ResourceType:        kmsg.ACLResourceTypeAny,
	ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
	Operation:           kmsg.ACLOperationAny,
	PermissionType:      kmsg.ACLPermissionTypeAny,
}

// randomACL returns an ACL. A run has either ACLs on the cluster or denials on other resources, because in
// Kafka the former override the latter.
func (r *aclRun) randomACL(onCluster bool) kmsg.CreateACLsRequestCreation {
	acl := kmsg.CreateACLsRequestCreation{
		ResourceType: oneOf(r.kafkaRun, kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeTopic,
			kmsg.ACLResourceTypeGroup, kmsg.ACLResourceTypeTransactionalId),
		ResourceName:        oneOf(r.kafkaRun, aclNames...),
		ResourcePatternType: oneOf(r.kafkaRun, kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLResourcePatternTypePrefixed),
		Principal:           "User:" + oneOf(r.kafkaRun, aclUser, aclUser, patternUser, "*", "nobody"),
		Host:                "*",
		Operation:           kmsg.ACLOperationAll + kmsg.ACLOperation(r.rand.IntN(11)),
		PermissionType: oneOf(r.kafkaRun, kmsg.ACLPermissionTypeAllow,
			kmsg.ACLPermissionTypeAllow, kmsg.ACLPermissionTypeDeny),
	}
	switch {
	case onCluster && r.rand.IntN(4) == 0:
		acl.ResourceType, acl.ResourceName = kmsg.ACLResourceTypeCluster, "kafka-cluster"
		if acl.Operation == kmsg.ACLOperationAll || acl.Operation == kmsg.ACLOperationClusterAction {
			// it allows what brokers ask each other
			acl.Operation = kmsg.ACLOperationDescribe
		}
	case onCluster:
		acl.PermissionType = kmsg.ACLPermissionTypeAllow
	}
	return acl
}

func (r *aclRun) randomACLs() *kmsg.CreateACLsRequest {
	req := &kmsg.CreateACLsRequest{Version: 2}
	for _, resource := range []kmsg.ACLResourceType{
		kmsg.ACLResourceTypeTopic,
		kmsg.ACLResourceTypeGroup,
		kmsg.ACLResourceTypeTransactionalId,
	} {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType:        resource,
			ResourceName:        "*",
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal:           "User:" + patternUser,
			Host:                "*",
			Operation:           kmsg.ACLOperationAll,
			PermissionType:      kmsg.ACLPermissionTypeAllow,
		})
	}

	onCluster := r.rand.IntN(4) == 0
	for range 5 + r.rand.IntN(60) {
		req.Creations = append(req.Creations, r.randomACL(onCluster))
	}
	return req
}

// reset restores what probes delete, and replaces all ACLs. It comes first because in Trivium the
// denials of all users apply to the administrator too.
func (r *aclRun) reset(req *kmsg.CreateACLsRequest) {
	r.request(&kmsg.DeleteACLsRequest{Version: 2, Filters: []kmsg.DeleteACLsRequestFilter{anyACL}})
	r.await("no ACL is left", func() bool { return len(r.describeACLs(anyACL)) == 0 })
	r.ensureTopic(doomedTopic)
	for _, group := range resourceNames {
		r.await("the group has an offset", func() bool { return commitOffset(r.kafkaConn, group, "b") == 0 })
	}

	distinct := map[string]bool{}
	for i, result := range call[*kmsg.CreateACLsResponse](r.kafkaConn, req).Results {
		harness.Must(r.t, kerr.ErrorForCode(result.ErrorCode))
		distinct[fmt.Sprint(req.Creations[i])] = true
	}
	r.await("all ACLs are listed", func() bool { return len(r.describeACLs(anyACL)) == len(distinct) })
	r.note("ACLs:\n  %s", strings.Join(r.describeACLs(anyACL), "\n  "))
}

func (r *aclRun) describeACLs(f kmsg.DeleteACLsRequestFilter) (list []string) {
	resp := call[*kmsg.DescribeACLsResponse](r.kafkaConn, &kmsg.DescribeACLsRequest{
		Version:             2,
		ResourceType:        f.ResourceType,
		ResourceName:        f.ResourceName,
		ResourcePatternType: f.ResourcePatternType,
		Principal:           f.Principal,
		Host:                f.Host,
		Operation:           f.Operation,
		PermissionType:      f.PermissionType,
	})

	harness.Must(r.t, kerr.ErrorForCode(resp.ErrorCode))
	for _, res := range resp.Resources {
		for _, acl := range res.ACLs {
			list = append(list, fmt.Sprintln(acl.Principal, acl.Host, acl.PermissionType,
				acl.Operation, res.ResourceType, res.ResourcePatternType, res.ResourceName))
		}
	}

	for i := range list {
		list[i] = strings.TrimSpace(list[i])
	}
	slices.Sort(list)
	return list
}

func (r *aclRun) randomFilter() kmsg.DeleteACLsRequestFilter {
	acl := r.randomACL(r.rarely())
	return kmsg.DeleteACLsRequestFilter{
		ResourceType: oneOf(r.kafkaRun, kmsg.ACLResourceTypeAny, acl.ResourceType),
		ResourceName: oneOf(r.kafkaRun, nil, &acl.ResourceName, &acl.ResourceName),
		ResourcePatternType: oneOf(r.kafkaRun, kmsg.ACLResourcePatternTypeAny,
			kmsg.ACLResourcePatternTypeMatch, acl.ResourcePatternType),
		Principal:      oneOf(r.kafkaRun, nil, nil, &acl.Principal),
		Host:           oneOf(r.kafkaRun, nil, nil, nil, &acl.Host, new("10.0.0.1")),
		Operation:      oneOf(r.kafkaRun, kmsg.ACLOperationAny, kmsg.ACLOperationAny, acl.Operation),
		PermissionType: oneOf(r.kafkaRun, kmsg.ACLPermissionTypeAny, acl.PermissionType),
	}
}

// filterACLs lists and deletes ACLs by random filters.
func (r *aclRun) filterACLs() {
	for range 10 {
		r.note("describe -> %q", r.describeACLs(r.randomFilter()))
	}

	filter := r.randomFilter()
	left := len(r.describeACLs(anyACL))
	result := call[*kmsg.DeleteACLsResponse](r.kafkaConn, &kmsg.DeleteACLsRequest{
		Version: 2,
		Filters: []kmsg.DeleteACLsRequestFilter{filter},
	}).Results[0]
	r.await("the ACLs are deleted", func() bool { return len(r.describeACLs(anyACL)) == left-len(result.MatchingACLs) })
	r.note("delete -> %s, leaves %q", codeName(result.ErrorCode), r.describeACLs(anyACL))
}

// verdict notes which authorization failed, if one of the codes says so. The first such code counts.
func (r *aclRun) verdict(what string, codes ...int16) {
	result := "allowed"
	if i := slices.IndexFunc(codes, func(code int16) bool {
		return strings.HasSuffix(codeName(code), "AUTHORIZATION_FAILED")
	}); i >= 0 {
		result = codeName(codes[i])
	}
	r.allowed[what] = result == "allowed"
	r.note("%s -> %s", what, result)
}

// probe makes each kind of request as a user. The topics in resourceNames keep their settings and records.
func (r *aclRun) probe(user string) {
	c := dialKafka(r.t, r.address).login(user)
	var listed []string
	for _, topic := range call[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 9}).Topics {
		listed = append(listed, "topic "+*topic.Topic)
	}
	for _, group := range call[*kmsg.ListGroupsResponse](c, &kmsg.ListGroupsRequest{Version: 4}).Groups {
		listed = append(listed, "group "+group.Group)
	}
	listed = slices.DeleteFunc(listed, func(name string) bool { return strings.Contains(name, " __") })
	r.note("%s lists %q", user, slices.Sorted(slices.Values(listed)))

	acls := &kmsg.DescribeACLsRequest{
		Version:             2,
		ResourceType:        anyACL.ResourceType,
		ResourcePatternType: anyACL.ResourcePatternType,
		Operation:           anyACL.Operation,
		PermissionType:      anyACL.PermissionType,
	}

	r.verdict(user+" DescribeAcls", call[*kmsg.DescribeACLsResponse](c, acls).ErrorCode)
	for _, topic := range []string{missingTopic, doomedTopic} {
		deletion := &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{topic}, TimeoutMillis: 30_000}
		r.verdict(user+" DeleteTopics "+topic, call[*kmsg.DeleteTopicsResponse](c, deletion).Topics[0].ErrorCode)
	}

	r.probeTopic(c, user, missingTopic)
	for _, name := range resourceNames {
		r.probeTopic(c, user, name)
		r.probeGroup(c, user, name, oneOf(r.kafkaRun, resourceNames...))
		r.probeTransactionalID(c, user, name, oneOf(r.kafkaRun, resourceNames...))
	}
}

func (r *aclRun) probeTopic(c *kafkaConn, user, topic string) {
	verdict := func(request string, codes ...int16) { r.verdict(user+" "+request+" "+topic, codes...) }
	metadata := call[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{
		Version:                          9,
		IncludeTopicAuthorizedOperations: true,
		Topics:                           []kmsg.MetadataRequestTopic{{Topic: &topic}},
	}).Topics[0]

	verdict("Metadata", metadata.ErrorCode)
	if metadata.ErrorCode == 0 {
		r.note("operations %b", metadata.AuthorizedOperations)
	}

	batch := r.encodeBatch(plainProducer(), -1, []kmsg.Record{{Value: []byte("v")}})
	verdict("Produce", call[*kmsg.ProduceResponse](c, &kmsg.ProduceRequest{
		Version:       9,
		Acks:          1,
		TimeoutMillis: 30_000,
		Topics: []kmsg.ProduceRequestTopic{
			{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
		},
	}).Topics[0].Partitions[0].ErrorCode)

	verdict("Fetch", call[*kmsg.FetchResponse](c, &kmsg.FetchRequest{
		Version:      11,
		ReplicaID:    -1,
		SessionEpoch: -1,
		MaxBytes:     1,
		Topics: []kmsg.FetchRequestTopic{
			{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: -1, PartitionMaxBytes: 1}}},
		},
	}).Topics[0].Partitions[0].ErrorCode)

	verdict("ListOffsets", call[*kmsg.ListOffsetsResponse](c, &kmsg.ListOffsetsRequest{
		Version:   6,
		ReplicaID: -1,
		Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: -1}}},
		},
	}).Topics[0].Partitions[0].ErrorCode)

	verdict("OffsetForLeaderEpoch",
		call[*kmsg.OffsetForLeaderEpochResponse](c, &kmsg.OffsetForLeaderEpochRequest{
			Version:   4,
			ReplicaID: -1,
			Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
				Topic:      topic,
				Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}},
			}},
		}).Topics[0].Partitions[0].ErrorCode)

	verdict("DescribeProducers", call[*kmsg.DescribeProducersResponse](c, &kmsg.DescribeProducersRequest{
		Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	}).Topics[0].Partitions[0].ErrorCode)
	verdict("DeleteRecords", call[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{
		Version:       2,
		TimeoutMillis: 30_000,
		Topics: []kmsg.DeleteRecordsRequestTopic{{
			Topic:      topic,
			Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{}},
		}},
	}).Topics[0].Partitions[0].ErrorCode)

	verdict("CreateTopics", call[*kmsg.CreateTopicsResponse](c, &kmsg.CreateTopicsRequest{
		Version:       5,
		ValidateOnly:  true,
		TimeoutMillis: 30_000,
		Topics:        []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 1}},
	}).Topics[0].ErrorCode)

	verdict("CreatePartitions", call[*kmsg.CreatePartitionsResponse](c, &kmsg.CreatePartitionsRequest{
		Version:       3,
		ValidateOnly:  true,
		TimeoutMillis: 30_000,
		Topics:        []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 2}},
	}).Topics[0].ErrorCode)
	r.probeConfigs(c, user, kmsg.ConfigResourceTypeTopic, topic, "retention.ms")
}

func (r *aclRun) probeConfigs(c *kafkaConn, user string, kind kmsg.ConfigResourceType, name, config string) {
	r.verdict(fmt.Sprint(user, " DescribeConfigs ", kind, " ", name),
		call[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{
			Version: 4,
			Resources: []kmsg.DescribeConfigsRequestResource{{
				ResourceType: kind,
				ResourceName: name,
				ConfigNames:  []string{config},
			}},
		}).Resources[0].ErrorCode)
	r.verdict(fmt.Sprint(user, " AlterConfigs ", kind, " ", name),
		call[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{
			Version:      1,
			ValidateOnly: true,
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{
				{
					ResourceType: kind,
					ResourceName: name,
					Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: config, Value: new("50000")}},
				},
			},
		}).Resources[0].ErrorCode)
}

func commitOffset(c *kafkaConn, group, topic string) int16 {
	return call[*kmsg.OffsetCommitResponse](c, &kmsg.OffsetCommitRequest{
		Version:    8,
		Group:      group,
		Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{
			Topic:      topic,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}},
		}},
	}).Topics[0].Partitions[0].ErrorCode
}

func (r *aclRun) probeGroup(c *kafkaConn, user, group, topic string) {
	verdict := func(request string, codes ...int16) { r.verdict(user+" "+request+" "+group+" on "+topic, codes...) }
	verdict("FindCoordinator", findCoordinator(c, 0, group))
	verdict("Heartbeat", call[*kmsg.HeartbeatResponse](c,
		&kmsg.HeartbeatRequest{Version: 4, Group: group, MemberID: "m"}).ErrorCode)
	verdict("OffsetCommit", commitOffset(c, group, topic))

	described := call[*kmsg.DescribeGroupsResponse](c, &kmsg.DescribeGroupsRequest{
		Version:                     5,
		Groups:                      []string{group},
		IncludeAuthorizedOperations: true,
	}).Groups[0]

	verdict("DescribeGroups", described.ErrorCode)
	if described.ErrorCode == 0 {
		r.note("operations %b", described.AuthorizedOperations)
	}
	verdict("ConsumerGroupDescribe",
		call[*kmsg.ConsumerGroupDescribeResponse](c,
			&kmsg.ConsumerGroupDescribeRequest{Groups: []string{group}}).Groups[0].ErrorCode)

	fetched := call[*kmsg.OffsetFetchResponse](c, &kmsg.OffsetFetchRequest{
		Version:       7,
		Group:         group,
		RequireStable: r.rarely(),
		Topics:        []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	})

	if fetched.ErrorCode == 0 {
		fetched.ErrorCode = fetched.Topics[0].Partitions[0].ErrorCode
	}
	verdict("OffsetFetch", fetched.ErrorCode)

	deleted := call[*kmsg.OffsetDeleteResponse](c, &kmsg.OffsetDeleteRequest{
		Group:  group,
		Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}},
	})

	if deleted.ErrorCode == 0 {
		deleted.ErrorCode = deleted.Topics[0].Partitions[0].ErrorCode
	}
	verdict("OffsetDelete", deleted.ErrorCode)
	verdict("DeleteGroups", call[*kmsg.DeleteGroupsResponse](c,
		&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{group}}).Groups[0].ErrorCode)
	r.probeConfigs(c, user, kmsg.ConfigResourceTypeGroupConfig, group, "share.record.lock.duration.ms")

	// Kafka has one name space for all groups, so these get other names.
	r.probeShareGroup(c, user, group+"x", topic)
}

func (r *aclRun) probeShareGroup(c *kafkaConn, user, group, topic string) {
	verdict := func(request string, codes ...int16) { r.verdict(user+" "+request+" "+group+" on "+topic, codes...) }
	verdict("ShareGroupDescribe",
		call[*kmsg.ShareGroupDescribeResponse](c,
			&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{group}}).Groups[0].ErrorCode)
	offsets := call[*kmsg.DescribeShareGroupOffsetsResponse](c, &kmsg.DescribeShareGroupOffsetsRequest{
		Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
			{GroupID: group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}},
		},
	}).Groups[0]

	if offsets.ErrorCode == 0 {
		offsets.ErrorCode = offsets.Topics[0].Partitions[0].ErrorCode
	}
	verdict("DescribeShareGroupOffsets", offsets.ErrorCode)

	// A failed heartbeat of an unknown member leaves no group behind.
	heartbeat := &kmsg.ShareGroupHeartbeatRequest{
		Version:     1,
		GroupID:     group,
		MemberID:    fmt.Sprintf("m%d", rand.Uint64()),
		MemberEpoch: -1,
	}
	verdict("ShareGroupHeartbeat", call[*kmsg.ShareGroupHeartbeatResponse](c, heartbeat).ErrorCode)
}

func (r *aclRun) probeTransactionalID(c *kafkaConn, user, id, group string) {
	verdict := func(request string, codes ...int16) { r.verdict(user+" "+request+" of "+id, codes...) }
	verdict("FindCoordinator", findCoordinator(c, 1, id))
	verdict("InitProducerId", call[*kmsg.InitProducerIDResponse](c, &kmsg.InitProducerIDRequest{
		Version:                  4,
		TransactionalID:          &id,
		TransactionTimeoutMillis: 10_000,
		ProducerID:               -1,
		ProducerEpoch:            -1,
	}).ErrorCode)

	verdict("AddOffsetsToTxn "+group, call[*kmsg.AddOffsetsToTxnResponse](c, &kmsg.AddOffsetsToTxnRequest{
		Version:         3,
		TransactionalID: id,
		ProducerID:      1 << 40,
		Group:           group,
	}).ErrorCode)

	verdict("EndTxn", call[*kmsg.EndTxnResponse](c, &kmsg.EndTxnRequest{
		Version:         3,
		TransactionalID: id,
		ProducerID:      1 << 40,
	}).ErrorCode)

	verdict("DescribeTransactions",
		call[*kmsg.DescribeTransactionsResponse](c,
			&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{id}}).TransactionStates[0].ErrorCode)
}

// checkOtherProtocols checks that the users reach nothing over AMQP, MQTT or HTTP that Kafka has refused
// them, and that aclUser reaches no queue at all.
func checkOtherProtocols(t *testing.T, at harness.Addresses, kafka *aclRun) {
	for _, user := range []string{aclUser, patternUser} {
		conn, err := amqp.Dial("amqp://" + user + ":guest@" + at.AMQP)
		harness.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })

		overAMQP := func(fn func(*amqp.Channel) error) bool {
			ch, err := conn.Channel()
			harness.Must(t, err)
			defer func() { _ = ch.Close() }()
			return fn(ch) == nil && ch.Qos(1, 0, false) == nil
		}
		device := at.DialMQTT(t, harness.Name(user), func(o *mqtt.ClientOptions) { o.SetUsername(user).SetPassword("guest") })

		for _, name := range resourceNames {
			check := func(what string, got, want bool) {
				if got != want {
					t.Errorf("%s by %s on %s: got allowed=%t, want %t; %s", what, user, name, got, want, kafka.trace[0])
				}
			}
			reads, writes := kafka.allowed[user+" Fetch "+name], kafka.allowed[user+" Produce "+name]
			deletes, hasPatterns := kafka.allowed[user+" DeleteRecords "+name], user == patternUser

			check("browsing over HTTP",
				at.API().As(user, "guest").Status(t, http.MethodGet, "logs/%2F/"+name+"/messages") == http.StatusOK, reads)
			check("basic.get", overAMQP(func(ch *amqp.Channel) error {
				_, _, err := ch.Get(name, true)
				return err
			}), hasPatterns && reads)
			check("queue.purge", overAMQP(func(ch *amqp.Channel) error {
				_, err := ch.QueuePurge(name, false)
				return err
			}), hasPatterns && reads && deletes)
			check("basic.publish", overAMQP(func(ch *amqp.Channel) error {
				return ch.PublishWithContext(t.Context(), "", name, false, false, amqp.Publishing{})
			}), hasPatterns && writes)

			subscription := device.Subscribe("$queue/"+name, 1, nil)
			harness.WaitToken(t, subscription)
			check("$queue", !slices.Contains(slices.Collect(maps.Values(subscription.(*mqtt.SubscribeToken).Result())), 0x80),
				hasPatterns && reads)
		}
	}
}
