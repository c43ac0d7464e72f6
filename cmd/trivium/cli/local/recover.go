package local

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/server"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/vfs"
)

func recoverCommand(out io.Writer) *cobra.Command {
	var data string
	var node int
	var check, accept, force, lift, yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Check and repair the data directory of a stopped node",
		Long: "Check and repair the data directory of a stopped node.\n" +
			"\n" +
			"--check reports corrupt files and the data that a repair would lose.\n" +
			"\n" +
			"--accept-loss makes the node able to start again. Intact data is kept; corrupt files and a\n" +
			"report are moved to lost+TIME in the data directory.\n" +
			"\n" +
			"--force-new-cluster turns a node whose cluster has permanently lost its quorum into a new\n" +
			"single-node cluster. Data that only the other nodes had is lost, and they stop when they meet\n" +
			"this node. Without --yes it only shows what it would give up.\n" +
			"\n" +
			"--lift-fence lets a node serve again whose cluster was replaced by a promoted or recovered\n" +
			"node, or has handed over to a standby that is lost. The cluster then removes that standby.\n" +
			"Requires --yes.",
		Args: command.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if lift && (check || accept || force) {
				return apiclient.UsageError{Err: errors.New("--lift-fence takes no other flags than --data and --yes")}
			}
			if !lift && check == (accept || force) {
				return apiclient.UsageError{
					Err: fmt.Errorf("specify either --check, or one or both of --accept-loss and --force-new-cluster"),
				}
			}

			dir, err := filepath.Abs(data)
			if err != nil {
				return err
			}
			if err := checkDataDir(dir); err != nil {
				return err
			}
			if lift {
				return keepOwner(dir, func() error { return liftFence(out, dir, yes) })
			}
			if force {
				return keepOwner(dir, func() error { return forceNewCluster(out, dir, accept, yes) })
			}

			var found datadir.Recovery
			err = keepOwner(dir, func() (err error) {
				found, err = datadir.Recover(vfs.OS(), dir, strconv.Itoa(node), accept, time.Now())
				return err
			})
			// The findings are printed before the error is looked at, because --check reports corruption as
			// an error.
			printFindings(out, found.Findings)

			switch {
			case err != nil:
				return server.Classify(err)
			case len(found.Findings) == 0:
				fmt.Fprintln(out, "no corruption found")
			default:
				fmt.Fprintf(out, "the node can start again; corrupt files were moved to %s\n", found.Aside)
			}
			return nil
		},
	}

	cmd.Flags().StringVar(&data, "data", "./data", "data `directory`")
	cmd.Flags().IntVar(&node, "node-id", 1, "node ID, used if node.json is lost")
	cmd.Flags().BoolVar(&check, "check", false, "report only; exit with code 1 if there is corruption")
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "discard corrupt data so that the node can start")
	cmd.Flags().BoolVar(&force, "force-new-cluster", false,
		"make this node a new single-node cluster after a permanent loss of quorum")
	cmd.Flags().BoolVar(&lift, "lift-fence", false, "let the node serve again although its cluster was replaced or has handed over")
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm --force-new-cluster or --lift-fence")
	return cmd
}

// checkDataDir rejects a directory that no node has used. Recovery would otherwise report
// everything as lost and turn it into a data directory.
func checkDataDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return apiclient.UsageError{Err: fmt.Errorf("--data: %w", err)}
	}
	for _, e := range entries {
		switch e.Name() {
		case "node.json", "wal", "catalog", "group-1", "kv":
			return nil
		}
	}
	return apiclient.UsageError{Err: fmt.Errorf("--data %s is not a Trivium data directory", dir)}
}

func printFindings(out io.Writer, list []datadir.Finding) {
	for _, f := range list {
		lost := f.Lost
		if lost == "" {
			lost = "nothing"
		}
		fmt.Fprintf(out, "%s\n  problem: %s\n  lost:    %s\n", f.File, f.What, lost)
	}
}

// forceNewCluster makes the node in dir the only member of a new cluster.
func forceNewCluster(out io.Writer, dir string, accept, yes bool) error {
	if !yes {
		preview, err := datadir.PreviewNewCluster(vfs.OS(), dir)
		if errors.Is(err, datadir.ErrRole) {
			return server.Classify(err)
		}
		printFindings(out, preview.Lacks)
		if len(preview.Others) > 0 {
			fmt.Fprintf(
				out,
				"node %s would leave cluster %s with nodes %s\n",
				preview.Node,
				preview.Former,
				strings.Join(preview.Others, ", "),
			)
			printIndexes(out, &preview)
		}
		if err != nil {
			fmt.Fprintln(out, err)
		}

		return apiclient.UsageError{
			Err: fmt.Errorf("--force-new-cluster loses confirmed data that this node lacks, and the other nodes can never rejoin; " +
				"if a majority of the voters can still be started, start them instead; otherwise add --yes"),
		}
	}

	r, err := datadir.ForceNewCluster(vfs.OS(), dir, accept, time.Now())
	printFindings(out, r.Findings)
	printFindings(out, r.Lacks)
	if r.Aside != "" {
		fmt.Fprintf(out, "corrupt files were moved to %s\n", r.Aside)
	}
	if err != nil {
		return server.Classify(err)
	}

	fmt.Fprintf(out, "node %s is now the only member of the new cluster %s; it left cluster %s with nodes %s\n",
		r.Node, r.Cluster, r.Former, strings.Join(r.Others, ", "))
	printIndexes(out, &r)

	fmt.Fprintln(out, "Writes confirmed after these indexes are lost. Unconfirmed writes that were in flight may be present.")
	fmt.Fprintln(out, "Never start the other nodes on their old data directories: they stop when they reach this node at its address, "+
		"but would form a second cluster until then. Join new nodes with empty directories.")
	return nil
}

// printIndexes says how far the node's logs reach.
func printIndexes(out io.Writer, r *datadir.NewCluster) {
	fmt.Fprintf(out, "it has metadata up to Raft index %d\n", r.Catalog)
	for _, id := range slices.Sorted(maps.Keys(r.Messages)) {
		fmt.Fprintf(out, "it has the messages and sessions of data group %d up to Raft index %d\n", id, r.Messages[id])
	}
}
