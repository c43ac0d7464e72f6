package command

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// ignoredFlags says which of the common flags some commands would ignore, and why.
type ignoredFlags struct {
	// commands are paths such as "role delete". A path covers its subcommands too, so "role" means all role commands.
	commands []string
	except   []string
	flags    []string
	reason   string
}

var ignored = []ignoredFlags{
	{
		commands: []string{"user"},
		flags:    []string{"tenant"},
		reason: "users belong to no tenant, and a role gives its rights in every tenant that it names; " +
			"give a user rights in one tenant with `trivium rule allow NAME ... --tenant`",
	},
	{
		commands: []string{"role"},
		except:   []string{"role set", "role clear"},
		flags:    []string{"tenant"},
		reason: "roles belong to no tenant, so the command would apply to all of them; " +
			"`trivium rule list` and `trivium role clear` take one tenant",
	},
	{
		commands: []string{"identity"},
		flags:    []string{"tenant"},
		reason:   "identities belong to no tenant",
	},
	{
		commands: []string{"tenant"},
		flags:    []string{"tenant"},
		reason:   "a tenant is named by the argument",
	},
	{
		commands: []string{"connection close"},
		flags:    []string{"tenant"},
		reason:   "the name of a connection identifies it in the whole cluster",
	},
	{
		commands: []string{"cluster", "node", "backup", "tiered-storage", "accept-loss", "log-level", "debug"},
		except:   []string{"cluster isolate"},
		flags:    []string{"tenant"},
		reason:   "the command applies to all tenants",
	},
	{
		commands: []string{"cluster certs"},
		flags:    []string{"url", "user", "password", "password-file", "token", "profile", "ca-file"},
		reason:   "the command works offline",
	},
	{
		commands: []string{"cluster certs", "migrate", "debug", "retained delete", "tiered-storage relocate"},
		flags:    []string{"output"},
		reason:   "the command prints only text",
	},
}

// RefuseIgnoredFlags returns a usage error if the command line has a common flag that the command would ignore.
// A value from a profile is only a default, and is no error.
func RefuseIgnoredFlags(cmd *cobra.Command, _ []string) error {
	path := CommandPath(cmd)
	covers := func(command string) bool { return path == command || strings.HasPrefix(path, command+" ") }

	for _, entry := range ignored {
		applies := slices.ContainsFunc(entry.commands, covers) && !slices.ContainsFunc(entry.except, covers)
		if i := slices.IndexFunc(entry.flags, cmd.Flags().Changed); applies && i >= 0 {
			return Usagef("%s: --%s has no effect: %s", cmd.CommandPath(), entry.flags[i], entry.reason)
		}
	}

	if cmd.Flags().Changed("token") && cmd.Flags().Changed("user") {
		return Usagef("%s: --user has no effect with --token, which names its own user", cmd.CommandPath())
	}
	return nil
}
