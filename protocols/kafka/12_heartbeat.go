package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Heartbeat, versions 0-4.
//
// v3: static members (KIP-345)

func (c *conn) handleHeartbeat(req *kmsg.HeartbeatRequest, resp *kmsg.HeartbeatResponse) {
	resp.ErrorCode = c.checkCoordinator(req.Group)
	if resp.ErrorCode != 0 {
		return
	}
	resp.ErrorCode = int16(c.srv.groups.Heartbeat(c.groupKey(req.Group), req.MemberID, value(req.InstanceID), req.Generation))
}
