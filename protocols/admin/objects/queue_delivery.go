package objects

import (
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func describeDelivery(s *request.Backend, q *status.ShareGroup) (info api.DeliverySettings) {
	l := s.Broker.View.Limits(q.Topic, q.Spec)
	if l == nil {
		return info
	}

	info.Paused = l.Paused
	info.OrderBy = l.OrderBy
	retry := func(kind string) *api.Retry {
		return &api.Retry{
			Type:       kind,
			Min:        l.Retry.Min.Milliseconds(),
			Max:        l.Retry.Max.Milliseconds(),
			Multiplier: l.Retry.Multiplier,
		}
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

// unsettled returns the number of the messages that a queue's leader has, which omits the scheduled ones.
func unsettled(q *status.ShareGroup) int64 { return q.Messages().Total() }

func pauseQueue(paused bool) request.Handler[api.ObjectPath, api.NoContent] {
	return func(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
		if _, err := queue(c, req.VHost, req.Name); err != nil {
			return api.NoContent{}, err
		}
		err := c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.PauseQueue(req.Name, paused) })
		return api.NoContent{}, err
	}
}

func retryQueue(c *request.Caller, req *api.ObjectPath) (*api.Retried, error) {
	if _, err := queue(c, req.VHost, req.Name); err != nil {
		return nil, err
	}

	var retried api.Retried
	err := c.WithConn(req.VHost, func(conn *broker.Conn) (err error) {
		retried.Messages, err = conn.RetryQueue(req.Name)
		return err
	})
	return &retried, err
}
