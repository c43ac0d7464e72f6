package remote

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func pauseQueue(a *command.App) *cobra.Command {
	return a.Verb("pause NAME", "Stop delivering a queue's messages; publishes and acknowledgements continue", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.PauseQueue.Call(a.Object(args[0])))
		})
}

func resumeQueue(a *command.App) *cobra.Command {
	return a.Verb("resume NAME", "Deliver the messages of a paused queue again", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.ResumeQueue.Call(a.Object(args[0])))
	})
}
