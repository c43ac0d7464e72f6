package remote

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// removalText describes what remains to be done.
func removalText(r *api.Removal) string {
	var groups, parts []string
	for _, id := range r.Groups {
		groups = append(groups, kernel.Location{Group: id}.String())
	}
	if len(groups) > 0 {
		parts = append(parts, "it is still in "+strings.Join(groups, ", "))
	}
	if r.Lag > 0 || r.MissingBytes > 0 {
		parts = append(parts, remaining(r.Lag, r.MissingBytes)+" to be copied")
	}

	if r.Blocked != "" {
		parts = append(parts, command.Cell(r.Blocked))
	}
	if len(parts) == 0 {
		return "waiting for the catalog"
	}
	return strings.Join(parts, "; ")
}

// warnOfRemoval warns if the cluster could not survive a failure without a node.
func warnOfRemoval(c *command.Client, removal api.ChangeNodeRequest) {
	var preview api.DiscardPreview
	_ = c.Do(api.StartRemoval.Call(removal).CountDiscards(), &preview) // the removal reports its own errors
	for _, d := range preview.Dependents {
		command.PrintWarning(command.DescribeDependent(d))
	}
}

func clusterRemove(a *command.App) *cobra.Command {
	var force, wait, cancel bool
	cmd := a.Verb("remove NODE", "Permanently remove a node", 1, 1, func(c *command.Client, args []string) error {
		node, start := args[0], time.Now()
		removal := api.ChangeNodeRequest{NodePath: api.NodePath{Node: node}, Force: force}
		if !cancel {
			warnOfRemoval(c, removal)
		}

		switch {
		case cancel:
			if err := c.Change(api.CancelRemoval.Call(removal.NodePath)); err != nil {
				return err
			}
			return report(a, start, map[string]any{"node": node, "removing": false}, "node %s stays in the cluster", command.Cell(node))
		case !wait:
			if err := c.Change(api.StartRemoval.Call(removal)); err != nil {
				return mayContinue(err)
			}
			return report(a, start, map[string]any{"node": node, "removing": true}, "node %s is being removed", command.Cell(node))
		}

		if err := removeAndWait(c, node, force); err != nil {
			return err
		}
		return report(a, start, map[string]any{"node": node, "removed": true}, "node %s removed", command.Cell(node))
	})

	cmd.Long = "Permanently remove a running or stopped node. Its replicas move to other nodes first. A running\n" +
		"node then stops and logs the reason. The node can rejoin only with an empty data directory.\n" +
		"\n" +
		"Once started, a removal continues without this command until it ends or is canceled with --cancel.\n" +
		"`trivium cluster status` shows its progress.\n" +
		"\n" +
		"The removal is refused, even with --force, unless the remaining reachable nodes form a quorum.\n" +
		"Remove failed nodes one at a time. If the quorum is already lost, use `trivium recover`."

	cmd.Flags().BoolVar(&force, "force", false, "remove the node even if no other reachable node has all data")
	cmd.Flags().BoolVar(&wait, "wait", true,
		"wait until the node has left all Raft groups, or the removal has made no progress for 30 s")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel the removal; the node gets replicas again")
	return cmd
}

// removeAndWait removes a node and shows the progress.
func removeAndWait(c *command.Client, node string, force bool) error {
	p := apiclient.NewProgress("removing node "+command.Cell(node), func(done, total int64) string {
		return fmt.Sprintf("it has left %d of %d Raft groups", done, total)
	})
	var pending api.Removal // the response has a body only if the removal has not ended
	removal := api.ChangeNodeRequest{NodePath: api.NodePath{Node: node}, Force: force}
	if err := c.DoWithProgress(api.RemoveNode.Call(removal), &pending, p); err != nil {
		return mayContinue(err)
	}
	if pending.Groups != nil {
		return fmt.Errorf("the removal of node %s is not finished and continues in the background: %v; "+
			"follow it with `trivium cluster status`, or cancel it with `%s`",
			command.Cell(node), removalText(&pending), kernel.Command("", []string{"cluster", "remove", "--cancel"}, node))
	}
	return nil
}

// mayContinue adds to a apiclient.ConnectError the warning that the removal may be running, because the node may have received
// the request. It returns other errors unchanged.
func mayContinue(err error) error {
	if _, lost := errors.AsType[apiclient.ConnectError](err); lost {
		return fmt.Errorf("%w; if the removal has started, it continues: check `trivium cluster status`", err)
	}
	return err
}
