package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// loadText describes the load.
func loadText(l api.Load) string {
	return fmt.Sprintf("%d queues, %d partitions, %d sessions, %s, %d messages/s",
		l.Queues, l.Partitions, l.Sessions, humanize.IBytes(uint64(l.Bytes)), l.MessageRate)
}

// stepText describes the step.
func stepText(s *api.Step) string {
	switch s.Kind {
	case kernel.RebalanceSplit:
		return fmt.Sprintf("split data group %d off data group %d (%v)", s.NewGroup, s.Group, loadText(s.Load))
	case kernel.RebalanceDelete:
		return fmt.Sprintf("delete the empty data group %d", s.Group)
	}
	text := fmt.Sprintf("move the %s of data group %d from node %s to node %s",
		command.Cell(string(s.Kind)), s.Group, command.Cell(s.From), command.Cell(s.To))
	if s.Kind == kernel.RebalanceReplica && s.Leader != "" {
		text += fmt.Sprintf(", and let node %s lead", command.Cell(s.Leader))
	}
	return fmt.Sprintf("%s (%v)", text, loadText(s.Load))
}

// rebalanceProgress describes the state of balancing in up to two lines. It returns no lines if the load is even and balancing
// is neither paused nor in progress.
func rebalanceProgress(r *api.Rebalance) (lines []string) {
	if r.Paused {
		lines = append(lines, "balancing is paused")
	}
	switch {
	case r.Step != nil:
		lines = append(lines, fmt.Sprintf("balancing, step %d: %v", r.Steps, stepText(r.Step)))
	case r.Active && r.Waiting != "":
		lines = append(lines, "balancing waits: "+command.Cell(r.Waiting))
	case r.Held != "":
		lines = append(lines, "balancing cannot go further: "+command.Cell(r.Held))
	case !r.Active && r.Imbalance != "":
		lines = append(lines, command.Cell(r.Imbalance)+"; if that lasts, run `trivium cluster rebalance`")
	}
	return lines
}

func clusterRebalance(a *command.App) *cobra.Command {
	var wait, dryRun, pause, resume, withdraw bool
	cmd := a.Verb("rebalance", "Balance the load of the nodes, show the plan, or pause balancing", 0, 0,
		func(c *command.Client, _ []string) error {
			start := time.Now()
			modes := slices.DeleteFunc([]bool{dryRun, pause, resume, wait, withdraw}, func(set bool) bool { return !set })
			switch {
			case len(modes) > 1:
				return command.Usagef("give only one of --dry-run, --pause, --resume, --wait and --withdraw")
			case withdraw:
				if err := c.Change(api.WithdrawSplits.Call(command.NoParameters)); err != nil {
					return err
				}
				return report(a, start, map[string]any{"withdrawn": true},
					"the splits that were pending are withdrawn or complete")
			case dryRun:
				return printPlan(a, c)
			case pause:
				if err := c.Change(api.PauseRebalance.Call(command.NoParameters)); err != nil {
					return err
				}
				return report(a, start, map[string]any{"paused": true}, "balancing is paused")
			case resume:
				if err := c.Change(api.ResumeRebalance.Call(command.NoParameters)); err != nil {
					return err
				}
				return report(a, start, map[string]any{"paused": false}, "balancing is resumed")
			}

			return rebalance(a, c, wait)
		})

	cmd.Long = "Undo `trivium cluster move`, and balance the nodes now if their load is uneven. The cluster does\n" +
		"that by itself when nodes are added or removed, but not when its traffic changes. It splits or moves\n" +
		"one data group at a time, where the disks have room. Repairs and removals go on while balancing is paused."
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until every Raft group has a leader and the cluster has come to rest")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the steps and change nothing")
	cmd.Flags().BoolVar(&pause, "pause", false, "start no more steps until --resume")
	cmd.Flags().BoolVar(&resume, "resume", false, "undo --pause")
	cmd.Flags().BoolVar(&withdraw, "withdraw", false, "withdraw the splits that their data groups have not carried out yet")
	return cmd
}

func clusterIsolate(a *command.App) *cobra.Command {
	cmd := a.Verb("isolate NAME", "Give a queue or topic a data group of its own", 1, 1, func(c *command.Client, args []string) error {
		start := time.Now()
		name := api.ResourceName{VHost: a.SelectedTenant().VHost, Name: args[0]}
		var out api.Isolation
		if err := c.Do(api.Isolate.Call(api.IsolateRequest{Body: name}), &out); err != nil {
			return err
		}
		return report(a, start, map[string]any{"data_group": out.Group}, "%s is alone in data group %d", command.Cell(args[0]), out.Group)
	})
	cmd.Long = "Split a queue or topic off its data group, so that its traffic no longer delays its neighbours.\n" +
		"Nothing else is placed on the new group. Clients of the old group wait as for a change of the leader."
	return cmd
}

func rebalance(a *command.App, c *command.Client, wait bool) error {
	start := time.Now()
	var info clusterInfo
	if err := c.Do(api.StartRebalance.Call(command.NoParameters), &info); err != nil {
		return err
	}

	if wait {
		if err := awaitRest(c, &info); err != nil {
			return err
		}
	}

	leaders, text := map[uint32]string{}, []string{}
	for _, g := range info.Groups {
		leaders[g.Group], text = g.Leader, append(text, fmt.Sprintf("%d=%s", g.Group, command.Cell(g.Leader)))
	}
	lines := append(rebalanceProgress(&info.Rebalance), "leaders by data group: "+strings.Join(text, " "))
	return report(a, start, map[string]any{"leaders": leaders}, "%s", strings.Join(lines, "\n"))
}

// awaitRest polls the status into info until the cluster is at rest. It gives up only if balancing has been stalled in
// every sample for moveTimeout, and no step has started and no data was copied in that time. One sample proves nothing,
// because each split and each change of a leader leaves a group without a leader for a moment. Copying counts even
// without a step, because balancing first waits for the replicas that a new or replaced node must get.
func awaitRest(c *command.Client, info *clusterInfo) error {
	late := errors.New("late")
	for {
		steps, missing, stalled := info.Rebalance.Steps, info.missingBytes(), info.stalled()
		err := await(c, late, func(now *clusterInfo) bool {
			*info = *now
			progressed := info.Rebalance.Steps != steps || info.missingBytes() != missing
			return info.atRest() || progressed || info.stalled() != stalled
		})

		switch {
		case err == nil && info.atRest():
			return nil
		case err != nil && err != late:
			return err
		case err == nil || !stalled: // a step may copy data for a long time
		case info.led("") > 0:
			return fmt.Errorf("a Raft group has no leader after %v", moveTimeout)
		default:
			return fmt.Errorf("balancing still waits after %v: %s", moveTimeout, command.Cell(info.Rebalance.Waiting))
		}
	}
}

// atRest reports whether all groups have leaders, and balancing has ended, is paused, or waits for a drained node.
func (info *clusterInfo) atRest() bool {
	r := &info.Rebalance
	return info.led("") == 0 && (!r.Active || (r.Step == nil && (r.Paused || info.drained())))
}

// stalled reports whether a group has no leader, or balancing cannot start its next step.
func (info *clusterInfo) stalled() bool {
	r := &info.Rebalance
	return info.led("") > 0 || (r.Step == nil && r.Waiting != "")
}

// missingBytes returns the size of the segment files that all replicas have yet to fetch.
func (info *clusterInfo) missingBytes() (size int64) {
	for _, n := range info.Nodes {
		for _, r := range n.Replicas {
			size += r.MissingBytes
		}
	}
	return size
}

// drained reports whether any node is marked as draining.
func (info *clusterInfo) drained() bool {
	for _, n := range info.Nodes {
		if n.Draining {
			return true
		}
	}
	return false
}

func printPlan(a *command.App, c *command.Client) error {
	var raw json.RawMessage
	if err := c.Do(api.GetRebalancePlan.Call(command.NoParameters), &raw); err != nil {
		return err
	}
	if a.Format != "table" {
		return a.PrintOne(raw)
	}

	var plan api.RebalancePlan
	if err := json.Unmarshal(raw, &plan); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	if len(plan.Steps) == 0 && plan.Held == "" {
		fmt.Fprintln(a.Out, "no change would balance the cluster better")
	}
	for i, s := range plan.Steps {
		fmt.Fprintf(a.Out, "%d. %v\n", i+1, stepText(s))
	}
	if plan.Held != "" {
		fmt.Fprintln(a.Out, "further steps wait:", command.Cell(plan.Held))
	}
	return nil
}

// printLoads prints what each node leads and stores.
func printLoads(a *command.App, nodes []api.ClusterNode) error {
	var rows command.RawList
	for _, n := range nodes {
		l := n.Load
		row, err := json.Marshal(map[string]any{
			"node":         n.Name,
			"queues":       l.Queues,
			"partitions":   l.Partitions,
			"sessions":     l.Sessions,
			"rate":         l.MessageRate,
			"led_bytes":    l.Bytes,
			"stored_bytes": n.Stored,
		})
		if err != nil {
			return fmt.Errorf("print: %w", err)
		}
		rows = append(rows, row)
	}
	return a.Print(rows, []command.Column{{"node", "node"}, {"queues", "queues"}, {"partitions", "partitions"}, {"sessions", "sessions"},
		{"messages/s", "rate"}, {"led", "led_bytes"}, {"stored", "stored_bytes"}})
}
