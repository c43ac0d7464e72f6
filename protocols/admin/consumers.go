package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// consumerInfo describes a consumer.
type consumerInfo struct {
	Tag         string         `json:"consumer_tag"`
	Queue       resourceName   `json:"queue"`
	Channel     channelRef     `json:"channel_details"`
	AckRequired bool           `json:"ack_required"`
	Exclusive   bool           `json:"exclusive"`
	Prefetch    int            `json:"prefetch_count"`
	Timeout     int64          `json:"consumer_timeout"` // milliseconds; 0 if there is none
	Active      bool           `json:"active"`
	Activity    string         `json:"activity_status"` // "unknown" if the queue is down
	Arguments   map[string]any `json:"arguments"`
	Protocol    string         `json:"protocol"` // amqp, mqtt or kafka; not in RabbitMQ
}

// resourceName identifies a queue.
type resourceName struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
}

// channelRef identifies a consumer's channel.
type channelRef struct {
	Name       string `json:"name"`
	Number     int    `json:"number"`
	Connection string `json:"connection_name"`
	Client     string `json:"client_name,omitempty"` // the name that the client gave itself; not in RabbitMQ
	Node       string `json:"node"`
	Host       string `json:"peer_host"`
	Port       int    `json:"peer_port"`
	User       string `json:"user"`
}

// activityNames are RabbitMQ's values of activity_status.
var activityNames = [...]string{kernel.Competing: "up", kernel.SingleActive: "single_active", kernel.Standby: "waiting"}

func (s *Server) consumerInfo(m *status.Consumer) consumerInfo {
	x := m.Connection
	info := consumerInfo{
		Tag: string(m.Tag), Queue: resourceName{consumedQueue(m), string(x.Tenant)}, AckRequired: !m.AutoSettle, Exclusive: m.Exclusive,
		Prefetch: int(m.Prefetch), Activity: "unknown", Arguments: fieldtable.ObjectOf(m.KernelArguments()), Protocol: x.Protocol,
		Channel: channelRef{Name: channelName(x, m.Channel), Number: int(m.Channel), Connection: x.Name, Node: nodeName(x.Node), User: string(x.User)},
	}
	info.Channel.Client = cmp.Or(string(x.GivenName), string(x.ClientId))
	info.Channel.Host, info.Channel.Port = hostPort(x.Remote)
	if m.State != nil {
		info.Active = !isStandby(m.State)
		info.Activity = activityNames[m.State.Activity]
		info.Timeout = m.State.Timeout
	}
	return info
}

func isStandby(m *statuspb.ConsumerState) bool { return kernel.Activity(m.Activity) == kernel.Standby }

func consumedQueue(m *status.Consumer) string { return metacache.QueueName(m.Address.Kernel()) }

// channelName returns a channel's name in RabbitMQ's format.
func channelName(x *statuspb.Connection, number int32) string {
	return fmt.Sprintf("%s (%d)", x.Name, number)
}

func hostPort(a *statuspb.Address) (host string, port int) { return a.GetHost(), int(a.GetPort()) }

// listConsumers is GET /api/consumers and GET /api/consumers/{vhost}.
func listConsumers(c *call) error {
	vhost := ""
	if len(c.args) > 0 {
		vhost = c.args[0]
	}
	rows, missing := c.s.status.Consumers(c.r.Context(), vhost, c.visibleUser())
	c.markMissing(missing)
	rows = slices.DeleteFunc(rows, func(m status.Consumer) bool { return !c.canSeeConnection(m.Connection) })
	return list(c, rows, consumedQueue, func(m *status.Consumer) any { return c.s.consumerInfo(m) })
}

// canSee reports whether the user may see a connection of owner, or its consumers.
// Monitoring users see all; other users see their own in their virtual hosts.
func (c *call) canSee(owner, vhost string) bool {
	return c.hasRole(roleMonitoring) || (owner == c.user.Name && c.hasAccess(vhost))
}

// canSeeOwned is canSee for an object that acts without a connection.
func (c *call) canSeeOwned(owner kernel.Owner, vhost string) bool {
	return c.hasRole(roleMonitoring) || (c.owns(owner) && c.hasAccess(vhost))
}

// owns reports whether an object acts with the caller's permissions.
func (c *call) owns(owner kernel.Owner) bool { return owner.User() == c.user.Name && !owner.Kept() }
