package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/server"
	"github.com/trivium-mq/trivium/kernel/node/standby"
	"github.com/trivium-mq/trivium/storage/vfs"
)

func promoteCommand(out io.Writer) *cobra.Command {
	var data string
	var request standby.Request
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Make the standby on this machine serve clients in place of its cluster",
		Long: "Make the standby on this machine serve clients in place of its cluster.\n" +
			"\n" +
			"Without flags this is a planned switch, which loses nothing: the cluster ends its writes, hands\n" +
			"over, and stops. If the cluster does not answer, the command changes nothing, and prints the\n" +
			"time that the standby has reached. --accept-loss then gives up what was confirmed after it,\n" +
			"but tries the planned switch first if the cluster answers within ten seconds.\n" +
			"\n" +
			"Until the handover, Ctrl-C cancels the switch, and the cluster goes on.",
		Example: "  trivium promote --data /var/lib/trivium",
		Args:    command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("drill") && request.Drill == "" { // an unset variable must not start a real switch
				return apiclient.UsageError{Err: errors.New("--drill needs a directory")}
			}
			if request.Latest && !request.AcceptLoss && request.Drill == "" {
				return command.Usagef("--latest needs --accept-loss or --drill")
			}
			if err := checkDataDir(data); err != nil {
				return err
			}
			if request.Drill != "" {
				if request.Drill, err = filepath.Abs(request.Drill); err != nil {
					return err
				}
			}

			return keepOwner(data, func() error { return promote(cmd.Context(), out, data, request) })
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&data, "data", "./data", "data `directory` of the standby")
	flags.BoolVar(
		&request.AcceptLoss,
		"accept-loss",
		false,
		"promote even if the planned switch is not possible, and lose what the standby lacks",
	)
	flags.BoolVar(&request.Latest, "latest", false, "keep all that has arrived, although the data groups then end at different times")
	flags.StringVar(&request.Drill, "drill", "", "promote a copy in this new `directory`, and go on as a standby")
	return cmd
}

// promote submits a request for the standby in dir, and prints its phases and its outcome.
func promote(ctx context.Context, out io.Writer, dir string, request standby.Request) error {
	ctx, stop := command.CatchInterrupt(ctx)
	defer stop()
	defer context.AfterFunc(ctx, func() {
		fmt.Fprintln(os.Stderr, "interrupted; waiting for the outcome (interrupt again to exit at once)")
	})()

	report := func(lines string) {
		for line := range strings.Lines(lines) {
			fmt.Fprintln(out, command.Cell(strings.TrimSuffix(line, "\n")))
		}
	}
	err := standby.Submit(ctx, dir, request, server.DrillChanges, report)
	switch {
	case err != nil && ctx.Err() != nil:
		return command.InterruptedError{Err: err}
	case err != nil:
		return server.Classify(err)
	case request.Drill == "" && ctx.Err() != nil:
		report("The interruption came too late: this node is promoted, and replaces the old cluster.\n")
	case request.Drill != "":
		instructions, err := server.DrillInstructions(dir, request.Drill)
		if err != nil {
			return fmt.Errorf(
				"the copy is ready, but its command is unknown; start it with the standby's settings and other ports: %w",
				err,
			)
		}
		report(instructions)
	}
	return nil
}

// liftFence lets the stopped node in dir serve again after its cluster was replaced or sealed.
func liftFence(out io.Writer, dir string, yes bool) error {
	if !yes {
		return apiclient.UsageError{
			Err: errors.New("--lift-fence lets this cluster confirm messages again, although another node has replaced it or may do so; " +
				"if that node serves too, the two have different data, which cannot be merged; stop it for good, and add --yes"),
		}
	}

	found, err := standby.Lift(vfs.OS(), dir)
	switch {
	case err != nil:
		return server.Classify(err)
	case found:
		fmt.Fprintln(
			out,
			"the node can serve again; repeat this on the other nodes, and start them; the end of a seal also removes the standby; "+
				"if `trivium cluster status` still lists the node that had replaced them, remove it",
		)
	default:
		fmt.Fprintln(out, "the node has no fence and no seal; nothing was changed")
	}
	return nil
}
