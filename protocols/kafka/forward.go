package kafka

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// forwarded reports whether a node passes requests of a type on to the group coordinator.
func forwarded(key int16) bool {
	switch kmsg.Key(key) {
	case kmsg.OffsetCommit, kmsg.JoinGroup, kmsg.Heartbeat, kmsg.LeaveGroup, kmsg.SyncGroup,
		kmsg.ConsumerGroupHeartbeat, kmsg.ConsumerGroupDescribe,
		kmsg.DescribeGroups, kmsg.DeleteGroups, kmsg.OffsetDelete, kmsg.TxnOffsetCommit:
		return true
	}
	return false
}

// forward answers r with the response of the coordinator on another node, and reports whether
// it did. Otherwise the local handler answers, with NOT_COORDINATOR if this node does not
// coordinate. As in Kafka, the connection's later requests wait.
func (c *conn) forward(key int16, frame []byte, r *reply) bool {
	if _, code := c.coordinate(); code == 0 {
		return false
	}

	timeout := 2 * leaderWaitTimeout
	if key == keyJoinGroup || key == keySyncGroup {
		timeout = idleTimeout // the coordinator enforces the rebalance timeout
	}
	ctx, cancel := context.WithTimeout(c.drain, timeout)
	defer cancel()

	response, err := c.srv.node.groups.Forward(ctx, c.client.Identity(), c.host, frame)
	if err == nil {
		c.answer(r, frameOf(response))
	}
	return err == nil
}

// forwardCommits passes the queued commits of a group to the coordinator on another node, and returns those that the
// local handler must answer. Clients stay with a node after the coordinator has moved, so these commits must share syncs
// too. Consecutive ones of a member therefore become one request, whose response has an entry for each of their topics.
func forwardCommits(c *conn, commits []*offsetCommit) (rest []*offsetCommit) {
	if _, code := c.coordinate(); code == 0 || c.net == nil {
		return commits
	}

	for len(commits) > 0 {
		merged := *commits[0].req
		merged.Topics = slices.Clone(merged.Topics)
		taken := 1
		for ; taken < len(commits) && commits[taken].mayJoin(&merged); taken++ {
			merged.Topics = append(merged.Topics, commits[taken].req.Topics...)
		}

		topics, err := askToCommit(c, &merged)
		if err != nil || len(topics) != len(merged.Topics) {
			break
		}

		for _, commit := range commits[:taken] {
			n := len(commit.req.Topics)
			commit.reply.send(&kmsg.OffsetCommitResponse{Version: merged.Version, Topics: topics[:n]})
			topics = topics[n:]
		}
		commits = commits[taken:]
	}
	return commits
}

// mayJoin reports whether a commit can be merged into req: it must have the same member, generation and version.
// Only small commits are merged, so that the connection's limit on pending requests bounds the size of req.
func (commit *offsetCommit) mayJoin(req *kmsg.OffsetCommitRequest) bool {
	own := commit.req
	sameMember := own.MemberID == req.MemberID && value(own.InstanceID) == value(req.InstanceID)
	return sameMember && own.Generation == req.Generation && own.Version == req.Version && commit.reply.slots < requestSlots
}

// askToCommit returns the answers of the coordinator on another node.
func askToCommit(c *conn, req *kmsg.OffsetCommitRequest) ([]kmsg.OffsetCommitResponseTopic, error) {
	ctx, cancel := context.WithTimeout(c.drain, 2*leaderWaitTimeout)
	defer cancel()

	const sizeBytes = 4
	frame := kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)
	if frame == nil { // see maxString
		frame = kmsg.NewRequestFormatter().AppendRequest(nil, withShortStrings(req), 0)
	}

	encoded, err := c.srv.node.groups.Forward(ctx, c.client.Identity(), c.host, frame[sizeBytes:])
	if err != nil {
		return nil, err
	}

	resp := kmsg.OffsetCommitResponse{Version: req.Version}
	headerBytes := len(appendHeader(nil, 0, resp.IsFlexible())) - sizeBytes
	err = resp.ReadFrom(encoded[min(headerBytes, len(encoded)):])
	return resp.Topics, err
}

// hostAddr parses a client host in Kafka's form, "/10.0.0.1". It returns nil for other input.
func hostAddr(host string) net.Addr {
	text, zone, _ := strings.Cut(strings.TrimPrefix(host, "/"), "%")
	if ip := net.ParseIP(text); ip != nil {
		return &net.IPAddr{IP: ip, Zone: zone}
	}
	return nil
}

// handleForwarded implements consumergroup.Handler. The response includes its header.
func (s *Server) handleForwarded(ctx context.Context, client *client, host string, frame []byte) ([]byte, error) {
	h, rest, err := parseHeader(frame)
	if err != nil {
		return nil, err
	}

	a := apis[h.key]
	if !forwarded(h.key) || h.version > a.max {
		return nil, kernel.NewError(kernel.CodePrecondition, "%s version %d cannot be forwarded", apiName(h.key), h.version)
	}

	cost, err := decodedSize(h, rest)
	if err != nil {
		return nil, err
	}
	release, err := s.decoded.reserve(ctx, client.Identity().Tenant, cost)
	if err != nil {
		return nil, err
	}

	unanswered := client.access.Unanswered()
	r := newReply(h.correlation)
	req, err := decode(h, rest)
	if err == nil {
		c := &conn{srv: s, log: s.cfg.Log, ctx: ctx, drain: ctx, client: client, clientID: h.clientID, host: host}
		mergeRepeats(req)
		a.handle(c, req, r)
		c.commits.wait()
	}

	release()
	if err != nil {
		return nil, err
	}

	select {
	case <-r.ready:
		if err := client.access.UnansweredSince(unanswered); err != nil {
			return nil, err
		}
		return appendResponse(nil, h.correlation, r.resp)[4:], nil // without the size
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
