package cli

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// problem is an element of GET /api/problems.
type problem struct{ Severity, Kind, VHost, Message, Advice string }

func (a *app) statusCommand() *cobra.Command {
	cmd := a.verb("status", "List what is wrong with the cluster, and what to do about it", 0, 0, func(c *client, _ []string) error {
		at := "problems"
		if a.tenant != "" {
			at = a.tenantPath(at)
		}
		var rows rawList
		if err := c.get(at, &rows); err != nil {
			return err
		}

		problems := make([]problem, len(rows))
		errors := 0
		for i := range rows {
			if err := json.Unmarshal(rows[i], &problems[i]); err != nil {
				return fmt.Errorf("unexpected response from the node: %w", err)
			}
			if problems[i].Severity == "error" {
				errors++
			}
		}

		if a.format == "table" {
			a.printProblems(problems)
		} else if err := a.print(rows, nil); err != nil {
			return err
		}
		if errors > 0 {
			return fmt.Errorf("errors: %d, warnings: %d", errors, len(problems)-errors)
		}
		return nil
	})

	cmd.Long = "List alarms, missing nodes and replicas, blocked shovels, routes and exchange logs, recent discards and\n" +
		"other problems, each with what to do. Exit with 1 if one of them is an error. Users without the\n" +
		"monitoring tag see the problems of their tenants."
	return cmd
}

func (a *app) printProblems(problems []problem) {
	if len(problems) == 0 {
		fmt.Fprintln(a.out, "No problems.")
	}
	for _, p := range problems {
		where := ""
		if p.VHost != "" {
			where = " in tenant " + cell(p.VHost)
		}
		fmt.Fprintf(a.out, "%s %s%s\n  %s\n  %s\n\n", strings.ToUpper(cell(p.Severity)), cell(p.Kind), where, cell(p.Message), cell(p.Advice))
	}
}
