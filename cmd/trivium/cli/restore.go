package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/server"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/storage/vfs"
)

func restoreCommand(out io.Writer) *cobra.Command {
	var from, data string
	var node int
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Restore a backup into a new data directory",
		Long: "Restore a backup as the data directory of a new single-node cluster. Every file is verified\n" +
			"against its checksum, and the backup is not modified. Other nodes then join with empty data\n" +
			"directories.",
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			if from == "" || node < 1 {
				return UsageError{fmt.Errorf("--from is required, and --node-id must be at least 1")}
			}
			source, err := filepath.Abs(from)
			if err != nil {
				return err
			}
			dir, err := filepath.Abs(data)
			if err != nil {
				return err
			}
			p := newProgress("restoring", mebibytes)
			r, err := backup.Restore(vfs.OS(), source, dir, strconv.Itoa(node), p.update)
			p.finish()
			if err != nil {
				return server.Classify(err)
			}
			for _, name := range r.Corrupt {
				fmt.Fprintf(os.Stderr, "trivium: warning: segment %s was corrupt or missing when the backup was taken; its records are lost\n", name)
			}
			fmt.Fprintf(out, "restored %d files, %d bytes, from the backup of node %s taken at %s\n%s is now the data directory of node %s in the new cluster %s\n",
				r.Files, r.Bytes, r.From, r.Begun.Format(time.RFC3339), dir, r.Node, r.Cluster)
			return nil
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "`directory` of the backup")
	cmd.Flags().StringVar(&data, "data", "./data", "data `directory`, new or empty")
	cmd.Flags().IntVar(&node, "node-id", 1, "ID of the restored node")
	return cmd
}
