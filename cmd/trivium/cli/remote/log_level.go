package remote

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel/node/loglevel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func logLevelCommand(a *command.App) *cobra.Command {
	var node string
	cmd := a.Verb("log-level [LEVEL]", "Show or change the log level of running nodes", 0, 1,
		func(c *command.Client, args []string) error {
			start, at, target := time.Now(), api.NodePath{Node: node}, "all nodes"
			if node != "" {
				target = "node " + command.Cell(node)
			}

			if len(args) == 0 {
				var rows command.RawList
				if err := c.Do(api.GetLogLevel.Call(at), &rows); err != nil {
					return err
				}
				return a.Print(rows, []command.Column{{"node", "node"}, {"level", "level"}})
			}

			level := args[0]
			if _, err := loglevel.Parse(level); err != nil {
				return apiclient.UsageError{Err: err}
			}
			req := api.PutLogLevelRequest{NodePath: at, Body: api.LogLevelSettings{Level: level}}
			if err := c.Change(api.PutLogLevel.Call(req)); err != nil {
				return err
			}
			return report(a, start, map[string]any{"level": level}, "the log level of %s is %s", target, level)
		})

	cmd.Long = "Show the log level of each node, or set it to debug, info, warn or error. A node returns to its\n" +
		"log.level setting when it restarts or receives SIGHUP."
	cmd.Flags().StringVar(&node, "node", "", "`ID` of one node (default all)")
	return cmd
}
