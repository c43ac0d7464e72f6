package remote

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// clusterInfo adds to the cluster status the questions that commands ask about it.
type clusterInfo api.Cluster

func clusterCommand(a *command.App, certs *cobra.Command) *cobra.Command {
	cmd := command.Noun("cluster", "Manage the cluster", clusterStatus(a), clusterRemove(a), clusterShrink(a), clusterDrain(a),
		clusterRebalance(a), clusterIsolate(a), clusterMove(a), clusterSettings(a), clusterSet(a),
		clusterForceQuorum(a), clusterVersion(a), clusterFinalize(a), certs)
	cmd.Long = "Manage the cluster. --url may name any node; every node serves clients.\n" +
		"\n" +
		"Raft group 0 is the catalog, which holds the metadata. The other groups hold the messages. Each\n" +
		"group has its own replicas and its own leader."
	return cmd
}

func clusterStatus(a *command.App) *cobra.Command {
	var wait bool
	cmd := a.Verb("status", "Show the nodes and Raft groups", 0, 0, func(c *command.Client, _ []string) error {
		var raw json.RawMessage
		var err error
		if wait {
			err = awaitHealthy(c)
		}
		if err == nil {
			err = c.Do(command.ClusterStatusCall, &raw)
		}
		if apiclient.IsNotFound(err) {
			return printSingleNode(a, c, err)
		}
		if err != nil {
			return err
		}

		print := func(raw json.RawMessage) error { return printCluster(a, raw) }
		if a.Format != "table" {
			print = a.PrintOne
		}
		if err := print(raw); err != nil {
			return err
		}
		return checkQuorum(raw)
	})
	cmd.Flags().BoolVar(&wait, "wait", false,
		"first wait until every group has a leader and its replicas, and all nodes are reachable and caught up")
	return cmd
}

// printSingleNode prints the status of a node without a cluster listener, which answers the request for the cluster
// status with 404. notFound is that error, and is returned if the URL does not lead to a node at all.
func printSingleNode(a *command.App, c *command.Client, notFound error) error {
	if err := c.Do(api.CheckInService.Call(command.NoParameters), nil); apiclient.IsNotFound(err) {
		return notFound
	} else if err != nil {
		return err
	}
	return a.PrintOne(json.RawMessage(`{"state": "ready", "clustering": "disabled: the node was started without --cluster"}`))
}

// checkQuorum returns an error if the queried node cannot reach a majority of the voters
// of some Raft group. No write can be confirmed then, whatever the node states are.
func checkQuorum(raw json.RawMessage) error {
	var info clusterInfo
	if err := json.Unmarshal(raw, &info); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	reached := map[string]bool{}
	for _, n := range info.Nodes {
		reached[n.Name] = n.State != kernel.NodeUnreachable && n.State != kernel.NodeRefused
	}

	for _, g := range info.Groups {
		var down []string
		for _, voter := range g.Voters {
			if !reached[voter] {
				down = append(down, voter)
			}
		}
		if up, need := len(g.Voters)-len(down), len(g.Voters)/2+1; len(g.Voters) > 0 && up < need {
			return fmt.Errorf("quorum lost in %s: node %s reaches %d of %d voters, %d needed; unreachable: %s",
				kernel.Location{Group: g.Group}, info.Node, up, len(g.Voters), need, strings.Join(down, ", "))
		}
	}
	return nil
}

// printCluster prints a status as tables.
func printCluster(a *command.App, raw json.RawMessage) error {
	var info clusterInfo
	var lists struct{ Nodes, Groups command.RawList }
	if err := json.Unmarshal(raw, &info); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}
	if err := json.Unmarshal(raw, &lists); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	fmt.Fprintf(a.Out, "cluster %s, as seen by node %s\n", command.Cell(info.Cluster), command.Cell(info.Node))
	if info.Version.Current != 0 {
		fmt.Fprintln(a.Out, versionText(&info.Version))
	}
	if info.Refused != "" {
		fmt.Fprintf(a.Out, "node %s is no longer a member: %s\n", command.Cell(info.Node), command.Cell(info.Refused))
	}

	for _, text := range info.ClockProblems {
		fmt.Fprintln(a.Out, command.Cell(text))
	}
	for _, n := range info.Nodes {
		for _, text := range n.Mismatches {
			fmt.Fprintf(a.Out, "settings mismatch on node %s: %s\n", command.Cell(n.Name), command.Cell(text))
		}
	}

	fmt.Fprintln(a.Out)
	columns := []command.Column{{"node", "name"}, {"state", "state"}, {"leads", "leads"}, {"draining", "draining"},
		{"disk low", "disk_low"}, {"disk slow", "disk_slow"}, {"address", "address"}, {"version", "version"}}
	if slices.ContainsFunc(info.Nodes, func(n api.ClusterNode) bool { return n.Zone != "" }) {
		columns = slices.Insert(columns, 1, command.Column{"zone", "zone"})
	}

	err := a.Print(lists.Nodes, columns)
	if err != nil {
		return err
	}

	if slices.ContainsFunc(info.Nodes, func(n api.ClusterNode) bool { return n.Load != api.Load{} }) {
		fmt.Fprintln(a.Out)
		if err := printLoads(a, info.Nodes); err != nil {
			return err
		}
	}

	fmt.Fprintln(a.Out)
	err = a.Print(lists.Groups,
		[]command.Column{{"data group", "data_group"}, {"leader", "leader"}, {"term", "term"}, {"commit", "commit"},
			{"voters", "voters"}, {"lagging", "lagging"}, {"learners", "learners"}, {"replicas", "replicas"}})
	if lines := info.progress(); err == nil && len(lines) > 0 {
		_, err = fmt.Fprintf(a.Out, "\n%s\n", strings.Join(lines, "\n"))
	}
	return err
}

// progress describes the balancing, the removals and the replicas that are catching up, one per line.
func (info *clusterInfo) progress() (lines []string) {
	lines = rebalanceProgress(&info.Rebalance)
	for i := range info.Standbys {
		lines = append(lines, standbyText(&info.Standbys[i]))
	}
	for _, n := range info.Nodes {
		if n.Removal != nil {
			lines = append(lines, fmt.Sprintf("node %s is being removed: %s", command.Cell(n.Name), removalText(n.Removal)))
		}
		if n.State == kernel.NodeUnreachable || n.State == kernel.NodeRefused {
			continue
		}
		for _, r := range n.Replicas {
			switch {
			case r.Leads && !r.FullyReplicated:
				lines = append(lines, fmt.Sprintf("node %s leads %s, but lacks some of its segments; see `trivium status`",
					command.Cell(n.Name), kernel.Location{Group: r.Group}))
			case r.Behind || !r.FullyReplicated:
				lines = append(lines, fmt.Sprintf("node %s is catching up with %s: %s",
					command.Cell(n.Name), kernel.Location{Group: r.Group}, remaining(r.Lag, r.MissingBytes)))
			}
		}
	}
	return lines
}

// remaining describes what a replica has yet to copy.
func remaining(entries uint64, bytes int64) string {
	return fmt.Sprintf("%d log entries and %s of segments remain", entries, humanize.IBytes(uint64(bytes)))
}

func clusterDrain(a *command.App) *cobra.Command {
	var wait, undo, force bool
	cmd := a.Verb("drain NODE", "Move leadership away from a node before maintenance", 1, 1,
		func(c *command.Client, args []string) error {
			node, start := api.NodePath{Node: args[0]}, time.Now()
			result := map[string]any{"node": args[0], "draining": !undo}
			if undo {
				if err := c.Change(api.UndrainNode.Call(node)); err != nil {
					return err
				}
				return report(a, start, result, "node %s can become leader again", command.Cell(args[0]))
			}

			if wait {
				if err := checkSuccessor(c, args[0]); err != nil {
					return err
				}
			}
			if err := c.Change(api.DrainNode.Call(api.ChangeNodeRequest{NodePath: node, Force: force})); err != nil {
				return err
			}
			if !wait {
				return report(a, start, result, "node %s is draining", command.Cell(args[0]))
			}
			if err := awaitDrained(c, args[0]); err != nil {
				return err
			}
			result["leads"] = []uint32{}
			return report(a, start, result, "node %s is drained", command.Cell(args[0]))
		})

	cmd.Long = "Move leadership away from a node, for example before maintenance. The node does not become\n" +
		"leader again until --undo. Its clients stay connected. Publishes to the groups that it led\n" +
		"pause briefly.\n" +
		"\n" +
		"The drain is refused if stopping the node would leave a Raft group without a majority of voters\n" +
		"that are reachable and caught up, or if all other nodes are drained."

	cmd.Flags().BoolVar(&force, "force", false, "drain the node even if a Raft group needs it for its quorum, or no node can take over")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node leads no Raft group and other nodes have taken over")
	cmd.Flags().BoolVar(&undo, "undo", false, "allow the node to become leader again")
	return cmd
}

func clusterMove(a *command.App) *cobra.Command {
	var wait bool
	cmd := a.Verb("move GROUP NODE", "Transfer the leadership of a Raft group to a node", 2, 2,
		func(c *command.Client, args []string) error {
			group, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return command.Usagef("%q is not the number of a data group, or 0 for the catalog", args[0])
			}

			start := time.Now()
			move := api.MoveLeaderRequest{
				DataGroupPath: api.DataGroupPath{Group: uint32(group)},
				Body:          api.LeaderSettings{Node: args[1]},
			}
			if err := c.Change(api.MoveLeader.Call(move)); err != nil {
				return err
			}

			if wait {
				if err := awaitLeader(c, uint32(group), args[1]); err != nil {
					return err
				}
			}
			return report(a, start, map[string]any{"data_group": group, "leader": args[1]}, "node %s is the leader of %s",
				command.Cell(args[1]), kernel.Location{Group: uint32(group)})
		})

	cmd.Long = "Transfer the leadership of a Raft group to one of its voters. The node stays the preferred\n" +
		"leader of a data group until `trivium cluster rebalance`."
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the queried node knows the new leader")
	return cmd
}

// report prints the outcome and duration of a cluster change: text for table output,
// result for JSON and YAML.
func report(a *command.App, start time.Time, result map[string]any, text string, args ...any) error {
	seconds := time.Since(start).Seconds()
	if a.Format == "table" {
		a.Say(text+", %.2f s", append(args, seconds)...)
		return nil
	}
	result["seconds"] = seconds
	raw, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return a.PrintOne(raw)
}

// standbyText describes a standby in one line.
func standbyText(s *api.Standby) string {
	text := fmt.Sprintf("standby %s is %s", s.Name, s.State)
	if s.Behind >= 0 {
		text += fmt.Sprintf(", %.1f s behind", float64(s.Behind)/1000)
	}
	if s.Waiting != "" {
		text += ": " + s.Waiting
	}
	if s.Switch != "" {
		text += "; the cluster is switching to it (" + s.Switch + ")"
	}
	return command.Cell(strings.Join(append([]string{text}, s.Warnings...), "; "))
}
