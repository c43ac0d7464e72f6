package admin

import (
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// deliveryInfo holds a queue's effective delivery settings.
type deliveryInfo struct {
	Paused  bool       `json:"paused"`
	OrderBy string     `json:"order_by,omitempty"`
	Retry   *retryInfo `json:"delayed_retry,omitempty"`
	// LimitIgnored is metacache.Tenant.IgnoresLengthLimit.
	LimitIgnored bool `json:"length_limit_ignored,omitempty"`
}

type retryInfo struct {
	Type       string `json:"type"`
	Min        int64  `json:"min"` // milliseconds
	Max        int64  `json:"max"`
	Multiplier int64  `json:"multiplier,omitempty"`
}

func (s *Server) describeDelivery(q *status.ShareGroup) (info deliveryInfo) {
	l := s.broker.View.Limits(q.Topic, q.Spec)
	if l == nil {
		return info
	}

	info.Paused = l.Paused
	info.OrderBy = l.OrderBy
	retry := func(kind string) *retryInfo {
		return &retryInfo{kind, l.Retry.Min.Milliseconds(), l.Retry.Max.Milliseconds(), l.Retry.Multiplier}
	}
	switch {
	case l.Retry.Returned && l.Retry.Failed:
		info.Retry = retry("all")
	case l.Retry.Returned:
		info.Retry = retry("returned")
	case l.Retry.Failed:
		info.Retry = retry("failed")
	}
	return info
}

// unsettled returns the number of a queue's ready, delayed and unacknowledged messages.
func unsettled(q *status.ShareGroup) int64 {
	return q.Count(statuspb.Ready) + q.Count(statuspb.Delayed) + q.Count(statuspb.Unacked)
}

// pauseQueue is POST /api/queues/{vhost}/{name}/pause, or /resume.
func pauseQueue(paused bool) func(*call) error {
	return func(c *call) error {
		if _, err := c.queue(); err != nil {
			return err
		}
		err := c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.PauseQueue(c.args[1], paused) })
		if err != nil {
			return err
		}
		return c.noContent()
	}
}
