package admin

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// missingHeader names the nodes that did not answer, so that a listing lacks their clients.
const missingHeader = "X-Missing-Nodes"

// markMissing adds missingHeader to the response, unless ids is empty.
func (c *caller) markMissing(ids []string) {
	if len(ids) > 0 {
		c.Header().Set(missingHeader, strings.Join(nodeNames(ids), ", "))
	}
}

func nodeNames(ids []string) []string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = nodeName(id)
	}
	return names
}

// stateOf returns the state of an object whose leader did or did not answer, as RabbitMQ names it.
func stateOf(answered bool) string {
	if answered {
		return "running"
	}
	return "down"
}

// placement returns the leader and the replicas of a location (a data group or a process), and caches them for the
// request. answered says whether its leader has answered.
func (c *caller) placement(loc kernel.Location, answered bool) api.Replicas {
	info, ok := c.placements[loc]
	if !ok {
		leader, members := c.s.status.Placement(loc)
		info = api.Replicas{Members: nodeNames(members), DataGroup: loc.Group}
		for _, n := range c.s.node.Nodes() {
			if !isOnline(&n) {
				members = slices.DeleteFunc(members, func(id string) bool { return id == n.Name })
			}
		}

		info.Online = nodeNames(members)
		if leader != "" {
			info.Leader, info.Node = nodeName(leader), nodeName(leader)
		} else if len(info.Members) > 0 {
			info.Node = info.Members[0]
		}
		if c.placements == nil {
			c.placements = map[kernel.Location]api.Replicas{}
		}
		c.placements[loc] = info
	}

	info.State = stateOf(answered)
	if !answered {
		info.Leader = ""
	}
	return info
}

// missingVHostsHeader names the tenants whose MQTT sessions or Kafka consumer groups a listing
// lacks, because a data group is down.
const missingVHostsHeader = "X-Missing-Vhosts"

// atHome returns the context for a query at the leader of a tenant's home group.
func (c *caller) atHome(vhost string) (context.Context, context.CancelFunc, error) {
	t, ok := c.s.broker.View.Tenant(vhost)
	if !ok {
		return nil, nil, rest.ErrNotFound
	}
	ctx, cancel := c.s.status.WithTimeout(c.ctx, t.Home())
	return ctx, cancel, nil
}

// tolerateDown returns nil for an error that only leaves a listing incomplete, and err otherwise. If the tenant's data
// group is unavailable, it adds vhost to missingVHostsHeader.
func (c *caller) tolerateDown(vhost string, err error) error {
	switch {
	case err == nil || err == rest.ErrNotFound: // the tenant was deleted meanwhile
	case kernel.UnavailableOrUnknown(err):
		c.Header().Add(missingVHostsHeader, url.PathEscape(vhost))
	default:
		return err
	}
	return nil
}
