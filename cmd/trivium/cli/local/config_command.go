package local

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

func configCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Create, check or show the configuration",
		Args:  command.KnownCommand,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(configInitCommand(), configCheckCommand(), configShowCommand())
	return cmd
}

func configCheckCommand() *cobra.Command {
	var flags config.Flags
	var allowWarnings bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Validate the configuration",
		Long: "List every problem that `serve` would find with the same file, environment and flags. No socket\n" +
			"or data directory is opened. As root, the command also checks that the owner of the data directory\n" +
			"can read the files that the settings name.",
		Args: command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			loaded, err := config.Load(&flags, os.Environ())
			if unreadable := checkServiceFiles(cmd.Context(), loaded); len(unreadable) > 0 {
				problems, _ := errors.AsType[config.Problems](err)
				err = append(problems, unreadable...)
			}
			return printProblems(cmd.OutOrStdout(), err, allowWarnings)
		},
	}

	addSettingFlags(cmd, &flags)
	cmd.Flags().BoolVar(&allowWarnings, "allow-warnings", false, "succeed if the node would start despite the problems")
	return cmd
}

// printProblems prints the problems in err, one per line, and fails unless all are allowed.
func printProblems(w io.Writer, err error, allowWarnings bool) error {
	problems, ok := errors.AsType[config.Problems](err)
	if !ok {
		_, err := fmt.Fprintln(w, "ok")
		return err
	}

	for _, p := range problems {
		if _, err := fmt.Fprintln(w, p); err != nil {
			return err
		}
	}

	if allowWarnings && problems.Fatal() == nil {
		return nil
	}
	return fmt.Errorf("configuration problems found: %d", len(problems))
}

func configShowCommand() *cobra.Command {
	var flags config.Flags
	output := "yaml"
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show all settings and the origin of each value",
		Args:  command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if output != "yaml" && output != "json" {
				return apiclient.UsageError{Err: fmt.Errorf("--output: %q is neither yaml nor json", output)}
			}
			loaded, err := config.Load(&flags, os.Environ())
			if problems, ok := errors.AsType[config.Problems](err); ok {
				err = problems.Fatal()
			}
			for _, warning := range loaded.Warnings {
				command.PrintWarning(warning.String())
			}

			if output == "json" {
				return errors.Join(loaded.WriteJSON(cmd.OutOrStdout()), err)
			}
			return errors.Join(loaded.WriteYAML(cmd.OutOrStdout()), err)
		},
	}

	addSettingFlags(cmd, &flags)
	cmd.Annotations = map[string]string{command.FormatsAnnotation: "yaml json"}
	cmd.Flags().StringVarP(&output, "output", "o", output, "output `format`: yaml or json")
	return cmd
}
