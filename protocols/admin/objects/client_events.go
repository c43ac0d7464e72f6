package objects

import (
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

const (
	defaultClientEvents = 100
	maxClientEvents     = 1000
)

// listClientEvents lists recent logins, refusals and disconnects. Users without the monitoring tag see only their own
// events.
func listClientEvents(c *request.Caller, req *api.ListClientEventsRequest) ([]api.ClientEvent, error) {
	count, err := intParameter("count", req.Count, defaultClientEvents, 1, maxClientEvents)
	if err != nil {
		return nil, err
	}

	list := []api.ClientEvent{}
	if own := visibleUser(c); own != "" {
		if req.User != "" && req.User != own {
			return list, nil
		}
		req.User = own
	}

	events, missing := c.Status.ClientEvents(c.Ctx, &statuspb.ClientEventsRequest{
		Tenant:   []byte(req.VHost),
		User:     []byte(req.User),
		ClientId: []byte(req.ClientID),
		Host:     []byte(req.Address),
		Text:     []byte(req.Search),
		Limit:    uint32(count),
	})
	c.MarkMissing(missing)
	for _, e := range events {
		info := api.ClientEvent{
			Time:     time.Unix(0, e.Time).UnixMilli(),
			Event:    e.Kind,
			Reason:   string(e.Reason),
			Count:    e.Count,
			Protocol: e.Protocol,
			ClientID: string(e.ClientId),
			User:     string(e.User),
			VHost:    string(e.Tenant),
			Node:     request.NodeName(e.Node),
		}
		info.Host, info.Port = HostPort(e.Remote)
		list = append(list, info)
	}
	return list, nil
}
