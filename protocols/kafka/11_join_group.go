package kafka

import (
	"bytes"
	"crypto/rand"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// JoinGroup, versions 0-9.
//
// v0: no rebalance timeout; the session timeout is used
// v4: a new member receives its ID and then joins again (KIP-394)
// v5: static members (KIP-345)
// v7: protocol type in the response; the protocol may be null
// v8: reason, ignored (KIP-800)
// v9: a restarted static leader is told to skip the assignment (KIP-814)

func (c *conn) handleJoinGroup(req *kmsg.JoinGroupRequest, r *reply) {
	q := coordinator.Join{
		Group:        req.Group,
		Member:       req.MemberID,
		ProtocolType: req.ProtocolType,
		ClientID:     c.clientID,
		Session:      time.Duration(req.SessionTimeoutMillis) * time.Millisecond,
		// Clients below version 4 do not understand MEMBER_ID_REQUIRED (KIP-394).
		RequireKnownID: req.Version >= 4,
		CanSkip:        req.Version >= 9,
		Lookup:         c.lookupPermitted,
	}

	q.Rebalance = time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond
	if req.RebalanceTimeoutMillis < 0 {
		q.Rebalance = q.Session
	}
	q.ClientHost = c.host
	prefix := c.clientID
	if req.InstanceID != nil {
		q.Instance, prefix = *req.InstanceID, *req.InstanceID
	}

	q.NewID = newMemberID(prefix)
	for _, p := range req.Protocols {
		// The metadata outlives the request's frame.
		q.Protocols = append(q.Protocols, coordinator.Protocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)})
	}

	resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
	resp.ErrorCode = c.checkCoordinator(req.Group)
	if resp.ErrorCode != 0 {
		resp.Generation = -1
		r.send(resp)
		return
	}

	c.recordJoin(req.Group, req.MemberID == "")
	// The permission checks of a delegated grant may block, so they must not run under the coordinator's lock.
	if g := c.client.Identity().Grant; g != nil && g.Delegated && len(q.Protocols) > 0 {
		q.Lookup = q.Lookup.Prefetch(q.Protocols[0].Metadata)
	}
	c.srv.groups.Join(c.client.Identity().Tenant, q, func(j coordinator.Joined) {
		fillJoined(resp, &j)
		r.send(resp)
	})
}

func fillJoined(resp *kmsg.JoinGroupResponse, j *coordinator.Joined) {
	resp.ErrorCode = int16(j.Err)
	resp.Generation = j.Generation
	resp.LeaderID = j.Leader
	resp.MemberID = j.Member
	resp.SkipAssignment = j.SkipAssignment
	if j.Err == coordinator.OK || resp.Version < 7 {
		resp.ProtocolType, resp.Protocol = &j.ProtocolType, &j.Protocol
	}

	for _, m := range j.Members {
		rm := kmsg.NewJoinGroupResponseMember()
		rm.MemberID = m.ID
		rm.InstanceID = optional(m.Instance)
		rm.ProtocolMetadata = m.Metadata
		resp.Members = append(resp.Members, rm)
	}
}

// newMemberID returns an unguessable member ID that starts with at most 100 bytes of
// prefix.
func newMemberID(prefix string) string { return prefix[:min(len(prefix), 100)] + "-" + rand.Text() }

// remoteHost formats the client's address as Kafka does: /10.0.0.1.
func remoteHost(nc net.Conn) string {
	host, _, err := net.SplitHostPort(nc.RemoteAddr().String())
	if err != nil {
		host = nc.RemoteAddr().String()
	}
	return "/" + host
}

// optional returns &s, or nil if s is empty.
func optional(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// value returns *s, or "" if s is nil.
func value(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
