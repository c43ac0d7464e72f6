package cli

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func (a *app) connectionCommand() *cobra.Command {
	var reason string
	closeCmd := a.verb("close NAME", "Close a client's connection", 1, 1, func(c *client, args []string) error {
		return c.change(api.CloseConnection.Call(api.CloseConnectionRequest{
			NamePath: api.NamePath{Name: args[0]},
			Reason:   reason,
		}))
	})
	closeCmd.Flags().StringVar(&reason, "reason", "", "reason sent to the client")
	return noun("connection", "List and close client connections, and show their recent events",
		a.listCommand("List connections", listConnections,
			column{"name", "name"}, column{"protocol", "protocol"}, column{"user", "user"}, column{"tenant", "vhost"},
			column{"client", "client_id"}, column{"channels", "channels"},
			column{"consumers", "consumer_count"}, column{"state", "state"},
			column{"in/s", "recv_oct_details.rate"}, column{"out/s", "send_oct_details.rate"},
		), closeCmd, a.clientEvents())
}

func listConnections(a *app) api.Call {
	if a.tenant == "" {
		return api.ListConnections.Call(api.ListConnectionsRequest{})
	}
	return api.ListVHostConnections.Call(api.ListVHostConnectionsRequest{TenantPath: a.listedTenant()})
}

func (a *app) channelCommand() *cobra.Command {
	return noun("channel", "List AMQP channels",
		a.listCommand("List channels", wholeOrByTenant(api.ListChannels, api.ListVHostChannels),
			column{"name", "name"}, column{"user", "user"}, column{"tenant", "vhost"}, column{"consumers", "consumer_count"},
			column{"unacked", "messages_unacknowledged"}, column{"prefetch", "prefetch_count"}, column{"confirm", "confirm"},
		))
}

func (a *app) consumerCommand() *cobra.Command {
	return noun("consumer", "List consumers", a.listCommand("List consumers", byTenant(api.ListConsumers),
		column{"tenant", "queue.vhost"}, column{"queue", "queue.name"}, column{"tag", "consumer_tag"},
		column{
			"connection",
			"channel_details.connection_name",
		}, column{"user", "channel_details.user"}, column{"acks", "ack_required"},
		column{"prefetch", "prefetch_count"},
	))
}

func (a *app) nodeCommand() *cobra.Command {
	return noun("node", "List cluster nodes", a.listCommand("List nodes", whole(api.ListNodes),
		column{"name", "name"}, column{"running", "running"}, column{"uptime", "uptime"}, column{"memory", "mem_used"},
		column{"connections", "sockets_used"}, column{"disk-alarm", "disk_free_alarm"}, column{"memory-alarm", "mem_alarm"},
	))
}
