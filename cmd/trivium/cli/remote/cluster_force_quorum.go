package remote

import (
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func clusterForceQuorum(a *command.App) *cobra.Command {
	var accept, empty bool
	cmd := a.Verb("force-quorum GROUP", "Continue a data group that has lost its quorum from a surviving replica", 1, 1,
		func(c *command.Client, args []string) error {
			group, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return command.Usagef("%q is not the number of a data group", args[0])
			}

			start := time.Now()
			recovery := api.RecoverGroupRequest{
				DataGroupPath: api.DataGroupPath{Group: uint32(group)},
				Body:          api.RecoverySettings{AcceptLoss: accept, StartEmpty: empty},
			}
			var from api.GroupRecovery
			if err := c.Do(api.RecoverGroup.Call(recovery), &from); err != nil {
				return err
			}

			result := map[string]any{"data_group": group, "node": from.Node, "index": from.Index}
			if empty {
				return report(a, start, result, "data group %d has started empty on node %s", group, command.Cell(from.Node))
			}
			return report(a, start, result, "data group %d continues from node %s at index %d", group, command.Cell(from.Node), from.Index)
		})

	cmd.Long = "Continue a data group that has lost its quorum from the reachable replica with the most data. The\n" +
		"other groups keep serving. Confirmed messages that this replica lacks are lost, even if the other\n" +
		"replicas return. Without --accept-loss the command names the replica and changes nothing.\n\n" +
		"If no reachable node has a replica, the command lists what the group has stored. With --start-empty\n" +
		"and --accept-loss it gives all of that up, and the group's queues and topics start empty."
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "proceed although confirmed messages may be lost")
	cmd.Flags().BoolVar(&empty, "start-empty", false, "give up a data group that has lost all its replicas")
	return cmd
}
