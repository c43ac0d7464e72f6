package command

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// DamageError prints the names of damaged files, and returns an error if there are any.
func DamageError(files []string) error {
	for _, name := range files {
		fmt.Fprintf(os.Stderr, "trivium: %s is missing or corrupt\n", Cell(name))
	}
	if len(files) > 0 {
		return fmt.Errorf("the backup cannot be restored; damaged files: %d", len(files))
	}
	return nil
}

// PrintImportReport prints the problems in a definitions file, and returns the number of its warnings. It returns
// an error for a dry run of an import that would be refused.
func (a *App) PrintImportReport(raw json.RawMessage, dryRun, skip bool) (warnings int, err error) {
	var report struct {
		Objects  map[string]int
		Problems RawList
		Warnings []api.ImportProblem
	}
	if err := json.Unmarshal(raw, &report); err != nil {
		return 0, fmt.Errorf("unexpected response from the node: %w", err)
	}
	for _, warning := range report.Warnings {
		PrintNotice("warning", warning.String())
	}

	objects, problems := 0, len(report.Problems)
	for _, n := range report.Objects {
		objects += n
	}

	if a.Format != "table" {
		err = a.PrintOne(raw)
	} else if problems > 0 {
		err = a.Print(report.Problems, []Column{{"kind", "kind"}, {"tenant", "vhost"}, {"name", "name"}, {"problem", "reason"}})
	}

	switch {
	case err != nil:
	case dryRun && !skip && problems > 0:
		err = fmt.Errorf("the import would be refused (problems: %d); --skip-unsupported imports the rest", problems)
	case a.Format != "table":
	case dryRun:
		fmt.Fprintf(a.Out, "would import %d objects and skip %d\n", objects, problems)
	default:
		fmt.Fprintf(a.Out, "imported %d objects, skipped %d\n", objects, problems)
	}
	return len(report.Warnings), err
}
