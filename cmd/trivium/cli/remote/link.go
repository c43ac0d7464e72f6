package remote

import (
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func linkCommand(a *command.App) *cobra.Command {
	remove := a.Verb("delete ID", "Delete the link of a retired broker, so that it is no longer reported", 1, 1,
		func(c *command.Client, args []string) error {
			link := a.Object(args[0])
			err := c.Change(api.DeleteLink.Call(link))
			if apiclient.IsNotFound(err) {
				return &apiclient.Error{
					Status: http.StatusNotFound,
					Reason: fmt.Sprintf("link '%s' not found in tenant '%s'", link.Name, link.VHost),
				}
			}
			return err
		})

	cmd := command.Noun("link", "See which remote brokers are connected to this one", listLinks(a), remove)
	cmd.Long = cmd.Short + ".\nA link is a retained message on $SYS/broker/connection/ID/state, which a shovel with a state-topic\n" +
		"or a bridge of Mosquitto keeps."
	return cmd
}

func listLinks(a *command.App) *cobra.Command {
	const help = "List the links, each with the time since it came up or went down"
	cmd := a.Verb("list", help, 0, 0, func(c *command.Client, _ []string) error {
		var rows command.RawList
		if err := c.Do(api.ListLinks.Call(a.ListedTenant()), &rows); err != nil {
			return err
		}

		err := editTableRows(a, rows, func(row map[string]any) {
			if ms, ok := row["since"].(int64); ok {
				row["since"] = time.UnixMilli(ms).Format(time.RFC3339)
			}
		})
		if err != nil {
			return err
		}
		return a.PrintList(rows)
	})
	return a.AsList([]command.Column{{"tenant", "vhost"}, {"name", "name"}, {"state", "state"}, {"since", "since"}}, cmd)
}
