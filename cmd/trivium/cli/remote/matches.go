package remote

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

// changeAndReport calls change, and then prints which existing objects the change matches. query is the request for
// that report. query is sent before the change, because the report compares the change with the previous state. If only
// query fails, the command prints a warning and succeeds.
func changeAndReport(a *command.App, c *command.Client, query api.Call, change func() error) error {
	var report api.MatchReport
	queryErr := c.Do(query, &report)
	if err := change(); err != nil {
		return err
	}

	if queryErr != nil {
		warnOfMissingReport(queryErr)
		return nil
	}
	printMatches(a, &report)
	return nil
}

// printMatches prints a report as sentences. With JSON or YAML output, the sentences go to standard error.
func printMatches(a *command.App, report *api.MatchReport) {
	out := a.Out
	if a.Format != "table" {
		out = os.Stderr
	}

	for _, m := range report.Matches {
		fmt.Fprintln(out, command.Cell(m.Text))
	}
	if report.Partial {
		fmt.Fprintln(out, "Not everything was examined, so more may match.")
	}
	for _, warning := range report.Warnings {
		command.PrintWarning(warning)
	}
}

// printPolicyMatches prints a report for a command that has no other output. It can therefore print the report itself
// as JSON or YAML. For table output it calls printMatches.
func printPolicyMatches(a *command.App, raw json.RawMessage) error {
	if a.Format != "table" {
		return a.PrintOne(raw)
	}

	var report api.MatchReport
	if err := json.Unmarshal(raw, &report); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}
	printMatches(a, &report)
	return nil
}

func warnOfMissingReport(err error) {
	command.PrintWarning(fmt.Sprintf("failed to find out what the change matches: %v", err))
}

// warnOfPatterns warns of regular expressions that look like globs or filters.
func warnOfPatterns(patterns ...string) {
	for _, warning := range match.PatternWarnings(patterns...) {
		command.PrintWarning(warning)
	}
}
