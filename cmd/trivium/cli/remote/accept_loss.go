package remote

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func lossText(l api.Loss) string {
	if l.LostOffsets == nil || l.Messages == 0 {
		return fmt.Sprintf("no known messages, in %s", command.Cell(l.Object))
	}
	return fmt.Sprintf("%d messages of %s (tenant %s, partition %d, offsets %d to %d), in %s",
		l.Messages, command.Cell(l.Topic), command.Cell(l.VHost), l.Partition, l.First, l.Last, command.Cell(l.Object))
}

var lossColumns = []command.Column{
	{"tenant", "vhost"}, {"topic", "topic"}, {"partition", "partition"}, {"first", "first_offset"}, {"last", "last_offset"},
	{"messages", "messages"}, {"segment", "object"}, {"cause", "cause"},
}

func acceptLossCommand(a *command.App) *cobra.Command {
	var yes bool
	cmd := a.Verb("accept-loss", "List the messages that cannot be read, or give them up so that their readers continue", 0, 0,
		func(c *command.Client, _ []string) error {
			if !yes {
				return listLosses(a, c)
			}

			warnOfSilentStandby(a, c)
			var rows command.RawList
			if err := c.DoWithProgress(
				api.AcceptLosses.Call(command.NoParameters),
				&rows,
				apiclient.NewProgress("rewriting", apiclient.Sizes),
			); err != nil {
				return err
			}
			if len(rows) == 0 {
				a.Say("No message is unreadable, so nothing was given up.")
			} else {
				a.Say("Gave up the unreadable messages (ranges: %d).", len(rows))
			}
			return a.Print(rows, lossColumns)
		})
	cmd.Long = "Lists the messages of which no replica and no bucket has a readable copy, and fails if there are any.\n" +
		"With --yes it tries to read them once more, and gives the rest up on all replicas, which cannot be undone."
	cmd.Flags().BoolVar(&yes, "yes", false, "give the listed messages up")
	return cmd
}

// listLosses prints what accept-loss would give up.
func listLosses(a *command.App, c *command.Client) error {
	var rows command.RawList
	if err := c.Do(api.ListLosses.Call(command.NoParameters), &rows); err != nil {
		return err
	}
	if err := a.Print(rows, lossColumns); err != nil || len(rows) == 0 {
		return err
	}
	warnOfSilentStandby(a, c)
	return errors.New(
		"nothing was changed; readers wait until these messages can be read, or you give them up with --yes, which cannot be undone")
}

// warnOfSilentStandby names a standby that could not be asked for a copy of unreadable messages.
func warnOfSilentStandby(a *command.App, c *command.Client) {
	var cluster api.Cluster
	_ = c.Do(api.GetCluster.Call(command.NoParameters), &cluster) // the losses are listed regardless
	for _, s := range cluster.Standbys {
		if s.State == string(kernel.StandbyUnreachable) {
			a.Say("Standby %s did not answer, and may have an intact copy.", command.Cell(s.Name))
		}
	}
}
