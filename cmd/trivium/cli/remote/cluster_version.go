package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// versionText describes the cluster version and the next step of an upgrade.
func versionText(v *api.ClusterVersion) string {
	upgraded := 0
	for _, n := range v.Nodes {
		if n.Max > v.Current {
			upgraded++
		}
	}

	text := fmt.Sprintf("cluster version %d", v.Current)
	switch {
	case v.Available > v.Current:
		return fmt.Sprintf("%s; all nodes support version %d: run `trivium cluster finalize` to end the upgrade",
			text, v.Available)
	case upgraded > 0:
		return fmt.Sprintf("%s; %d of %d nodes are upgraded", text, upgraded, len(v.Nodes))
	}
	return text
}

func clusterVersion(a *command.App) *cobra.Command {
	return a.Verb("version", "Show the cluster version and the versions that each node supports", 0, 0,
		func(c *command.Client, _ []string) error {
			var raw json.RawMessage
			if err := c.Do(api.GetClusterVersion.Call(command.NoParameters), &raw); err != nil {
				return err
			}
			if a.Format != "table" {
				return a.PrintOne(raw)
			}

			var info api.ClusterVersion
			var lists struct{ Nodes command.RawList }
			if err := errors.Join(json.Unmarshal(raw, &info), json.Unmarshal(raw, &lists)); err != nil {
				return fmt.Errorf("unexpected response from the node: %w", err)
			}
			fmt.Fprintf(a.Out, "%s\n\n", versionText(&info))
			return a.Print(lists.Nodes, []command.Column{
				{"node", "name"},
				{"version", "version"},
				{"supports from", "min_cluster_version"},
				{"to", "max_cluster_version"},
			})
		})
}

func clusterFinalize(a *command.App) *cobra.Command {
	cmd := a.Verb("finalize", "End an upgrade by raising the cluster version", 0, 0, func(c *command.Client, _ []string) error {
		start := time.Now()
		var info api.ClusterVersion
		if err := c.Do(api.FinalizeUpgrade.Call(command.NoParameters), &info); err != nil {
			return err
		}
		return report(a, start, map[string]any{"cluster_version": info.Current}, "the cluster version is %d", info.Current)
	})

	cmd.Long = "Raise the cluster version to the highest that all nodes support, which enables the features and\n" +
		"formats of the new release. It cannot be undone: afterwards no node can return to the previous release.\n" +
		"\n" +
		"It is refused until all nodes are upgraded. A node that is down counts with the release that it ran\n" +
		"last. A single node needs this command too."
	return cmd
}
