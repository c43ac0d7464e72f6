package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// Heartbeat, versions 0-4.
//
// v3: static members (KIP-345)

func (c *conn) handleHeartbeat(req *kmsg.HeartbeatRequest, resp *kmsg.HeartbeatResponse) {
	resp.ErrorCode = c.checkCoordinator(req.Group)
	if resp.ErrorCode != 0 {
		return
	}
	key := c.groupKey(req.Group)
	// A classic member of a KIP-848 group has no group leader that watches its topics, so each heartbeat looks them up.
	if s, ok := c.srv.groups.Subscription(key, req.MemberID); ok {
		if topics, err := c.resolve(coordinator.Subscription{Names: s.Names}); err == nil {
			c.srv.groups.SetTopics(key, req.MemberID, topics)
		}
	}
	resp.ErrorCode = int16(c.srv.groups.Heartbeat(key, req.MemberID, value(req.InstanceID), req.Generation))
}
