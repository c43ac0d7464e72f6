package admin

import (
	"net/http"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// lossInfo describes the records of one partition in a segment that cannot be read or restored.
type lossInfo struct {
	Object       string `json:"object"` // a key in the bucket, or a file at the leader
	Cause        string `json:"cause"`
	*lostOffsets        // nil if they are unknown, or no longer retained
}

type lostOffsets struct {
	VHost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	First     int64  `json:"first_offset"`
	Last      int64  `json:"last_offset"`
	Messages  int64  `json:"messages"`
}

func describeLosses(losses []*statuspb.Loss) []lossInfo {
	list := make([]lossInfo, len(losses))
	for i, l := range losses {
		list[i].Object = string(l.Object)
		list[i].Cause = string(l.Cause)
		if l.Count > 0 {
			list[i].lostOffsets = &lostOffsets{string(l.Tenant), string(l.Topic), l.Partition, l.First, l.Last, l.Count}
		}
	}
	return list
}

// listLosses is GET /api/losses.
func listLosses(c *call) error {
	writeJSON(c.w, http.StatusOK, describeLosses(c.s.status.Losses(c.r.Context())))
	return nil
}

// acceptLoss is POST /api/losses/accept.
func acceptLoss(c *call) error {
	if err := c.removeDeadlines(); err != nil {
		return err
	}

	losses, err := c.s.status.AcceptLosses(c.r.Context())
	var messages int64
	for _, l := range losses {
		messages += l.Count
	}

	auditOf(c.r).add(fields{"messages": messages})
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusOK, describeLosses(losses))
	return nil
}
