package remote

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// spacedArrow lets `connection close` take a name both as the API has it and as the one word that lists show.
var spacedArrow = strings.NewReplacer(" -> ", " -> ", "->", " -> ")

func connectionCommand(a *command.App) *cobra.Command {
	var reason string
	closeCmd := a.Verb("close NAME", "Close a client's connection", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.CloseConnection.Call(api.CloseConnectionRequest{
			NamePath: api.NamePath{Name: spacedArrow.Replace(args[0])},
			Reason:   reason,
		}))
	})
	closeCmd.Flags().StringVar(&reason, "reason", "", "reason sent to the client")
	return command.Noun("connection", "List and close client connections, and show their recent events",
		a.AsList(connectionColumns, a.Verb("list", "List connections", 0, 0, withApp(a, listConnections))), closeCmd, clientEvents(a))
}

var connectionColumns = []command.Column{
	{"tenant", "vhost"}, {"name", "name"}, {"protocol", "protocol"}, {"user", "user"}, {"client", "client_id"},
	{"state", "state"}, {"in/s", "recv_oct_details.rate"}, {"out/s", "send_oct_details.rate"},
	command.WideOnly, {"channels", "channels"}, {"consumers", "consumer_count"},
}

func listConnections(a *command.App, c *command.Client, _ []string) error {
	call := api.ListConnections.Call(api.ListConnectionsRequest{})
	if a.Tenant != "" {
		call = api.ListVHostConnections.Call(api.ListVHostConnectionsRequest{TenantPath: a.ListedTenant()})
	}
	var rows command.RawList
	if err := c.Do(call, &rows); err != nil {
		return err
	}

	// A node begins to measure a connection when it is listed, and has its rates one second later.
	hasRate := func(row json.RawMessage) bool { return command.RawField(row, "recv_oct_details.rate") != int64(0) }
	showsRates := a.Format == "table" && !a.List.OnlyNames
	if showsRates && len(rows) > 0 && !slices.ContainsFunc(rows, hasRate) {
		time.Sleep(time.Second)
		if err := c.Do(call, &rows); err != nil {
			return err
		}
	}
	return a.PrintList(rows)
}

func channelCommand(a *command.App) *cobra.Command {
	return command.Noun("channel", "List AMQP channels",
		a.ListCommand("List channels", command.WholeOrByTenant(api.ListChannels, api.ListVHostChannels), []command.Column{
			{"tenant", "vhost"}, {"name", "name"}, {"user", "user"}, {"consumers", "consumer_count"},
			{"unacked", "messages_unacknowledged"}, {"prefetch", "prefetch_count"}, {"confirm", "confirm"},
		}))
}

func consumerCommand(a *command.App) *cobra.Command {
	return command.Noun("consumer", "List consumers", a.ListCommand("List consumers", command.ByTenant(api.ListConsumers), []command.Column{
		{"tenant", "queue.vhost"}, {"queue", "queue.name"}, {"tag", "consumer_tag"}, {"user", "channel_details.user"},
		{"acks", "ack_required"}, {"prefetch", "prefetch_count"},
		command.WideOnly, {"connection", "channel_details.connection_name"},
	}))
}

func nodeCommand(a *command.App) *cobra.Command {
	return command.Noun("node", "List cluster nodes", a.ListCommand("List nodes", command.Whole(api.ListNodes), []command.Column{
		{"name", "name"}, {"running", "running"}, {"uptime", "uptime"}, {"memory", "mem_used"},
		{"connections", "sockets_used"}, {"disk-alarm", "disk_free_alarm"}, {"memory-alarm", "mem_alarm"},
	}))
}
