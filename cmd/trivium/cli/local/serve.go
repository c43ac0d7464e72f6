package local

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/cmd/trivium/server"
)

func serveCommand() *cobra.Command {
	var flags config.Flags
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a broker node",
		Long: "Run a broker node. By default it listens on loopback addresses, stores data in ./data and\n" +
			"accepts the login guest/guest. The address `off` disables a listener.\n" +
			"For development and tests, use --dev.",
		Args: command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			loaded, err := config.Load(&flags, os.Environ())
			if problems, ok := errors.AsType[config.Problems](err); ok {
				if err := problems.Fatal(); err != nil {
					return apiclient.UsageError{Err: err}
				}
			}

			stderr := server.NewLogQueue(os.Stderr)
			cmd.Root().SetErr(stderr) // the last error must not block the exit either; Run flushes the queue
			return server.Run(loaded, stderr)
		},
	}
	addSettingFlags(cmd, &flags)
	return cmd
}
