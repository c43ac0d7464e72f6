package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
)

// errDiffers ends `definitions diff` with the exit code 1.
var errDiffers = errors.New("the cluster differs from the file")

var pruneUsage = "`kinds` of objects that only the cluster has, in the file's tenants: " +
	strings.Join(definitions.PruneKinds, ", ")

func diffCommand(a *command.App) *cobra.Command {
	var prune []string
	cmd := a.Verb("diff FILE", "Show how the cluster differs from a definitions file; - reads standard input", 1, 1,
		func(c *command.Client, args []string) error {
			req, err := diffRequest(a, args[0], prune)
			if err != nil {
				return err
			}
			comparison, err := c.Compare(req, false)
			if err != nil {
				return err
			}

			if err := printComparison(a, comparison, prune); err != nil {
				return err
			}
			return checkEqual(comparison)
		})

	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		if err != nil && !errors.Is(err, errDiffers) {
			return apiclient.UsageError{Err: err} // as in diff(1), any trouble has the exit code 2
		}
		return err
	}
	cmd.Long = cmd.Short + `.
The file is YAML or JSON. A field that a listed object omits means its default; secrets, owners and pauses stay.
As with diff, the exit code is 0 without differences, 1 with differences, and 2 if the comparison has failed.`
	cmd.Example = "  trivium definitions diff broker.yaml --prune users,rights,policies,bindings"
	cmd.Flags().StringSliceVar(&prune, "prune", nil, "also count as differences these "+pruneUsage)
	return cmd
}

// checkEqual returns an error unless the cluster is what the file says.
func checkEqual(comparison *api.DefinitionsComparison) error {
	switch spared := countSpared(comparison); {
	case len(comparison.Problems) > 0:
		return fmt.Errorf("the file is invalid (problems: %d)", len(comparison.Problems))
	case spared > 0:
		return fmt.Errorf("%w (changes: %d, spared: %d)", errDiffers, len(comparison.Changes), spared)
	case len(comparison.Changes) > 0:
		return fmt.Errorf("%w (changes: %d)", errDiffers, len(comparison.Changes))
	}
	return nil
}

// countSpared returns the number of spared objects that count as differences.
func countSpared(comparison *api.DefinitionsComparison) (count int) {
	for _, u := range comparison.Unlisted {
		if u.Command != "" {
			count++
		}
	}
	return count
}

func applyCommand(a *command.App) *cobra.Command {
	var prune []string
	var yes bool
	cmd := a.Verb("apply FILE", "Change the cluster to what a definitions file says; - reads standard input", 1, 1,
		func(c *command.Client, args []string) error {
			req, err := diffRequest(a, args[0], prune)
			if err != nil {
				return err
			}
			plan, err := c.Compare(req, false)
			if err != nil {
				return err
			}

			if err := printComparison(a, plan, prune); err != nil {
				return err
			}
			if err := plan.Refusal(); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
			if plan.Confirmation != "" && !yes {
				if err := confirmRisks(a, args[0] != "-"); err != nil {
					return err
				}
			}
			return applyPlan(a, c, req, plan)
		})

	cmd.Long = cmd.Short + `.
The command shows its plan, and changes nothing if one change cannot be made in place, such as a queue's type.
It asks before changes that can discard messages, change rights or lift a restriction. It never deletes a queue,
a topic, a shovel or a route; with --prune, an unlisted shovel or route is a spared difference.
It exits with 1 if --prune spares a difference. After an interruption, run it again.`
	cmd.Example = "  trivium definitions apply broker.yaml --prune users,rights,policies,bindings --yes"
	cmd.Flags().StringSliceVar(&prune, "prune", nil, "delete these "+pruneUsage+"; routes and shovels are only reported")
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm the changes that have a risk")
	return cmd
}

func applyPlan(a *command.App, c *command.Client, req api.DiffRequest, plan *api.DefinitionsComparison) error {
	result := "no changes"
	if len(plan.Changes) > 0 {
		var applied api.DefinitionsComparison
		call := api.ApplyDefinitions.Call(api.ApplyRequest{DiffRequest: req, Confirmation: plan.Confirmation})
		if err := c.DoWithProgress(call, &applied, apiclient.NewProgress("applying", apiclient.ObjectCount)); err != nil {
			return err
		}
		result = fmt.Sprintf("applied (changes: %d)", len(applied.Changes))
		if countSpared(&applied) > countSpared(plan) { // such as a shovel that was created since
			printUnlisted(applied.Unlisted, true)
		}
		plan = &applied
	}

	a.Say("%s", result)
	return checkEqual(&api.DefinitionsComparison{Unlisted: plan.Unlisted})
}

// confirmRisks asks the user to confirm a plan with risky changes, and returns an error unless the answer is yes.
// Standard input must be a terminal. isInputFree is false if the definitions were read from standard input.
func confirmRisks(a *command.App, isInputFree bool) error {
	if !isInputFree || !command.IsTerminal(a.In) {
		return errors.New("nothing was changed, because the plan has changes with a risk; --yes confirms them")
	}
	return a.Confirm("The plan has changes with a risk. Apply it?")
}

func diffRequest(a *command.App, path string, prune []string) (api.DiffRequest, error) {
	text, err := readDefinitions(a, path)
	return api.DiffRequest{TenantPath: a.ListedTenant(), Prune: strings.Join(prune, ","), Body: text}, err
}

// printComparison prints the changes. Problems, warnings and unlisted objects go to standard error, so that standard
// output is empty if the cluster matches the file.
func printComparison(a *command.App, comparison *api.DefinitionsComparison, prune []string) error {
	if a.Format != "table" {
		raw, err := json.Marshal(comparison)
		if err != nil {
			return fmt.Errorf("print: %w", err)
		}
		return a.PrintOne(raw)
	}

	line := func(format string, args ...any) {
		fmt.Fprintln(a.Out, command.Cell(apiclient.SayTenant(fmt.Sprintf(format, args...))))
	}
	for _, change := range comparison.Changes {
		line("%s %s", change.Action, apiclient.SayTenant(change.Object()))
		for _, difference := range change.Differences {
			line("    %s", difference)
		}
		for _, text := range change.Matches {
			line("    %s", text)
		}
		if change.Risk != "" {
			line("    risk: %s", change.Risk)
		}
		if change.Impossible != "" {
			line("    cannot be applied: %s", change.Impossible)
		}
	}
	for _, stop := range comparison.Stops {
		line("effect: %s", stop)
	}
	for _, loss := range comparison.Losses {
		line("effect: %s", loss)
	}

	for _, problem := range comparison.Problems {
		command.PrintNotice("problem", problem.String())
	}
	for _, warning := range comparison.Warnings {
		command.PrintNotice("warning", warning.String())
	}
	printUnlisted(comparison.Unlisted, len(prune) > 0)
	return nil
}

// printUnlisted prints the objects that the cluster has and the file lacks, if --prune would delete them. If withSpared
// is set, it also prints the objects that --prune keeps, with the reason.
func printUnlisted(list []api.UnlistedObject, withSpared bool) {
	for _, u := range list {
		switch {
		case u.Prune != "":
			command.PrintNotice("not in the file", fmt.Sprintf("%s; `definitions apply --prune %s` deletes it", u.Object(), u.Prune))
		case u.Command != "":
			command.PrintNotice("spared",
				fmt.Sprintf("%s: %s; this is a difference, so list it or run `%s`", u.Object(), u.Spared, u.Command))
		case withSpared:
			command.PrintNotice("spared", fmt.Sprintf("%s: %s", u.Object(), u.Spared))
		}
	}
}
