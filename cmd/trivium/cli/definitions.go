package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func (a *app) definitionsCommand() *cobra.Command {
	export := a.verb("export [FILE]", "Export users, tenants, permissions, queues, topics, exchanges, bindings, routes and policies", 0, 1, func(c *client, args []string) error {
		if len(args) > 0 && a.format == "yaml" {
			return usage("--output yaml has no effect with FILE, which is always JSON")
		}

		var all json.RawMessage
		if err := c.do(api.ExportDefinitions.Call(a.listedTenant()), &all); err != nil {
			return err
		}
		if len(args) == 0 {
			if a.format == "table" {
				return a.printJSON(all)
			}
			return a.printOne(all)
		}
		if err := os.WriteFile(args[0], append(all, '\n'), 0o600); err != nil { // the export contains password hashes
			return fmt.Errorf("write the definitions: %w", err)
		}
		return nil
	})

	var dryRun, skip bool
	restore := a.verb("import FILE", "Import definitions from Trivium or RabbitMQ; - reads standard input", 1, 1, func(c *client, args []string) error {
		var raw []byte
		var err error
		if args[0] == "-" {
			raw, err = io.ReadAll(a.in)
		} else {
			raw, err = os.ReadFile(args[0])
		}
		if err != nil {
			return UsageError{fmt.Errorf("read the definitions: %w", err)}
		}
		raw = definitions.TrimByteOrderMark(raw)
		if !json.Valid(raw) {
			return usage("%s is not JSON", args[0])
		}

		call := api.ImportDefinitions.Call(api.ImportRequest{
			TenantPath:      a.listedTenant(),
			DryRun:          dryRun,
			SkipUnsupported: skip,
			Body:            raw,
		})
		p := newProgress("importing", objectCount)
		var report json.RawMessage // an ordinary import has one only with warnings
		if err := c.doWithProgress(call, &report, p); err != nil || len(report) == 0 {
			return err
		}
		return a.printImportReport(report, dryRun, skip)
	})

	restore.Flags().BoolVar(&dryRun, "dry-run", false, "list every problem in the file and import nothing")
	restore.Flags().BoolVar(&skip, "skip-unsupported", false, "import the rest of a file that has problems, and list what is left out")
	return noun("definitions", "Export and import definitions", export, restore)
}

// printImportReport prints the problems in a definitions file. It returns an error for a
// dry run of an import that would be refused.
func (a *app) printImportReport(raw json.RawMessage, dryRun, skip bool) error {
	var report struct {
		Objects  map[string]int
		Problems rawList
		Warnings []definitions.Problem
	}
	if err := json.Unmarshal(raw, &report); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}
	for _, warning := range report.Warnings {
		fmt.Fprintln(os.Stderr, "trivium: warning:", cell(warning.String()))
	}

	objects, problems := 0, len(report.Problems)
	for _, n := range report.Objects {
		objects += n
	}

	var err error
	if a.format != "table" {
		err = a.printOne(raw)
	} else if problems > 0 {
		err = a.print(report.Problems, []column{{"kind", "kind"}, {"tenant", "vhost"}, {"name", "name"}, {"problem", "reason"}})
	}

	switch {
	case err != nil:
	case dryRun && !skip && problems > 0:
		err = fmt.Errorf("the import would be refused (problems: %d); --skip-unsupported imports the rest", problems)
	case a.format != "table":
	case dryRun:
		fmt.Fprintf(a.out, "would import %d objects and skip %d\n", objects, problems)
	default:
		fmt.Fprintf(a.out, "imported %d objects, skipped %d\n", objects, problems)
	}
	return err
}
