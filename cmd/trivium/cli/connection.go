package cli

import (
	"net/http"

	"github.com/spf13/cobra"
)

func (a *app) connectionCommand() *cobra.Command {
	var reason string
	closeCmd := a.verb("close NAME", "Close a client's connection", 1, 1, func(c *client, args []string) error {
		header := http.Header{}
		if reason != "" {
			header.Set("X-Reason", reason)
		}
		return c.do(http.MethodDelete, path("connections", args[0]), nil, nil, header)
	})
	closeCmd.Flags().StringVar(&reason, "reason", "", "reason sent to the client")
	return noun("connection", "List and close client connections, and show their recent events", a.listCommand("List connections", "connections", true,
		column{"name", "name"}, column{"protocol", "protocol"}, column{"user", "user"}, column{"tenant", "vhost"},
		column{"client", "client_id"}, column{"channels", "channels"}, column{"consumers", "consumer_count"}, column{"state", "state"},
		column{"in/s", "recv_oct_details.rate"}, column{"out/s", "send_oct_details.rate"},
	), closeCmd, a.clientEvents())
}

func (a *app) channelCommand() *cobra.Command {
	return noun("channel", "List AMQP channels", a.listCommand("List channels", "channels", true,
		column{"name", "name"}, column{"user", "user"}, column{"tenant", "vhost"}, column{"consumers", "consumer_count"},
		column{"unacked", "messages_unacknowledged"}, column{"prefetch", "prefetch_count"}, column{"confirm", "confirm"},
	))
}

func (a *app) consumerCommand() *cobra.Command {
	return noun("consumer", "List consumers", a.listCommand("List consumers", "consumers", true,
		column{"tenant", "queue.vhost"}, column{"queue", "queue.name"}, column{"tag", "consumer_tag"},
		column{"connection", "channel_details.connection_name"}, column{"user", "channel_details.user"}, column{"acks", "ack_required"},
		column{"prefetch", "prefetch_count"},
	))
}

func (a *app) nodeCommand() *cobra.Command {
	return noun("node", "List cluster nodes", a.listCommand("List nodes", "nodes", false,
		column{"name", "name"}, column{"running", "running"}, column{"uptime", "uptime"}, column{"memory", "mem_used"},
		column{"connections", "sockets_used"}, column{"disk-alarm", "disk_free_alarm"}, column{"memory-alarm", "mem_alarm"},
	))
}
