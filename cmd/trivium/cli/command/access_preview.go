package command

import (
	"fmt"

	"github.com/spf13/cobra"
)

// accessPreview collects the objects that stop working when a command takes rights away. Some objects, such as routes
// and shovels, act with the permissions of a user, and stop when that user loses those permissions.
type accessPreview struct {
	DryRun bool // the changes are not made
	stops  RawList
}

// OwnedColumns show the objects that act with a user's permissions.
var OwnedColumns = []Column{{"tenant", "vhost"}, {"kind", "kind"}, {"name", "name"}, {"user", "user"}, {"effect", "effect"}}

// AccessVerb returns an API command that may take rights away. In addition to what Verb provides, the command lists the
// bindings, logs, routes, shovels and dead letters that stop as a result, and has the flag --dry-run.
func (a *App) AccessVerb(use, short string, minArgs, maxArgs int, run func(c *Client, args []string) error) *cobra.Command {
	var preview accessPreview
	cmd := a.Verb(use, short, minArgs, maxArgs, func(c *Client, args []string) error {
		c.Preview = &preview
		if err := run(c, args); err != nil {
			return err
		}

		switch {
		case len(preview.stops) > 0, preview.DryRun && a.Format != "table":
			return a.Print(preview.stops, OwnedColumns)
		case preview.DryRun:
			fmt.Fprintln(a.Out, "No binding, exchange log, route, shovel or dead letter would stop.")
		}
		return nil
	})

	cmd.Flags().BoolVar(&preview.DryRun, "dry-run", false, "change nothing, and only list what would stop")
	return cmd
}
