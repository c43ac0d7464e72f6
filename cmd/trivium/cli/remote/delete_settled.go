package remote

import (
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// deleteSettled is a subcommand of both queue and topic.
func deleteSettled(a *command.App) *cobra.Command {
	var force, dryRun bool
	cmd := a.Verb("delete-settled NAME", "Delete the records that all share groups have acknowledged", 1, 1,
		func(c *command.Client, args []string) error {
			call := api.DeleteSettled.Call(api.DeleteSettledRequest{ObjectPath: a.Object(args[0]), Force: force})
			if dryRun {
				call = api.GetSettled.Call(a.Object(args[0]))
			}

			var result api.SettledRecords
			if err := c.Discard(call, &result); err != nil {
				return err
			}
			return printSettled(a, result)
		})

	cmd.Long = "Delete the oldest records of a queue or topic, up to the first that one of its share groups has not acknowledged.\n" +
		"The command says how many settled records stay behind that message.\n" +
		"Deleted records can no longer be replayed. " +
		"If Kafka groups or streams would lose records, the command names them and deletes nothing."
	cmd.Flags().BoolVar(&force, "force", false, "delete even if Kafka groups or streams lose records")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show what would be deleted")
	return cmd
}

// printSettled prints the result of delete-settled. After a table, it explains in sentences which records stay.
func printSettled(a *command.App, result api.SettledRecords) error {
	if result.Kept != nil && a.Format == "table" {
		defer a.Say("%s", result.Kept.Explanation)
		result.Kept = nil
	}

	encoded, err := json.Marshal(result)
	if err != nil {
		return err
	}
	return a.PrintOne(encoded)
}
