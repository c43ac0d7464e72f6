package remote

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/storage/textfile"
)

func definitionsCommand(a *command.App) *cobra.Command {
	return command.Noun("definitions", "Export, compare, apply and import definitions",
		exportCommand(a), diffCommand(a), applyCommand(a), importCommand(a))
}

func exportCommand(a *command.App) *cobra.Command {
	const short = "Export users, tenants, permissions, queues, topics, exchanges, bindings, routes and policies"
	cmd := a.Verb("export [FILE]", short, 0, 1, func(c *command.Client, args []string) error {
		var all json.RawMessage
		if err := c.Do(api.ExportDefinitions.Call(a.ListedTenant()), &all); err != nil {
			return err
		}

		var file bytes.Buffer
		printer := &command.App{Out: a.Out, Format: a.Format}
		if len(args) > 0 {
			printer.Out = &file
		}
		if a.Format == "table" {
			printer.Format = "json"
			if len(args) > 0 && slices.Contains([]string{".yaml", ".yml"}, strings.ToLower(filepath.Ext(args[0]))) {
				printer.Format = "yaml"
			}
		}

		if err := printer.PrintOne(all); err != nil || len(args) == 0 {
			return err
		}
		if err := writePrivately(a, args[0], file.Bytes()); err != nil { // the export contains password hashes
			return fmt.Errorf("write the definitions: %w", err)
		}
		return nil
	})

	cmd.Long = short + ".\nThe export is sorted and indented. It is YAML with --output yaml or if FILE ends in .yaml or .yml, and otherwise JSON."
	return cmd
}

// writePrivately writes a file that only its owner may read. It overwrites an existing file in place, because the path
// may be a link, a mount point or a device such as /dev/stdout.
func writePrivately(a *command.App, path string, content []byte) error {
	const mode = 0o600
	if old, err := os.Stat(path); err == nil && old.Mode().IsRegular() && old.Mode().Perm()&^mode != 0 {
		if err := os.Chmod(path, mode); err != nil { // some file systems have no modes
			fmt.Fprintf(a.ErrOut, "warning: other users may be able to read the file: %v\n", err)
		}
	}
	return os.WriteFile(path, content, mode)
}

// The limits of a definitions file, in bytes.
const (
	maxDefinitions     = 64 << 20 // a node accepts no more
	maxYAMLDefinitions = 16 << 20 // the YAML parser needs many times the size of its input
)

// readDefinitions returns a file in YAML or JSON as JSON. The path - stands for standard input.
func readDefinitions(a *command.App, path string) (text []byte, err error) {
	if path == "-" {
		text, err = command.ReadUpTo(a.In, "standard input", maxDefinitions)
	} else {
		text, err = command.ReadFileUpTo(path, maxDefinitions)
	}
	if err != nil {
		return nil, apiclient.UsageError{Err: fmt.Errorf("read the definitions: %w", err)}
	}

	if len(text) > maxYAMLDefinitions && !definitions.IsJSON(textfile.Decode(text)) {
		return nil, command.Usagef("%v for YAML; convert it to JSON", command.ErrTooLarge(path, maxYAMLDefinitions))
	}
	if text, err = definitions.ToJSON(text); err != nil {
		return nil, command.Usagef("%s: %v", path, err)
	}
	if err := definitions.CheckJSON(text); err != nil {
		return nil, command.Usagef("%s: %v", path, err)
	}
	return text, nil
}

// confirmMerge asks before the objects of several tenants are imported into the selected one. A script is warned.
func confirmMerge(a *command.App, text []byte) error {
	var f definitions.File
	if a.Tenant == "" || api.Decode(text, &f) != nil { // the node reports what is wrong
		return nil
	}
	merge := f.Merge()
	if merge == nil {
		return nil
	}

	effect := fmt.Sprintf("the objects of the file's %d tenants all go into tenant '%s', and no user or permission is imported",
		len(merge.Tenants), a.Tenant)
	if !a.MayAsk {
		command.PrintWarning(effect)
		return nil
	}
	return a.Confirm("With --tenant, " + effect + ". Continue?")
}

func importCommand(a *command.App) *cobra.Command {
	var dryRun, skip bool
	cmd := a.Verb("import FILE", "Import definitions from Trivium or RabbitMQ; - reads standard input", 1, 1,
		func(c *command.Client, args []string) error {
			text, err := readDefinitions(a, args[0])
			if err != nil {
				return err
			}

			if err := confirmMerge(a, text); err != nil {
				return err
			}

			call := api.ImportDefinitions.Call(api.ImportRequest{
				TenantPath:      a.ListedTenant(),
				DryRun:          dryRun,
				SkipUnsupported: skip,
				Body:            text,
			})
			var report json.RawMessage // an ordinary import returns a report only if there are warnings
			progress := apiclient.NewProgress("importing", apiclient.ObjectCount)
			send := func(call api.Call) error { return c.DoWithProgress(call, &report, progress) }
			if err := a.SendGuarded(call, send); err != nil || len(report) == 0 {
				return err
			}

			warnings, err := a.PrintImportReport(report, dryRun, skip)
			if err != nil || (!dryRun && warnings == 0) {
				return err
			}

			// The user may expect the cluster to become like the file, but an import deletes nothing.
			comparison, err := c.Compare(api.DiffRequest{TenantPath: a.ListedTenant(), Body: text}, true)
			printUnlisted(comparison.Unlisted, false)
			return err
		})

	cmd.Long = cmd.Short + `.
The file is YAML or JSON. As in RabbitMQ, an import changes no existing queue, topic or exchange, and deletes nothing.
It warns of the differences that it leaves, and of unknown fields. To remove differences, use apply.`
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list every problem in the file, say what the import would discard, and import nothing")
	cmd.Flags().BoolVar(&skip, "skip-unsupported", false,
		"import the rest of a file that has problems, and list what is left out")
	return cmd
}
