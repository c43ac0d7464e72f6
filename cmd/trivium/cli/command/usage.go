package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
)

// Usagef returns an error that ends the program with the exit code for wrong usage.
func Usagef(format string, args ...any) error {
	return apiclient.UsageError{Err: fmt.Errorf(format, args...)}
}

// WrongArguments returns the error for a wrong number of arguments, with the first example of the command.
func WrongArguments(cmd *cobra.Command) error {
	if example, _, _ := strings.Cut(cmd.Example, "\n"); example != "" {
		return Usagef("usage: %s\nFor example:\n%s", cmd.UseLine(), example)
	}
	return Usagef("usage: %s", cmd.UseLine())
}

// nameArguments lists the positional arguments that must not be empty, because an empty path segment would address a
// different resource.
var nameArguments = []string{"NAME", "USER", "EXCHANGE", "QUEUE", "CLIENT-ID"}

// checkNames refuses empty names.
func checkNames(cmd *cobra.Command, args []string) error {
	labels := strings.Fields(cmd.Use)[1:]
	for i, arg := range args {
		if i == len(labels) {
			break
		}

		label := strings.Trim(labels[i], "[]")
		isInBody := label == "EXCHANGE" && CommandPath(cmd) == "topic-permission set"
		if arg == "" && slices.Contains(nameArguments, label) && !isInBody {
			return Usagef("%s: %s is empty", cmd.CommandPath(), label)
		}
	}
	if f := cmd.Flags().Lookup("tenant"); f != nil && f.Changed && f.Value.String() == "" {
		return Usagef("%s: --tenant is empty", cmd.CommandPath())
	}
	return nil
}

// NeedName requires NAME and at most maxArgs arguments in all.
func NeedName(maxArgs int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || len(args) > maxArgs {
			return WrongArguments(cmd)
		}
		return nil
	}
}

// KnownCommand rejects an unknown command and suggests similar ones.
func KnownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return Usagef("unknown command %q; %s", args[0], suggestCommand(cmd, args))
}

// suggestCommand says which subcommands of cmd the unknown one in args[0] may stand for.
func suggestCommand(cmd *cobra.Command, args []string) string {
	if len(args) > 1 { // other tools put the verb first, as in "list queues"
		swapped := []string{strings.TrimSuffix(args[1], "s"), args[0]}
		if meant, rest, _ := cmd.Find(swapped); len(rest) == 0 {
			return "did you mean " + CommandPath(meant) + "?"
		}
	}

	cmd.SuggestionsMinimumDistance = 2
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 {
		return "did you mean " + strings.Join(similar, " or ") + "?"
	}
	return "see `" + cmd.CommandPath() + " --help`"
}

// NoArgs refuses stray arguments with the usage exit code.
func NoArgs(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return apiclient.UsageError{Err: fmt.Errorf("unexpected argument %q", args[0])}
	}
	return nil
}
