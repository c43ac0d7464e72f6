package client

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/demo"
)

// maxDemoCount bounds the memory in which the demo checks its results.
const maxDemoCount = 1_000_000

// watchCount is the default count with --watch. A larger burst would set the scale of the console's charts, on which the
// live traffic would then be a flat line.
const watchCount = 30

func demoCommand() *cobra.Command {
	var options demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show the three protocols on one log, with a temporary broker",
		Long: "Start a broker with temporary data on loopback addresses. Publish over MQTT and consume over AMQP, let\n" +
			"workers of all three protocols share one queue, and replay over Kafka. The command checks each result.\n" +
			"It ignores the configuration file, the environment and the profiles.",
		Args: command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if options.Count < 1 || options.Count > maxDemoCount {
				return command.Usagef("--count must be from 1 to %d", maxDemoCount)
			}

			if options.Watch && !cmd.Flags().Changed("count") {
				options.Count = watchCount
			}

			signal.Ignore(syscall.SIGPIPE) // so that the data is also deleted in `trivium demo | head`
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			return demo.Run(ctx, cmd.OutOrStdout(), options)
		},
	}

	cmd.Flags().IntVar(&options.Count, "count", 10_000, "number of messages in each part; 30 with --watch")
	cmd.Flags().BoolVar(&options.Watch, "watch", false,
		"go on as a small live installation for the web console, until interrupted")
	return cmd
}
