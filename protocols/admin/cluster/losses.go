package cluster

import (
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func describeLosses(losses []*statuspb.Loss) []api.Loss {
	list := make([]api.Loss, len(losses))
	for i, l := range losses {
		list[i].Object = string(l.Object)
		list[i].Cause = string(l.Cause)
		if l.Count > 0 {
			list[i].LostOffsets = &api.LostOffsets{
				VHost:     string(l.Tenant),
				Topic:     string(l.Topic),
				Partition: l.Partition,
				First:     l.First,
				Last:      l.Last,
				Messages:  l.Count,
			}
		}
	}
	return list
}

func listLosses(c *request.Caller, _ *api.NoParameters) ([]api.Loss, error) {
	return describeLosses(c.Status.Losses(c.Ctx)), nil
}

func acceptLoss(c *request.Caller, _ *api.NoParameters) ([]api.Loss, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	losses, err := c.Status.AcceptLosses(c.Ctx)
	var messages int64
	for _, l := range losses {
		messages += l.Count
	}

	c.Audit(request.Fields{"messages": messages})
	if err != nil {
		return nil, err
	}
	return describeLosses(losses), nil
}
