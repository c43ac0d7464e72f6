package remote

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func redriveMessages(a *command.App) *cobra.Command {
	var flags moveFlags
	var dryRun bool
	cmd := a.Verb("redrive NAME", "Send the dead letters in a queue back to the queues that they came from", 1, 1,
		func(c *command.Client, args []string) error {
			req := api.RedriveRequest{ObjectPath: a.Object(args[0]), StartOnce: flags.once}
			req.Body.Filter = flags.spec
			switch {
			case dryRun && flags.detach:
				return command.Usagef("give either --dry-run or --detach")
			case dryRun:
				return printRedrive(a, c, req)
			case a.MayAsk:
				if err := confirmRedrive(a, c, req); err != nil {
					return err
				}
			}
			return runMove(a, c, api.Redrive.Call(req), &flags)
		})

	flags.addTo(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "count the dead letters by where they came from, and send none back")
	cmd.Flags().Bool("yes", false, "do not ask before the redrive starts")
	return cmd
}

// countRedrive returns what a redrive would send back, and prints its warning.
func countRedrive(a *command.App, c *command.Client, req api.RedriveRequest) (*api.TransferCount, error) {
	req.Body.DryRun = true
	var planned api.StartedRedrive
	if err := c.Do(api.Redrive.Call(req), &planned); err != nil {
		return nil, err
	}
	sayWarning(a, planned.Warning)
	return planned.Count, nil
}

func printRedrive(a *command.App, c *command.Client, req api.RedriveRequest) error {
	count, err := countRedrive(a, c, req)
	if err != nil {
		return err
	}

	if a.Format != "table" {
		encoded, err := json.Marshal(count)
		if err != nil {
			return err
		}
		return a.PrintOne(encoded)
	}
	fmt.Fprintf(a.Out, "would send back %s\n", boundedCount(count, count.Messages))
	printDestinations(a.Out, count)
	return nil
}

// confirmRedrive asks whether to start. A user may redrive a queue without the right to search it, so a failed count is
// only named in the question.
func confirmRedrive(a *command.App, c *command.Client, req api.RedriveRequest) error {
	count, err := countRedrive(a, c, req)
	if err != nil {
		return a.Confirm(fmt.Sprintf("The dead letters of '%s' could not be counted: %v. Send them back?", req.Name, err))
	}
	printDestinations(a.ErrOut, count)
	return a.Confirm(fmt.Sprintf("Send back %s of '%s'?", boundedCount(count, count.Messages), req.Name))
}

func printDestinations(w io.Writer, count *api.TransferCount) {
	for _, d := range count.Destinations {
		fmt.Fprintf(w, "  %s to %s '%s'\n", boundedCount(count, d.Messages), d.Kind, command.Cell(d.Name))
	}
	if count.MoreDestinations > 0 {
		fmt.Fprintf(w, "  and the others to %d more\n", count.MoreDestinations)
	}
	if count.Staying > 0 {
		fmt.Fprintf(w, "  leaving %s that a consumer holds, or that came from no other queue\n", boundedCount(count, count.Staying))
	}
}
