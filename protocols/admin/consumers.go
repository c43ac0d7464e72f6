package admin

import (
	"fmt"
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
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
	Activity    string         `json:"activity_status"`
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
	Node       string `json:"node"`
	Host       string `json:"peer_host"`
	Port       int    `json:"peer_port"`
	User       string `json:"user"`
}

// activityNames are RabbitMQ's values of activity_status.
var activityNames = [...]string{kernel.Competing: "up", kernel.SingleActive: "single_active", kernel.Standby: "waiting"}

func (s *Server) consumerInfo(m *broker.ConsumerStatus) consumerInfo {
	info := consumerInfo{
		Tag: m.Tag, Queue: resourceName{groupName(m.Address), m.Address.Tenant}, AckRequired: m.Settles, Exclusive: m.Exclusive,
		Prefetch: m.Prefetch, Active: m.Activity != kernel.Standby, Activity: activityNames[m.Activity], Arguments: s.cfg.Mapper.Values(m.Arguments),
		Protocol: string(m.Info.Protocol),
		Channel:  channelRef{Number: m.Channel, Connection: connectionName(&m.Info), Node: s.nodeOf(&m.Info), User: m.Identity.User},
	}
	info.Channel.Host, info.Channel.Port = hostPort(m.Info.Remote)
	info.Timeout = m.Timeout.Milliseconds()
	info.Channel.Name = channelName(&m.Info, m.Channel)
	return info
}

// groupName returns a queue's name, or the share address of a group that is not a queue.
func groupName(a kernel.GroupAddress) string {
	if a.IsOwn() {
		return a.Group
	}
	return a.String()
}

// channelName returns a channel's name in RabbitMQ's format.
func channelName(info *kernel.ConnectionInfo, number int) string {
	return fmt.Sprintf("%s (%d)", connectionName(info), number)
}

// connectionName returns a connection's name in RabbitMQ's format. It identifies the
// connection in API paths.
func connectionName(info *kernel.ConnectionInfo) string {
	return fmt.Sprintf("%v -> %v", info.Remote, info.Local)
}

// hostPort splits an address into host and port.
func hostPort(a net.Addr) (host string, port int) {
	if tcp, ok := a.(*net.TCPAddr); ok && tcp != nil {
		return tcp.IP.String(), tcp.Port
	}
	if a == nil {
		return "", 0
	}
	return a.String(), 0
}

// listConsumers is GET /api/consumers and GET /api/consumers/{vhost}.
func listConsumers(c *call) error {
	rows := []broker.ConsumerStatus{}
	for _, m := range c.s.node.Consumers() {
		if len(c.args) == 1 && m.Address.Tenant != c.args[0] || !c.canSee(m.Identity.User, m.Address.Tenant) {
			continue
		}
		rows = append(rows, m)
	}
	return list(c, rows, func(m *broker.ConsumerStatus) string { return groupName(m.Address) },
		func(m *broker.ConsumerStatus) any { return c.s.consumerInfo(m) })
}

// canSee reports whether the user may see a connection of owner, or its consumers.
// Monitoring users see all; other users see their own in their virtual hosts.
func (c *call) canSee(owner, vhost string) bool {
	return c.hasRole(roleMonitoring) || owner == c.user.Name && c.hasAccess(vhost)
}
