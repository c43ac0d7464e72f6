package remote

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func retryQueue(a *command.App) *cobra.Command {
	return a.Verb("retry NAME", "End the delays of the messages that wait for a retry", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.RetryQueue.Call(a.Object(args[0])))
	})
}
