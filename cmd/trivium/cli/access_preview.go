package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// accessPreview collects the objects that stop working when a command takes rights away. Some objects, such as routes
// and shovels, act with the permissions of a user, and stop when that user loses those permissions.
type accessPreview struct {
	dryRun bool // the changes are not made
	stops  rawList
}

// ownedColumns show the objects that act with a user's permissions.
var ownedColumns = []column{{"tenant", "vhost"}, {"kind", "kind"}, {"name", "name"}, {"user", "user"}, {"effect", "effect"}}

// accessVerb returns an API command that may take rights away. In addition to what verb provides, the command lists the
// bindings, logs, routes, shovels and dead letters that stop as a result, and has the flag --dry-run.
func (a *app) accessVerb(use, short string, minArgs, maxArgs int, run func(c *client, args []string) error) *cobra.Command {
	var preview accessPreview
	cmd := a.verb(use, short, minArgs, maxArgs, func(c *client, args []string) error {
		c.preview = &preview
		if err := run(c, args); err != nil {
			return err
		}

		switch {
		case len(preview.stops) > 0, preview.dryRun && a.format != "table":
			return a.print(preview.stops, ownedColumns)
		case preview.dryRun:
			fmt.Fprintln(a.out, "No binding, exchange log, route, shovel or dead letter would stop.")
		}
		return nil
	})

	cmd.Flags().BoolVar(&preview.dryRun, "dry-run", false, "change nothing, and only list what would stop")
	return cmd
}
