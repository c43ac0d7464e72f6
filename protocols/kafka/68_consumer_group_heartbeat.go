package kafka

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// ConsumerGroupHeartbeat, versions 0-1 (KIP-848).
//
// v1: regular expressions; the client chooses its member ID (KIP-1082)
//
// Epoch 0 joins, -1 leaves, and -2 leaves for the restart of a static member. A null field is
// unchanged. Every heartbeat resolves the member's subscription with its own permissions, which
// is how a group learns of new topics and partitions. The response is sent after the member's
// state is persisted.
//
// Unlike Kafka, epoch -2 is accepted without the instance ID, which franz-go 1.22 omits.

func (c *conn) handleConsumerGroupHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest, r *reply) {
	resp := req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
	q, interval, code, text := c.consumerHeartbeat(req)
	if code != 0 {
		resp.ErrorCode, resp.ErrorMessage = code, optional(text)
		r.send(resp)
		return
	}

	if q.Epoch == 0 {
		c.recordJoin(req.Group, true)
	} else if q.Epoch > 0 && c.memberOf != req.Group {
		c.memberOf = strings.Clone(req.Group)
	}

	c.srv.groups.ConsumerHeartbeat(c.groupKey(req.Group), q, func(s coordinator.ConsumerState) {
		resp.ErrorCode, resp.ErrorMessage = int16(s.Err), optional(consumerErrorText[s.Err])
		if s.Err == coordinator.OK {
			resp.MemberID, resp.MemberEpoch = &q.Member, s.Epoch
			resp.HeartbeatIntervalMillis = int32(interval.Milliseconds())
		}

		if s.HasAssignment {
			resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
			for _, t := range coordinator.ByTopic(s.Assignment) {
				resp.Assignment.Topics = append(resp.Assignment.Topics,
					kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: t.ID, Partitions: t.Partitions})
			}
		}
		r.send(resp)
	})
}

// consumerErrorText explains the errors that clients report to their users.
var consumerErrorText = map[coordinator.Error]string{
	coordinator.NotFound:           "the group has classic members that are not consumers, or whose assignor sends user data",
	coordinator.Full:               "the group has too many members, topics or partitions",
	coordinator.UnreleasedInstance: "another member with this instance ID has not left the group",
	coordinator.FencedInstance:     "the instance ID belongs to another member",
	coordinator.FencedMemberEpoch:  "the member epoch is not the current one; give up all partitions and join again",
}

// consumerHeartbeat validates and authorizes a request, and converts it for the coordinator.
func (c *conn) consumerHeartbeat(
	req *kmsg.ConsumerGroupHeartbeatRequest,
) (q coordinator.ConsumerHeartbeat, interval time.Duration, code int16, text string) {
	if problem := checkConsumerHeartbeat(req); problem != "" {
		return q, 0, kerr.InvalidRequest.Code, problem
	}
	if code := c.checkCoordinator(req.Group); code != 0 {
		return q, 0, code, ""
	}
	if a := req.ServerAssignor; a != nil && *a != coordinator.UniformAssignor && *a != coordinator.RangeAssignor {
		return q, 0, kerr.UnsupportedAssignor.Code, fmt.Sprintf("assignor %.100q is not supported; use uniform or range", *a)
	}

	q = coordinator.ConsumerHeartbeat{
		Member:     req.MemberID,
		Instance:   value(req.InstanceID),
		Epoch:      req.MemberEpoch,
		ClientID:   c.clientID,
		ClientHost: c.host,
		Rebalance:  time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond,
		Rack:       req.RackID,
		Assignor:   req.ServerAssignor,
		Owned:      ownedPartitions(req.Topics),
		Lookup:     c.lookupTopic,
		Full: req.RebalanceTimeoutMillis >= 0 && req.Topics != nil &&
			(req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil),
	}
	if q.Epoch < 0 {
		return q, 0, 0, ""
	}

	q.Member = cmp.Or(q.Member, rand.Text())
	stored, err := c.client.configs.GroupConfig(req.Group)
	if err != nil {
		return q, 0, groupCode(err), err.Error()
	}

	config := groupConfig(stored)
	q.Session = config.duration(configConsumerSession)
	q.Subscription, code = c.subscriptionOf(req)
	if code != 0 {
		return q, 0, code, ""
	}
	if q.Topics, err = c.resolve(q.Subscription); err != nil {
		return q, 0, kerr.InvalidRegularExpression.Code, err.Error()
	}
	return q, min(config.duration(configConsumerHeartbeat), q.Session/2), 0, ""
}

// checkConsumerHeartbeat returns why a request is invalid, or "".
func checkConsumerHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest) string {
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	joins := req.MemberEpoch == 0
	switch {
	case blank(&req.Group):
		return "the group ID is empty"
	case blank(&req.MemberID) && (req.Version >= 1 || !joins):
		return "the member ID is empty"
	case blank(req.InstanceID):
		return "the instance ID is empty"
	case req.MemberEpoch < coordinator.StaticLeaveEpoch:
		return "the member epoch is invalid"
	case joins && req.RebalanceTimeoutMillis < 0:
		return "the first heartbeat must have a rebalance timeout"
	case joins && (req.Topics == nil || len(req.Topics) > 0):
		return "the first heartbeat must have an empty list of partitions"
	case joins && req.SubscribedTopicNames == nil && req.SubscribedTopicRegex == nil:
		return "the first heartbeat must have topic names or a regular expression"
	case len(req.SubscribedTopicNames) > coordinator.MaxSubscribedNames:
		return fmt.Sprintf("too many subscribed topics (limit %d)", coordinator.MaxSubscribedNames)
	}
	return ""
}

// subscriptionOf returns the member's subscription after a request. As in Kafka, the user needs any
// permission on each topic that the request names.
func (c *conn) subscriptionOf(req *kmsg.ConsumerGroupHeartbeatRequest) (s coordinator.Subscription, code int16) {
	if req.MemberEpoch > 0 {
		s, _ = c.srv.groups.Subscription(c.groupKey(req.Group), req.MemberID) // the coordinator refuses an unknown member
	}
	if req.SubscribedTopicRegex != nil {
		s.Regex = *req.SubscribedTopicRegex
	}
	if req.SubscribedTopicNames != nil {
		s.Names = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}

	for _, k := range req.SubscribedTopicNames {
		if name, ok := kafkaname.ToTopic(k); ok &&
			c.client.access.AllowOperation(kernel.OpDescribe, topology.KindTopic, name) != nil {
			return s, kerr.TopicAuthorizationFailed.Code
		}
	}
	return s, 0
}

// ownedPartitions converts the partitions of a request. The result is nil only if topics is nil.
func ownedPartitions(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) []coordinator.Partition {
	if topics == nil {
		return nil
	}
	owned := []coordinator.Partition{}
	for _, t := range topics {
		for _, index := range t.Partitions {
			owned = append(owned, coordinator.Partition{Topic: t.TopicID, Index: index})
		}
	}
	slices.SortFunc(owned, coordinator.ComparePartitions)
	return slices.Compact(owned)
}
