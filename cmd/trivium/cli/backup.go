package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// backupRate is the default read limit of a backup, in bytes per second.
const backupRate = 32 << 20

func (a *app) backupCommand() *cobra.Command {
	var to string
	rate := config.Bytes(backupRate)
	cmd := a.verb("backup", "Back up a running node", 0, 0, func(c *client, _ []string) error {
		if !filepath.IsAbs(to) {
			return usage("--to %q must be an absolute path on the node's machine", to)
		}
		var raw json.RawMessage
		body := map[string]any{"directory": to, "rate": int64(rate)}
		if err := c.doWithProgress(http.MethodPost, "backup", body, &raw, newProgress("backing up", mebibytes)); err != nil {
			return err
		}
		var b struct {
			Directory, Node string
			Files           int
			Bytes           int64
			Linked          int64 `json:"linked_bytes"`
			Seconds         float64
			Corrupt         []string `json:"corrupt_segments"`
		}
		if err := json.Unmarshal(raw, &b); err != nil {
			return fmt.Errorf("unexpected response from the node: %w", err)
		}
		for _, name := range b.Corrupt {
			fmt.Fprintf(os.Stderr, "trivium: warning: segment %s was already corrupt or missing and is unusable in the backup\n", cell(name))
		}
		if a.format != "table" {
			return a.printOne(raw)
		}
		fmt.Fprintf(a.out, "node %s: %d files, %d bytes (%d hard-linked) in %s, %.1f s\n", cell(b.Node), b.Files, b.Bytes, b.Linked, cell(b.Directory), b.Seconds)
		return nil
	})
	cmd.Long = "Back up a running node into a new or empty directory on the node's machine. The backup contains\n" +
		"every message confirmed before it started. Use `trivium restore` to restore it.\n" +
		"\n" +
		"On the same volume as the data directory, files are hard-linked where possible. Such a backup\n" +
		"does not protect against the loss of that disk."
	cmd.Flags().StringVar(&to, "to", "", "absolute path of a new or empty `directory` on the node's machine")
	cmd.Flags().TextVar(&rate, "rate", rate, "read limit in `bytes` per second, such as 32MiB; 0 = no limit")
	return cmd
}
