package cli

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func (a *app) pauseQueue() *cobra.Command {
	return a.verb("pause NAME", "Stop delivering a queue's messages; publishes and acknowledgements continue", 1, 1,
		func(c *client, args []string) error {
			return c.change(api.PauseQueue.Call(a.object(args[0])))
		})
}

func (a *app) resumeQueue() *cobra.Command {
	return a.verb("resume NAME", "Deliver the messages of a paused queue again", 1, 1, func(c *client, args []string) error {
		return c.change(api.ResumeQueue.Call(a.object(args[0])))
	})
}
