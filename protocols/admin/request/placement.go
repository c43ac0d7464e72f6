package request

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

// MarkMissing adds missingHeader to the response, unless ids is empty.
func (c *Caller) MarkMissing(ids []string) {
	if len(ids) > 0 {
		c.Header().Set(missingHeader, strings.Join(NodeNames(ids), ", "))
	}
}

// NodeNames returns the NodeName of each ID.
func NodeNames(ids []string) []string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = NodeName(id)
	}
	return names
}

// StateOf returns the state of an object whose leader did or did not answer, as RabbitMQ names it.
func StateOf(answered bool) string {
	if answered {
		return "running"
	}
	return "down"
}

// Placement returns the leader and the replicas of a location (a data group or a process), and caches them for the
// request. answered says whether its leader has answered.
func (c *Caller) Placement(loc kernel.Location, answered bool) api.Replicas {
	info, ok := c.placements[loc]
	if !ok {
		leader, members := c.Status.Placement(loc)
		info = api.Replicas{Members: NodeNames(members), DataGroup: loc.Group}
		for _, n := range c.Node.Nodes() {
			if !IsOnline(&n) {
				members = slices.DeleteFunc(members, func(id string) bool { return id == n.Name })
			}
		}

		info.Online = NodeNames(members)
		if leader != "" {
			info.Leader, info.Node = NodeName(leader), NodeName(leader)
		} else if len(info.Members) > 0 {
			info.Node = info.Members[0]
		}
		if c.placements == nil {
			c.placements = map[kernel.Location]api.Replicas{}
		}
		c.placements[loc] = info
	}

	info.State = StateOf(answered)
	if !answered {
		info.Leader = ""
	}
	return info
}

// MissingVHostsHeader names the tenants whose MQTT sessions or Kafka consumer groups a listing
// lacks, because a data group is down.
const MissingVHostsHeader = "X-Missing-Vhosts"

// AtHome returns the context for a query at the leader of a tenant's home group.
func (c *Caller) AtHome(vhost string) (context.Context, context.CancelFunc, error) {
	t, ok := c.Broker.View.Tenant(vhost)
	if !ok {
		return nil, nil, rest.ErrNotFound
	}
	ctx, cancel := c.Status.WithTimeout(c.Ctx, t.Home())
	return ctx, cancel, nil
}

// TolerateDown returns nil for an error that only leaves a listing incomplete, and err otherwise. If the tenant's data
// group is unavailable, it adds vhost to MissingVHostsHeader.
func (c *Caller) TolerateDown(vhost string, err error) error {
	switch {
	case err == nil || err == rest.ErrNotFound: // the tenant was deleted meanwhile
	case kernel.UnavailableOrUnknown(err):
		c.Header().Add(MissingVHostsHeader, url.PathEscape(vhost))
	default:
		return err
	}
	return nil
}

// NodeName returns the name of the node with an ID, in RabbitMQ's format.
func NodeName(id string) string { return "trivium@" + id }

// IsOnline reports whether a node is neither unreachable nor refused by the cluster.
func IsOnline(n *kernel.ClusterNode) bool {
	return n.State != kernel.NodeUnreachable && n.State != kernel.NodeRefused
}
