// Package client has the commands that connect as a messaging client: pub, sub, bench and demo. It reads their flags,
// and leaves the protocols to the packages pubsub, bench and demo.
package client

import "github.com/spf13/cobra"

// Commands returns the commands of this package.
func Commands() []*cobra.Command {
	return []*cobra.Command{pubCommand(), subCommand(), benchCommand(), demoCommand()}
}
