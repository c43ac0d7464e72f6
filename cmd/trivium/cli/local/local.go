// Package local has the commands that run a node or work on its files: serve, config, recover, restore and promote.
// It also has the tools for setting a node up, which are health, hash-password and `cluster certs`.
package local

import (
	"io"

	"github.com/spf13/cobra"
)

// Commands returns the top-level commands of this package. Those that work on a data directory report to out.
func Commands(out io.Writer) []*cobra.Command {
	return []*cobra.Command{
		serveCommand(), healthCommand(), configCommand(), hashCommand(),
		recoverCommand(out), restoreCommand(out), promoteCommand(out),
	}
}
