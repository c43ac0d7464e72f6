package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// backupRate is the default read limit of a backup, in bytes per second.
const backupRate = 32 << 20

func backupCommand(a *command.App) *cobra.Command {
	var to, file string
	var bucket, full bool
	rate := config.Bytes(backupRate)
	cmd := a.Verb("backup", "Back up a running cluster", 0, 0, func(c *command.Client, _ []string) error {
		body := api.BackupSettings{Rate: int64(rate)}
		switch {
		case full && !bucket:
			return command.Usagef("--full needs --bucket")
		case bucket && to == "" && file == "":
			body.Bucket = true
			body.Full = full
		case file != "" && to == "" && !bucket:
			return downloadBackup(a, c, api.ArchiveSettings{Rate: int64(rate)}, file)
		case to == "" || bucket || file != "":
			return command.Usagef("give one of --bucket, --file and --to")
		case !filepath.IsAbs(to):
			// The node writes the directory, and would resolve a relative path against its own working
			// directory.
			return command.Usagef("--to %q must be an absolute path on the node's machine", to)
		default:
			body.Directory = to
		}

		return writeBackup(a, c, body)
	})

	cmd.Long = "Back up a running cluster. The backup contains every message confirmed before it started.\n" +
		"Use `trivium restore` to restore it. There are three destinations:\n" +
		"\n" +
		"  --bucket  the cluster's object store; only files that earlier backups lack are stored\n" +
		"  --file    a tar archive on this machine, which the node sends over HTTP\n" +
		"  --to      a directory on the node's machine; on the volume of the data directory, files\n" +
		"            are hard-linked, which does not protect against the loss of that disk"

	f := cmd.Flags()
	f.BoolVar(&bucket, "bucket", false, "write to the cluster's object store")
	f.BoolVar(&full, "full", false, "with --bucket, store all files again, which replaces damaged ones")
	f.StringVar(&file, "file", "", "`name` of a new archive on this machine, or - for standard output")
	f.StringVar(&to, "to", "", "absolute path of a new or empty `directory` on the node's machine")
	f.TextVar(&rate, "rate", rate, "read limit in `bytes` per second, such as 32MiB; 0 = no limit")
	cmd.Args = command.KnownCommand
	cmd.AddCommand(
		a.ListCommand("List the cluster's backups in the object store", command.Whole(api.ListBackups), []command.Column{
			{"id", "id"}, {"cluster", "cluster"}, {"node", "node"}, {"files", "files"}, {"size", "bytes"},
			{"error", "error"},
		}),
		a.Verb("status", "Show the schedule and the latest backups to the object store", 0, 0, withApp(a, backupStatus)),
		a.Verb("verify [ID]", "Read a backup in the object store, by default the latest, and check its checksums",
			0, 1, withApp(a, verifyBackup)),
	)
	return cmd
}

// postBackup sends a long request and decodes its response into out. It prints the response unless
// the format is a table.
func postBackup(a *command.App, c *command.Client, call api.Call, action string, out any) error {
	var raw json.RawMessage
	if err := c.DoWithProgress(call, &raw, apiclient.NewProgress(action, apiclient.Sizes)); err != nil {
		return err
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}
	if a.Format != "table" {
		return a.PrintOne(raw)
	}
	return nil
}

func writeBackup(a *command.App, c *command.Client, body api.BackupSettings) error {
	var b api.WrittenBackup
	err := postBackup(a, c, api.WriteBackup.Call(api.BackupRequest{Body: body}), "backing up", &b)
	switch {
	case err != nil || a.Format != "table":
	case b.ID != "":
		fmt.Fprintf(a.Out, "node %s: %d files, %s (%s new) in backup %s/%s, %.1f s\n",
			command.Cell(b.Node), b.Files, humanize.IBytes(uint64(b.Bytes)), humanize.IBytes(uint64(b.Stored)),
			command.Cell(b.Cluster), command.Cell(b.ID), b.Seconds)
	default:
		fmt.Fprintf(a.Out, "node %s: %d files, %s (%s hard-linked) in %s, %.1f s\n",
			command.Cell(b.Node), b.Files, humanize.IBytes(uint64(b.Bytes)), humanize.IBytes(uint64(b.Linked)),
			command.Cell(b.Directory), b.Seconds)
	}
	return err
}

func verifyBackup(a *command.App, c *command.Client, args []string) error {
	id := backup.Latest
	if len(args) > 0 {
		id = args[0]
	}

	var b api.VerifiedBackup
	err := postBackup(a, c, api.VerifyBackup.Call(api.IDPath{ID: id}), "verifying", &b)
	if err == nil {
		err = command.DamageError(b.Damaged)
	}
	if err == nil && b.Error != "" {
		err = errors.New(command.Cell(b.Error))
	}

	if err == nil && a.Format == "table" {
		fmt.Fprintf(a.Out, "backup %s is intact: %d files, %s\n", command.Cell(b.ID), b.Files, humanize.IBytes(uint64(b.Bytes)))
	}
	return err
}

func backupStatus(a *command.App, c *command.Client, _ []string) error {
	var raw json.RawMessage
	if err := c.Do(api.GetBackupStatus.Call(command.NoParameters), &raw); err != nil {
		return err
	}
	if a.Format != "table" {
		return a.PrintOne(raw)
	}

	var s api.BackupStatus
	if err := json.Unmarshal(raw, &s); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	var list command.Table
	switch {
	case !s.Bucket:
		list.Add("schedule", "none; this node has no object store")
	case s.Interval == 0:
		list.Add("schedule", fmt.Sprintf("none, keeping %d", s.Keep))
	default:
		interval := command.FormatDuration(time.Duration(s.Interval * float64(time.Second)))
		list.Add("schedule", fmt.Sprintf("every %s, keeping %d", interval, s.Keep))
		list.Add("next", s.Next.Format(time.RFC3339))
	}

	addRun := func(title string, r *api.BackupRun) {
		if r == nil {
			list.Add(title, "none")
			return
		}

		text := fmt.Sprintf("%s on node %s", r.Begun.Format(time.RFC3339), r.Node)
		if detail := strings.TrimSpace(r.ID + " " + r.Error); detail != "" {
			text += ": " + detail
		}
		list.Add(title, text)
	}

	addRun("running", s.Running)
	addRun("last success", s.Success)
	addRun("last failure", s.Failure)
	return list.Write(a.Out)
}
