package admin

import (
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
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

func listLosses(c *caller, _ *api.NoParameters) ([]api.Loss, error) {
	return describeLosses(c.s.status.Losses(c.ctx)), nil
}

func acceptLoss(c *caller, _ *api.NoParameters) ([]api.Loss, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	losses, err := c.s.status.AcceptLosses(c.ctx)
	var messages int64
	for _, l := range losses {
		messages += l.Count
	}

	c.Audit(fields{"messages": messages})
	if err != nil {
		return nil, err
	}
	return describeLosses(losses), nil
}
