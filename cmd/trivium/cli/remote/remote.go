// Package remote has the commands that work on a running cluster through its HTTP API, in a file for each resource.
package remote

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

// Commands returns the top-level commands of this package. certs becomes the subcommand `cluster certs`, which
// works on files.
func Commands(a *command.App, certs *cobra.Command) []*cobra.Command {
	return []*cobra.Command{
		queueCommand(a), exchangeCommand(a), bindingCommand(a), topicCommand(a), routeCommand(a), groupCommand(a),
		connectionCommand(a), channelCommand(a), consumerCommand(a),
		sessionCommand(a), transactionCommand(a), userCommand(a), tenantCommand(a),
		roleCommand(a), identityCommand(a), findCommand(a), explainCommand(a),
		permissionCommand(a), topicPermissionCommand(a), ruleCommand(a),
		policyCommand(a), quotaCommand(a), definitionsCommand(a), nodeCommand(a),
		clusterCommand(a, certs), tieredStorageCommand(a), acceptLossCommand(a),
		backupCommand(a), shovelCommand(a), logLevelCommand(a),
		traceCommand(a), debugCommand(a), statusCommand(a), retainedCommand(a), linkCommand(a),
	}
}

// withApp returns the function that a command runs, for a run that also needs the App.
func withApp(a *command.App, run func(*command.App, *command.Client, []string) error) func(*command.Client, []string) error {
	return func(c *command.Client, args []string) error { return run(a, c, args) }
}
