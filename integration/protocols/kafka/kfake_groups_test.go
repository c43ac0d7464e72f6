package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// consumerGroups compares the consumer protocol (KIP-848).
func (c *comparison) consumerGroups() {
	t, g := c.prefix+"t", c.prefix+"kip848"
	epochs := map[*side]map[string]int32{c.sides[0]: {}, c.sides[1]: {}}
	type request = kmsg.ConsumerGroupHeartbeatRequest

	// A nil owned omits the partitions.
	heartbeat := func(step, member string, owned []int32, change func(*request)) {
		c.t.Helper()
		responses := c.exchange(func(s *side) kmsg.Request {
			s.members[member] = member
			req := &request{Group: g, MemberID: member, MemberEpoch: epochs[s][member], RebalanceTimeoutMillis: -1}
			if req.MemberEpoch == 0 {
				req.RebalanceTimeoutMillis = 60_000
				req.SubscribedTopicNames = []string{t}
				req.ServerAssignor = new("range")
				req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			}

			if owned != nil {
				req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: s.id(t), Partitions: owned}}
			}
			if change != nil {
				change(req)
			}
			return req
		})

		for i, s := range c.sides {
			if resp := responses[i].(*kmsg.ConsumerGroupHeartbeatResponse); resp.ErrorCode == 0 {
				epochs[s][member] = resp.MemberEpoch
			}
		}
		c.compare(step, responses)
	}

	describe := func(step string) {
		c.t.Helper()
		c.check(step, constant(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{g}, IncludeAuthorizedOperations: true}))
		if c.version(kmsg.ListGroups) >= 5 {
			c.check("consumers "+step, constant(&kmsg.ListGroupsRequest{TypesFilter: []string{"consumer"}}))
		}
	}

	describe("missing")
	heartbeat("first", "a", nil, nil)
	all := c.sides[0].request(&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &t}}})
	var indexes []int32
	for _, p := range all.(*kmsg.MetadataResponse).Topics[0].Partitions {
		indexes = append(indexes, p.Partition)
	}
	heartbeat("acknowledge", "a", indexes, nil)
	heartbeat("idle", "a", nil, nil)
	describe("stable")
	heartbeat("second", "b", nil, nil)
	heartbeat("revoke", "a", nil, nil)
	describe("reconciling")
	heartbeat("revoked", "a", indexes[:(len(indexes)+1)/2], nil)
	heartbeat("assign", "b", nil, nil)
	describe("two members")
	heartbeat("future epoch", "a", nil, func(req *request) { req.MemberEpoch = 99 })
	heartbeat("unknown member", "c", nil, func(req *request) { req.MemberEpoch = 1 })
	if c.version(kmsg.OffsetCommit) >= 9 {
		c.commit("future member epoch", g, "a", 99, t, 0)
		c.commit("unknown consumer", g, "c", 1, t, 0)
	}

	c.check("with consumers", constant(&kmsg.DeleteGroupsRequest{Groups: []string{g}}))
	for _, member := range []string{"a", "b"} {
		heartbeat("leave", member, nil, func(req *request) { req.MemberEpoch = -1 })
	}
	describe("empty")
	c.check("without consumers", constant(&kmsg.DeleteGroupsRequest{Groups: []string{g}}))

	heartbeat("unknown assignor", "d", nil, func(req *request) { req.ServerAssignor = new("other") })
	if c.version(kmsg.ConsumerGroupHeartbeat) >= 1 {
		heartbeat("invalid regex", "e", nil, func(req *request) { req.SubscribedTopicRegex = new("(") })
	}
}

// fetchSessions compares incremental fetches (KIP-227).
func (c *comparison) fetchSessions() {
	if c.version(kmsg.Fetch) < 7 {
		return
	}
	t := c.prefix + "t"
	sessions := map[*side]int32{}
	fetch := func(step string, epoch int32, offsets map[int32]int64, forget ...int32) {
		c.t.Helper()
		responses := c.exchange(func(s *side) kmsg.Request {
			req := kmsg.NewPtrFetchRequest()
			req.SessionID, req.SessionEpoch = sessions[s], epoch
			req.MaxWaitMillis = 1
			for index, offset := range offsets {
				p := kmsg.NewFetchRequestTopicPartition()
				p.Partition, p.FetchOffset = index, offset
				p.PartitionMaxBytes = 1 << 20
				req.Topics = append(req.Topics, kmsg.FetchRequestTopic{
					Topic:      t,
					TopicID:    s.id(t),
					Partitions: []kmsg.FetchRequestTopicPartition{p},
				})
			}

			if forget != nil {
				req.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: t, TopicID: s.id(t), Partitions: forget}}
			}
			return req
		})

		for i, s := range c.sides {
			if epoch == 0 {
				sessions[s] = responses[i].(*kmsg.FetchResponse).SessionID
			}
		}
		c.compare(step, responses)
	}

	fetch("new session", 0, map[int32]int64{0: 0})
	fetch("session repeats", 1, nil)
	fetch("session at the end", 2, map[int32]int64{0: 6})
	fetch("session grows", 3, map[int32]int64{1: 0})
	fetch("session shrinks", 4, nil, 1)
	fetch("wrong session epoch", 9, nil)
	fetch("close session", -1, nil)
	fetch("closed session", 5, nil)
}

// scramCredentials sets, describes and deletes the credential of a new user.
func (c *comparison) scramCredentials() {
	user := c.prefix + "user"
	describe := constant(&kmsg.DescribeUserSCRAMCredentialsRequest{
		Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: user}},
	})
	c.check("set", constant(&kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		{Name: user, Mechanism: 1, Iterations: 8192, Salt: []byte("salt"), SaltedPassword: make([]byte, 32)},
	}}))
	c.check("set", describe)

	for _, step := range []string{"delete", "delete again"} {
		c.check(step, constant(&kmsg.AlterUserSCRAMCredentialsRequest{
			Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: user, Mechanism: 1}},
		}))
	}
	c.check("deleted", describe)
}

// tools compares the APIs that only admin tools use.
func (c *comparison) tools() {
	t, missing := c.prefix+"t", c.prefix+"missing"
	c.check("one", constant(&kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{
		ResourceType:        kmsg.ACLResourceTypeTopic,
		ResourceName:        t,
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal:           "User:a",
		Host:                "*",
		Operation:           kmsg.ACLOperationRead,
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}}}))

	for step, topic := range map[string]string{"one": t, "none": missing} {
		c.check(step, constant(&kmsg.DescribeACLsRequest{
			ResourceType:        kmsg.ACLResourceTypeAny,
			ResourceName:        &topic,
			ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
			Operation:           kmsg.ACLOperationAny,
			PermissionType:      kmsg.ACLPermissionTypeAny,
		}))
		c.check(step, constant(&kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{{
			ResourceType:        kmsg.ACLResourceTypeTopic,
			ResourceName:        &topic,
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Operation:           kmsg.ACLOperationAny,
			PermissionType:      kmsg.ACLPermissionTypeAny,
		}}}))
	}

	c.scramCredentials()
	for step, topic := range map[string]string{"existing": t, "missing topic": missing} {
		c.check(step, constant(&kmsg.ElectLeadersRequest{
			Topics: []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{0, 99}}},
		}))
		c.check(step, func(s *side) kmsg.Request {
			return &kmsg.AlterPartitionAssignmentsRequest{
				AllowReplicationFactorChange: true,
				Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
					Topic: topic,
					Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{
						{Partition: 0, Replicas: []int32{s.node}}, {Partition: 1}, {Partition: 99, Replicas: []int32{s.node}},
					},
				}},
			}
		})
	}

	c.check("all", constant(&kmsg.ListPartitionReassignmentsRequest{}))
	c.check("client metrics",
		constant(&kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{int8(kmsg.ConfigResourceTypeClientMetrics)}}))
	c.check("unknown type", constant(&kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{3}}))
}

// quotas compares the quota APIs for an external identity, which needs no user.
func (c *comparison) quotas() {
	user := "ext:test:" + c.prefix
	describe := func(*side) kmsg.Request {
		return &kmsg.DescribeClientQuotasRequest{
			Components: []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", Match: &user}},
		}
	}
	for _, step := range []string{"validate", "set", "remove"} {
		c.check(step, constant(&kmsg.AlterClientQuotasRequest{
			ValidateOnly: step == "validate",
			Entries: []kmsg.AlterClientQuotasRequestEntry{{
				Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: &user}},
				Ops: []kmsg.AlterClientQuotasRequestEntryOp{{
					Key:    "producer_byte_rate",
					Value:  1 << 20,
					Remove: step == "remove",
				}},
			}},
		}))
		c.check(step, describe)
	}
}
