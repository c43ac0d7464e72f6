package objects

import (
	"fmt"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func describeGroup(g *status.ShareGroup) api.Group {
	info := api.Group{
		Name:     g.Name,
		VHost:    g.Address.Tenant,
		Kind:     "share",
		State:    request.StateOf(g.Stats != nil),
		Topic:    g.Address.Topic,
		Topics:   []string{g.Address.Topic},
		Declared: g.Queue() != nil,
	}
	switch {
	case g.Address.IsOwn():
		info.Kind = "queue"
	case g.Address.IsPrivate():
		info.Kind, info.Name = "route", g.Address.Group
	}

	if g.Stats != nil {
		ready, held := g.Count(statuspb.Ready), g.Count(statuspb.Unacked)
		info.GroupStats = &api.GroupStats{
			Members:   int(g.Stats.ConsumerCount),
			Ready:     ready,
			Held:      held,
			Delivered: g.Count(statuspb.Delivered),
			Settled:   g.Count(statuspb.Settled),
			Lag:       unsettled(g),
		}
	}
	return info
}

func listGroups(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Group], error) {
	var rows []api.Group
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		for _, g := range MeasureQueues(c, shareGroups(c, vhost), nil) {
			rows = append(rows, describeGroup(&g))
		}
		groups, err := availableKafkaGroups(c, vhost)
		if err != nil {
			return nil, err
		}

		for i := range groups {
			if len(groups[i].topics) > 0 {
				rows = append(rows, groups[i].asGroup())
			}
		}
	}

	return rest.Items(rows, func(g *api.Group) string { return g.Name }), nil
}

// shareGroups returns the share groups of vhost.
func shareGroups(c *request.Caller, vhost string) []status.ShareGroup {
	return c.Status.ShareGroups(func(a kernel.ShareGroupAddress) bool { return a.Tenant == vhost })
}

// getGroup describes one group. The name in the path is a queue name, a share address, the name of a route's group as
// listGroups shows it, or the ID of a Kafka consumer group.
func getGroup(c *request.Caller, req *api.ObjectPath) (*api.GroupDetails, error) {
	vhost, name := req.VHost, req.Name
	g, ok := c.Status.Queue(vhost, name)
	if !ok && (kernel.ShareGroupAddress{Group: name}).IsPrivate() {
		for _, each := range shareGroups(c, vhost) {
			if each.Address.IsPrivate() && describeGroup(&each).Name == name {
				g, ok = each, true
			}
		}
	}

	if !ok {
		return describeKafkaGroup(c, vhost, name)
	}
	g = MeasureQueues(c, []status.ShareGroup{g}, &statuspb.Detail{Progress: true})[0]
	return &api.GroupDetails{
		Group:      describeGroup(&g),
		Partitions: describeProgress(g.Address.Topic, g.Stats.GetProgress()),
	}, nil
}

// describeKafkaGroup returns the committed offsets of a Kafka consumer group.
func describeKafkaGroup(c *request.Caller, vhost, name string) (*api.GroupDetails, error) {
	if !c.HasRole(api.RoleMonitoring) {
		if err := c.WithConn(vhost, func(conn *broker.Conn) error {
			return conn.AllowOperation(kernel.OpDescribe, topology.KindGroup, name)
		}); err != nil {
			return nil, err
		}
	}

	groups, err := kafkaGroupsOf(c, vhost, name)
	if err != nil {
		return nil, err
	}
	if len(groups) == 0 || len(groups[0].topics) == 0 {
		return nil, rest.ErrNotFound
	}
	return &api.GroupDetails{Group: groups[0].asGroup(), Partitions: groups[0].progressIn("")}, nil
}

// deleteGroup deletes the group that the path names by a share address, or by the name of a Kafka consumer or share
// group. It does not delete a group that has members, or a queue.
func deleteGroup(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	vhost, name := req.VHost, req.Name
	err := c.WithConn(vhost, func(conn *broker.Conn) error {
		if !kernel.IsShare(name) && c.Config.DeleteKafkaGroup != nil {
			return c.Config.DeleteKafkaGroup(c.Ctx, conn, name)
		}

		if g, ok := c.Status.Queue(vhost, name); !ok || g.Address.IsOwn() {
			return rest.ErrNotFound
		}
		return deleteWithinLimit(c, conn, &api.DeleteQueueRequest{ObjectPath: *req, IfUnused: true})
	})
	return api.NoContent{}, err
}

// parsePosition parses "start", "end", an offset or an RFC 3339 time.
func parsePosition(to string) (p kernel.Position, err error) {
	switch to {
	case "start", "earliest", "first":
		return kernel.Position{Kind: kernel.AtStart}, nil
	case "end", "latest", "next":
		return kernel.Position{Kind: kernel.AtEnd}, nil
	}

	if n, err := strconv.ParseInt(to, 10, 64); err == nil {
		return kernel.Position{Kind: kernel.AtOffset, Value: n}, nil
	}
	at, err := time.Parse(time.RFC3339, to)
	if err != nil {
		return p, kernel.Errorf(kernel.CodeInvalid, "to", to,
			"expected start, end, an offset or a time such as 2026-01-31T12:00:00Z")
	}
	return kernel.Position{Kind: kernel.AtTime, Value: at.UnixMilli()}, nil
}

// rewindGroup moves a group to another position. As in Kafka, a consumer group can be moved only while it has no
// members.
func rewindGroup(c *request.Caller, req *api.RewindRequest) (api.NoContent, error) {
	to, err := parsePosition(string(req.Body.To))
	if err != nil {
		return api.NoContent{}, err
	}

	if req.KeepMessages && req.Body.Discard {
		return api.NoContent{}, rest.BadRequest("keep_messages cannot be combined with discard")
	}

	audited := request.Fields{"to": string(req.Body.To)}
	if req.Body.Discard {
		audited["discard"] = true
	}
	c.Audit(audited)

	var res kernel.Rewound
	err = c.WithConn(req.VHost, func(conn *broker.Conn) (err error) {
		vhost, name := req.VHost, req.Name
		if rewindsShareGroup(c, req) {
			if req.KeepMessages && to.Kind == kernel.AtEnd {
				return rest.BadRequest("keep_messages cannot be combined with moving a queue or share group to the end")
			}
			res, err = conn.RewindGroup(c.Ctx, name, to, req.Body.Discard)
			return err
		}

		if err := checkNoMembers(c, vhost, name); err != nil {
			return err
		}

		c.Header().Set(api.GroupKindHeader, "kafka")
		if req.KeepMessages {
			if res, err = conn.ResetOffsets(c.Ctx, name, req.Body.Topic, to, true); err != nil {
				return err
			}
			if res.Discarded > 0 {
				text := fmt.Sprintf("group '%s' would skip %d of its unread records", name, res.Discarded)
				return refuseLosses(c, preview.Loss{Text: text})
			}
		}

		res, err = conn.ResetOffsets(c.Ctx, name, req.Body.Topic, to, false)
		return err
	})
	if err == nil {
		c.Header().Set(api.RewoundHeader, strconv.FormatInt(res.Restored, 10))
		c.Header().Set(api.DiscardedHeader, strconv.FormatInt(res.Discarded, 10))
	}
	isUnknown := res.Evicted == 0 && rewindsShareGroup(c, req) && mayOmitEvictions(c, req, to, 0)
	if err == nil && !isUnknown {
		c.Header().Set(api.EvictedHeader, strconv.FormatInt(res.Evicted, 10))
	}
	if err != nil {
		return api.NoContent{}, err
	}

	if oldest := oldestOfRewind(c, req, to); oldest != "" {
		c.Header().Set(api.OldestHeader, oldest)
	}
	return api.NoContent{}, nil
}

// rewindsShareGroup reports whether a rewind is for a queue or share group, and not for a Kafka consumer group.
func rewindsShareGroup(c *request.Caller, req *api.RewindRequest) bool {
	if req.Body.Kind == "kafka" || req.Body.Topic != "" {
		return false
	}
	_, isQueue := c.Status.Queue(req.VHost, req.Name)
	return isQueue || kernel.IsShare(req.Name)
}

// checkNoMembers refuses to rewind a Kafka consumer group that has members.
func checkNoMembers(c *request.Caller, vhost, name string) error {
	groups, err := kafkaGroupsOf(c, vhost, name)
	if err != nil || len(groups) == 0 || groups[0].Members == 0 {
		return err
	}
	return rest.BadRequest(fmt.Sprintf("consumer group '%s' has %d active members; stop them before rewinding it",
		name, groups[0].Members))
}
