package cli

import (
	"encoding/json"
	"net/http"

	"github.com/spf13/cobra"
)

// deleteSettled is a subcommand of both queue and topic.
func (a *app) deleteSettled() *cobra.Command {
	var force, dryRun bool
	cmd := a.verb("delete-settled NAME", "Delete the records that all share groups have acknowledged", 1, 1, func(c *client, args []string) error {
		method, at := http.MethodDelete, a.tenantPath("topics", args[0], "settled")
		switch {
		case dryRun:
			method = http.MethodGet
		case force:
			at += "?force=true"
		}

		var result json.RawMessage
		if err := c.do(method, at, nil, &result, nil); err != nil {
			return err
		}
		return a.printOne(result)
	})

	cmd.Long = "Delete the oldest records of a queue or topic, up to the first that one of its share groups has not acknowledged.\n" +
		"They can no longer be replayed. If Kafka groups or streams would lose records, the command names them and deletes nothing."
	cmd.Flags().BoolVar(&force, "force", false, "delete even if Kafka groups or streams lose records")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show what would be deleted")
	return cmd
}
