package differential

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// generationField matches the generation in a step of commit.
var generationField = regexp.MustCompile(` generation=\d+`)

func (r *kafkaRun) commit(member string, generation, partition int32, offset int64) {
	code := r.retry(func() int16 {
		return r.request(&kmsg.OffsetCommitRequest{
			Version:    9,
			Group:      r.group,
			MemberID:   member,
			Generation: generation,
			Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic: r.name,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{
					Partition:   partition,
					Offset:      offset,
					LeaderEpoch: -1,
					Metadata:    new(fmt.Sprint("m", offset)),
				}},
			}},
		}).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
	r.note("commit member=%t generation=%d partition=%d offset=%d -> %s", member != "", generation, partition, offset, code)
}

// fetchOffsets notes the group's offsets, and reports whether it has none.
func (r *kafkaRun) fetchOffsets(stable bool) (none bool) {
	none = true
	var got kmsg.OffsetFetchResponseGroup
	result := r.retry(func() int16 {
		got = r.request(&kmsg.OffsetFetchRequest{
			Version:       9,
			RequireStable: stable,
			Groups: []kmsg.OffsetFetchRequestGroup{{
				Group:       r.group,
				MemberEpoch: -1,
				Topics:      []kmsg.OffsetFetchRequestGroupTopic{{Topic: r.name, Partitions: []int32{0, 1}}},
			}},
		}).(*kmsg.OffsetFetchResponse).Groups[0]
		return got.ErrorCode
	})
	for _, t := range got.Topics {
		for _, p := range t.Partitions {
			none = none && p.Offset < 0 && p.ErrorCode == 0
			result += fmt.Sprintf(" %d:%s/%d/%s", p.Partition, codeName(p.ErrorCode), p.Offset, text(p.Metadata))
		}
	}
	r.note("fetch offsets stable=%t -> %s", stable, result)
	return none
}

func text(s *string) string {
	if s == nil {
		return "null"
	}
	return *s
}

func (r *kafkaRun) deleteGroup() {
	r.note("delete group -> %s", r.retry(func() int16 {
		return r.request(&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{r.group}}).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
	}))
}

func (r *kafkaRun) deleteOffset() {
	partition := r.anyPartition()
	r.note("delete offset partition=%d -> %s", partition, r.retry(func() int16 {
		got := r.request(&kmsg.OffsetDeleteRequest{
			Group: r.group,
			Topics: []kmsg.OffsetDeleteRequestTopic{{
				Topic:      r.name,
				Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: partition}},
			}},
		}).(*kmsg.OffsetDeleteResponse)
		if got.ErrorCode != 0 {
			return got.ErrorCode
		}
		return got.Topics[0].Partitions[0].ErrorCode
	}))
	r.dropUnusedGroup()
}

// dropUnusedGroup deletes the group if it has no members or offsets. Only Kafka would keep it.
func (r *kafkaRun) dropUnusedGroup() {
	steps := len(r.trace)
	if r.fetchOffsets(true) {
		r.deleteGroup()
	}
	r.trace = r.trace[:steps]
}

func (r *kafkaRun) listGroup() {
	result := "absent"
	for _, g := range r.request(&kmsg.ListGroupsRequest{Version: 5}).(*kmsg.ListGroupsResponse).Groups {
		if g.Group == r.group {
			result = fmt.Sprintf("type=%s protocol=%s state=%s", g.GroupType, g.ProtocolType, g.GroupState)
		}
	}
	r.note("list groups -> %s", result)
}

func (r *kafkaRun) describeClassic() kmsg.DescribeGroupsResponseGroup {
	return r.request(&kmsg.DescribeGroupsRequest{Version: 6, Groups: []string{r.group}}).(*kmsg.DescribeGroupsResponse).Groups[0]
}

// groupSteps returns the steps that need no membership.
func (r *kafkaRun) groupSteps() []func() {
	return []func(){
		r.listGroup,
		func() { oneOf(r, r.deleteGroup, r.deleteOffset)() },
		func() { r.fetchOffsets(false) },
		func() { r.commit("", -1, r.anyPartition(), r.rand.Int64N(100)) },
	}
}

// classicGroup is the state of the members of a classic group.
type classicGroup struct {
	*kafkaRun
	members    []classicMember
	generation int32
}

type classicMember struct {
	*kafkaConn
	id string
}

func (g *classicGroup) joinRequest(member, protocol string) *kmsg.JoinGroupRequest {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{g.name}}
	return &kmsg.JoinGroupRequest{
		Version:                9,
		Group:                  g.group,
		SessionTimeoutMillis:   300_000,
		RebalanceTimeoutMillis: 60_000,
		MemberID:               member,
		ProtocolType:           "consumer",
		Protocols:              []kmsg.JoinGroupRequestProtocol{{Name: protocol, Metadata: subscription.AppendTo(nil)}},
	}
}

func (g *classicGroup) join() {
	if len(g.members) == 3 {
		return
	}
	m := classicMember{kafkaConn: dialKafka(g.t, g.address)}
	g.note("join without an ID -> %s", g.retry(func() int16 {
		got := m.request(g.joinRequest("", "range")).(*kmsg.JoinGroupResponse)
		m.id = got.MemberID
		return got.ErrorCode
	}))
	m.send(g.joinRequest(m.id, "range"))
	g.await("the member is in the group", func() bool { return len(g.describeClassic().Members) > len(g.members) })
	waiting := g.members
	g.members = append(g.members, m)
	g.rebalance(waiting)
}

// rebalance makes the given members join again, and completes the rebalance for all.
func (g *classicGroup) rebalance(waiting []classicMember) {
	for _, m := range waiting {
		g.heartbeat(m.id, g.generation)
	}
	for _, m := range waiting {
		m.send(g.joinRequest(m.id, "range"))
	}
	var leader string
	var assignments []kmsg.SyncGroupRequestGroupAssignment
	listed := 0
	for i, m := range g.members {
		got := m.receive(g.joinRequest(m.id, "range")).(*kmsg.JoinGroupResponse)
		g.note("join %d -> %s generation=%d protocol=%s", i, codeName(got.ErrorCode), got.Generation, text(got.Protocol))
		g.generation = got.Generation
		leader = got.LeaderID
		listed += len(got.Members)
		assignments = append(assignments, kmsg.SyncGroupRequestGroupAssignment{MemberID: m.id, MemberAssignment: []byte{byte(i)}})
	}
	g.note("the leader got %d members; state %s", listed, g.describeClassic().State)
	if len(g.members) > 0 && g.rand.IntN(3) == 0 {
		g.heartbeat(leader, g.generation)
		g.commit(leader, g.generation, 0, 1)
	}
	for _, m := range g.members {
		req := &kmsg.SyncGroupRequest{
			Version:      5,
			Group:        g.group,
			Generation:   g.generation,
			MemberID:     m.id,
			ProtocolType: new("consumer"),
			Protocol:     new("range"),
		}
		if m.id == leader {
			req.GroupAssignment = assignments
		}
		m.send(req)
	}
	for i, m := range g.members {
		got := m.receive(&kmsg.SyncGroupRequest{Version: 5}).(*kmsg.SyncGroupResponse)
		g.note("sync %d -> %s %v", i, codeName(got.ErrorCode), got.MemberAssignment)
	}
}

func (g *classicGroup) heartbeat(member string, generation int32) {
	got := g.request(&kmsg.HeartbeatRequest{
		Version:    4,
		Group:      g.group,
		Generation: generation,
		MemberID:   member,
	}).(*kmsg.HeartbeatResponse)
	g.note("heartbeat known=%t generation=%d -> %s", member != "unknown", generation, codeName(got.ErrorCode))
}

func (g *classicGroup) someMember() string {
	if len(g.members) == 0 || g.rarely() {
		return "unknown"
	}
	return oneOf(g.kafkaRun, g.members...).id
}

func (g *classicGroup) someGeneration() int32 {
	return g.generation + oneOf[int32](g.kafkaRun, 0, 0, 0, 1)
}

func (g *classicGroup) leave() {
	id := g.someMember()
	got := g.request(&kmsg.LeaveGroupRequest{
		Version: 5,
		Group:   g.group,
		Members: []kmsg.LeaveGroupRequestMember{{MemberID: id}},
	}).(*kmsg.LeaveGroupResponse)
	result := codeName(got.ErrorCode)
	for _, m := range got.Members {
		result += " " + codeName(m.ErrorCode)
	}
	g.note("leave known=%t -> %s", id != "unknown", result)
	if id != "unknown" {
		g.members = slices.DeleteFunc(g.members, func(m classicMember) bool { return m.id == id })
		g.rebalance(g.members)
	}
}

// classicSequence changes the members of a classic group.
func (r *kafkaRun) classicSequence() {
	r.createOwnTopic()
	r.findCoordinator(0, r.group)
	g := &classicGroup{kafkaRun: r}
	r.steps(append(r.groupSteps(),
		g.join, g.leave,
		func() { g.heartbeat(g.someMember(), g.someGeneration()) },
		func() { r.commit(g.someMember(), g.someGeneration(), r.anyPartition(), r.rand.Int64N(100)) },
		func() {
			got := g.describeClassic()
			r.note("describe -> %s %s type=%s protocol=%s members=%d",
				codeName(got.ErrorCode), got.State, got.ProtocolType, got.Protocol, len(got.Members))
		},
		func() {
			if len(g.members) == 0 {
				return
			}
			req := oneOf(r, g.joinRequest("", "other"), g.joinRequest("unknown", "range"), g.joinRequest("", "range"))
			if req.MemberID == "" && req.Protocols[0].Name == "range" {
				req.SessionTimeoutMillis = 1
			}
			got := r.request(req).(*kmsg.JoinGroupResponse)
			r.note("join member=%q protocol=%s timeout=%d -> %s",
				req.MemberID, req.Protocols[0].Name, req.SessionTimeoutMillis, codeName(got.ErrorCode))
		},
	)...)
}

// consumerMember is a member of a group with the consumer protocol (KIP-848).
type consumerMember struct {
	epoch int32
	owned []int32
}

// consumerHeartbeat reports the member's partitions, and takes its new ones.
func (r *kafkaRun) consumerHeartbeat(id string, m *consumerMember) string {
	req := &kmsg.ConsumerGroupHeartbeatRequest{
		Version:                1,
		Group:                  r.group,
		MemberID:               id,
		MemberEpoch:            m.epoch,
		RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames:   []string{r.name},
		ServerAssignor:         new("range"),
		Topics:                 []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	if len(m.owned) > 0 {
		req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: r.topicID, Partitions: m.owned})
	}
	return r.retry(func() int16 {
		got := r.request(req).(*kmsg.ConsumerGroupHeartbeatResponse)
		if got.ErrorCode == kerr.GroupIDNotFound.Code && m.epoch != 0 { // an intended difference
			return kerr.UnknownMemberID.Code
		}
		if got.ErrorCode == 0 {
			m.epoch = got.MemberEpoch
		}
		if got.Assignment != nil {
			m.owned = nil
			for _, t := range got.Assignment.Topics {
				m.owned = slices.Sorted(slices.Values(t.Partitions))
			}
		}
		return got.ErrorCode
	})
}

// describeConsumers returns the state of a consumer group, and how many partitions its members have.
func (r *kafkaRun) describeConsumers() (state, description string) {
	got := r.request(&kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{r.group}}).(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
	if got.ErrorCode == kerr.GroupIDNotFound.Code {
		return "", codeName(got.ErrorCode)
	}
	counts := make([]int, len(got.Members))
	for i, m := range got.Members {
		for _, t := range m.Assignment.TopicPartitions {
			counts[i] += len(t.Partitions)
		}
	}
	slices.Sort(counts)
	return got.State, fmt.Sprint(codeName(got.ErrorCode), " ", got.State, counts)
}

// consumerSequence changes the members of a consumer group. Epochs and the owners of partitions
// are the coordinator's choice, so it compares the groups once they are stable.
func (r *kafkaRun) consumerSequence() {
	r.createOwnTopic()
	r.findCoordinator(0, r.group)
	members := make(map[string]*consumerMember)
	someID := func() string { return oneOf(r, "a", "b", "c") }
	settle := func() {
		var state, description string
		r.await("the group is stable", func() bool {
			for _, id := range slices.Sorted(maps.Keys(members)) {
				r.consumerHeartbeat(id, members[id])
			}
			state, description = r.describeConsumers()
			return state != "Assigning" && state != "Reconciling"
		})
		r.note("describe -> %s", description)
	}
	join := func() {
		id := someID()
		members[id] = &consumerMember{}
		r.note("join %s -> %s", id, r.consumerHeartbeat(id, members[id]))
		settle()
	}
	r.steps(append(r.groupSteps(),
		join, settle,
		func() {
			id := someID()
			r.note("leave %s -> %s", id, r.consumerHeartbeat(id, &consumerMember{epoch: -1}))
			delete(members, id)
			settle()
		},
		func() {
			if id := someID(); members[id] == nil {
				r.note("heartbeat of absent %s -> %s", id, r.consumerHeartbeat(id, &consumerMember{epoch: 1}))
			}
		},
		func() {
			id := someID()
			ahead := oneOf[int32](r, 0, 0, 1)
			epoch := int32(1)
			if m := members[id]; m != nil {
				epoch = m.epoch
			}
			r.commit(id, epoch+ahead, r.anyPartition(), r.rand.Int64N(100))
			last := &r.trace[len(r.trace)-1]
			*last = fmt.Sprintf("%s ahead=%d %s", id, ahead, generationField.ReplaceAllString(*last, ""))
		},
	)...)
}
