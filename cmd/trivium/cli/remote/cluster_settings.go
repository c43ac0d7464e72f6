package remote

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func clusterSettings(a *command.App) *cobra.Command {
	return a.Verb("settings", "Show the cluster-wide settings", 0, 0, func(c *command.Client, _ []string) error {
		var raw json.RawMessage
		if err := c.Do(api.GetClusterSettings.Call(command.NoParameters), &raw); err != nil {
			return err
		}
		return a.PrintOne(raw)
	})
}

func clusterSet(a *command.App) *cobra.Command {
	cmd := a.Verb("set SETTING VALUE", "Change a cluster-wide setting", 2, 2, func(c *command.Client, args []string) error {
		start := time.Now()
		name := "cluster." + strings.TrimPrefix(args[0], "cluster.")
		if name == "cluster.size" {
			return setSize(a, c, args[1])
		}

		value := args[1]
		if d, err := kernel.ParseDuration(value); err == nil && d >= command.Day {
			value = d.String() // the API has no unit for days
		}

		if err := c.Change(api.PutClusterSettings.Call(api.PutClusterSettingsRequest{Body: map[string]any{name: value}})); err != nil {
			return err
		}
		text := "%s is %s"
		if name == "cluster.heartbeat" {
			text += "; restart the nodes one at a time to apply it"
		}
		return report(a, start, map[string]any{name: args[1]}, text, name, command.Cell(args[1]))
	})

	cmd.Long = "Change a setting of the whole cluster: data_groups, replication_factor, replace_after, node_timeout or heartbeat.\n" +
		"The cluster's values take precedence over the configuration of its nodes. A node applies a new\n" +
		"heartbeat when it restarts. Data groups are never removed.\n" +
		"\n" +
		"`cluster set size N` records how many nodes the cluster is meant to have, so that `trivium status`\n" +
		"does not warn of missing nodes. It neither adds nor removes a node."
	return cmd
}
