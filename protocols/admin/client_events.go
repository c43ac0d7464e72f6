package admin

import (
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

const (
	defaultClientEvents = 100
	maxClientEvents     = 1000
)

// clientEventInfo is an element of GET /api/client-events.
type clientEventInfo struct {
	Time     int64  `json:"timestamp"` // Unix milliseconds
	Event    string `json:"event"`
	Reason   string `json:"reason,omitempty"`
	Count    int32  `json:"count"`
	Protocol string `json:"protocol"`
	ClientID string `json:"client_id"`
	User     string `json:"user"`
	VHost    string `json:"vhost"`
	Host     string `json:"peer_host"`
	Port     int    `json:"peer_port"`
	Node     string `json:"node"`
}

// listClientEvents is GET /api/client-events. Users without the monitoring tag see only their own.
func listClientEvents(c *call) error {
	q := c.r.URL.Query()
	req := &statuspb.ClientEventsRequest{
		Tenant: []byte(q.Get("vhost")), User: []byte(q.Get("user")), ClientId: []byte(q.Get("client_id")), Host: []byte(q.Get("address")),
		Text: []byte(q.Get("search")), Limit: defaultClientEvents,
	}
	if q.Has("count") {
		n, err := strconv.Atoi(q.Get("count"))
		if err != nil || n < 1 || n > maxClientEvents {
			return badRequest("count must be between 1 and " + strconv.Itoa(maxClientEvents))
		}
		req.Limit = uint32(n)
	}

	list := []clientEventInfo{}
	if own := c.visibleUser(); own != "" {
		if len(req.User) > 0 && string(req.User) != own {
			return c.writeJSON(list)
		}
		req.User = []byte(own)
	}

	events, missing := c.s.status.ClientEvents(c.r.Context(), req)
	c.markMissing(missing)
	for _, e := range events {
		info := clientEventInfo{
			Time: time.Unix(0, e.Time).UnixMilli(), Event: e.Kind, Reason: string(e.Reason), Count: e.Count, Protocol: e.Protocol,
			ClientID: string(e.ClientId), User: string(e.User), VHost: string(e.Tenant), Node: nodeName(e.Node),
		}
		info.Host, info.Port = hostPort(e.Remote)
		list = append(list, info)
	}
	return c.writeJSON(list)
}
