package kafka

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// ShareGroupHeartbeat, version 1 (KIP-932). Version 0 was an early access version that
// Kafka has removed.
//
// Epoch 0 joins and epoch -1 leaves. The group is created on a topic, at the position of
// share.auto.offset.reset, before the topic is first assigned.

// Limits of a share group member.
const (
	maxShareMemberID = 255
	maxShareTopics   = 1000
)

func (c *conn) handleShareGroupHeartbeat(req *kmsg.ShareGroupHeartbeatRequest, resp *kmsg.ShareGroupHeartbeatResponse) {
	if problem := checkShareHeartbeat(req); problem != "" {
		resp.ErrorCode, resp.ErrorMessage = kerr.InvalidRequest.Code, &problem
		return
	}

	resp.ErrorCode = c.checkShareCoordinator(kernel.OpRead, req.GroupID)
	if resp.ErrorCode != 0 {
		return
	}

	key, now := c.groupKey(req.GroupID), time.Now()
	if req.MemberEpoch == -1 {
		if !c.srv.shareMembers.leave(key, req.MemberID) {
			resp.ErrorCode = kerr.UnknownMemberID.Code
			return
		}
		resp.MemberID, resp.MemberEpoch = &req.MemberID, -1
		return
	}

	var old shareMember
	if req.MemberEpoch > 0 {
		var refused *kerr.Error
		old, refused = c.srv.shareMembers.member(key, req.MemberID, req.MemberEpoch, now)
		if refused != nil {
			resp.ErrorCode = refused.Code
			return
		}
	}

	stored, err := c.client.configs.GroupConfig(req.GroupID)
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = groupCode(err), message(err)
		return
	}

	config, m := groupConfig(stored), old
	m.id = req.MemberID
	m.clientID = c.clientID
	m.expires = now.Add(config.duration(configSessionTimeout))
	m.host = c.host
	if req.RackID != nil {
		m.rack = req.RackID
	}
	if req.SubscribedTopicNames != nil {
		m.topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}

	if m.assignment, err = c.assignShareTopics(req.GroupID, config, m.topics); err != nil {
		resp.ErrorCode, resp.ErrorMessage = shareAdminCode(err), message(err)
		if kernel.CodeOf(err) == kernel.CodePrecondition { // the group's config does not suit one of the topics
			resp.ErrorCode = kerr.InvalidRequest.Code
		}
		return
	}

	changed := !slices.Equal(m.topics, old.topics) || !slices.Equal(m.assignment, old.assignment)
	epoch, err := c.srv.shareMembers.put(key, m, changed, now)
	if err != nil {
		resp.ErrorCode = kerr.GroupMaxSizeReached.Code
		resp.ErrorMessage = message(err)
		return
	}

	resp.MemberID, resp.MemberEpoch = &req.MemberID, epoch
	resp.HeartbeatIntervalMillis = int32(min(config.number(configHeartbeat), config.number(configSessionTimeout)/2))
	if epoch != req.MemberEpoch || req.SubscribedTopicNames != nil {
		resp.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
		for _, a := range m.assignment {
			resp.Assignment.TopicPartitions = append(resp.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: a.id, Partitions: a.indexes()})
		}
	}
}

// checkShareHeartbeat returns why a request is invalid, or "".
func checkShareHeartbeat(req *kmsg.ShareGroupHeartbeatRequest) string {
	switch {
	case req.GroupID == "":
		return "the group ID is empty"
	case req.MemberID == "" || len(req.MemberID) > maxShareMemberID:
		return fmt.Sprintf("the member ID must have 1 to %d bytes", maxShareMemberID)
	case req.MemberEpoch < -1:
		return "the member epoch is invalid"
	case req.MemberEpoch == 0 && len(req.SubscribedTopicNames) == 0:
		return "the first heartbeat must subscribe to a topic"
	case len(req.SubscribedTopicNames) > maxShareTopics:
		return fmt.Sprintf("too many subscribed topics (limit %d)", maxShareTopics)
	}
	return ""
}

// assignShareTopics opens the share group on each of the topics that exists, and returns an assignment for each of
// them.
func (c *conn) assignShareTopics(group string, config groupConfig, topics []string) (list []shareAssignment, _ error) {
	for _, k := range topics {
		t, err := c.shareTopic(kernel.OpRead, k)
		if err == nil {
			err = c.client.shares.OpenShareGroup(config.spec(group, t.ID))
		}
		switch {
		case err == nil:
			list = append(list, shareAssignment{t.ID, k, t.Partitions})
		case kernel.CodeOf(err) != kernel.CodeNotFound:
			return nil, err
		}
	}
	return list, nil
}

// shareTopic looks up a visible topic by its Kafka name and checks the permission for an
// operation. Errors: CodeAccessRefused, CodeNotFound.
func (c *conn) shareTopic(op kernel.Operation, k string) (*kernel.Topic, error) {
	if name, ok := kafkaname.ToTopic(k); ok {
		if err := c.client.access.AllowOperation(op, topology.KindTopic, name); err != nil {
			return nil, err
		}
		if t, ok := c.client.topics.Topic(name); ok {
			if _, ok := visible(t); ok {
				return t, nil
			}
		}
	}
	return nil, kernel.Errorf(kernel.CodeNotFound, topology.KindTopic, k, "the topic does not exist")
}
