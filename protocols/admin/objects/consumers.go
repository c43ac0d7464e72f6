package objects

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// activityNames are RabbitMQ's values of activity_status.
var activityNames = [...]string{kernel.Competing: "up", kernel.SingleActive: "single_active", kernel.Standby: "waiting"}

func consumerInfo(s *request.Backend, m *status.Consumer) api.Consumer {
	x := m.Connection
	info := api.Consumer{
		Tag:         string(m.Tag),
		Queue:       api.ResourceName{Name: consumedQueue(m), VHost: string(x.Tenant)},
		AckRequired: !m.AutoSettle,
		Exclusive:   m.Exclusive,
		Prefetch:    int(m.Prefetch),
		Activity:    "unknown",
		Arguments:   fieldtable.ObjectOf(m.KernelArguments()),
		Protocol:    x.Protocol,
		Channel: api.ChannelRef{
			Name:       channelName(x, m.Channel),
			Number:     int(m.Channel),
			Connection: x.Name,
			Node:       request.NodeName(x.Node),
			User:       string(x.User),
		},
	}
	info.Channel.Client = cmp.Or(string(x.GivenName), string(x.ClientId))
	info.Channel.Host, info.Channel.Port = HostPort(x.Remote)
	if m.State != nil {
		info.Active = !isWaiting(m.State)
		info.Activity = activityNames[m.State.Activity]
		info.Timeout = m.State.Timeout
	}
	return info
}

func isWaiting(m *statuspb.ConsumerState) bool { return kernel.Activity(m.Activity) == kernel.Standby }

func consumedQueue(m *status.Consumer) string { return metacache.QueueName(m.Address.Kernel()) }

// channelName returns a channel's name in RabbitMQ's format.
func channelName(x *statuspb.Connection, number int32) string {
	return fmt.Sprintf("%s (%d)", x.Name, number)
}

// HostPort returns the parts of an address, or zero values if it is nil.
func HostPort(a *statuspb.Address) (host string, port int) { return a.GetHost(), int(a.GetPort()) }

func listConsumers(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Consumer], error) {
	rows, missing := c.Status.Consumers(c.Ctx, req.VHost, visibleUser(c))
	c.MarkMissing(missing)
	rows = slices.DeleteFunc(rows, func(m status.Consumer) bool { return !canSeeConnection(c, m.Connection) })
	return rest.List(rows, consumedQueue, func(m *status.Consumer) api.Consumer { return consumerInfo(c.Backend, m) }), nil
}

// canSee reports whether the user may see a connection of owner, or its consumers.
// Monitoring users see all; other users see their own in their virtual hosts.
func canSee(c *request.Caller, owner, vhost string) bool {
	return c.HasRole(api.RoleMonitoring) || (owner == c.User.Name && c.HasAccess(vhost))
}

// canSeeOwned reports whether the user may see an object that acts for owner without a connection, such as a shovel or
// a route. The rule is the same as in canSee.
func canSeeOwned(c *request.Caller, owner kernel.Owner, vhost string) bool {
	return c.HasRole(api.RoleMonitoring) || (owns(c, owner) && c.HasAccess(vhost))
}

// owns reports whether an object acts with the caller's permissions.
func owns(c *request.Caller, owner kernel.Owner) bool {
	return owner.User() == c.User.Name && !owner.Orphaned()
}
