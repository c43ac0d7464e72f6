package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/cmd/trivium/server"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// restorer holds the flags of the restore command.
type restorer struct {
	out                  io.Writer
	settings             config.Flags
	from, name           string
	list, check, ifEmpty bool
	acceptLoss           bool
}

func restoreCommand(out io.Writer) *cobra.Command {
	r := &restorer{out: out}
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Restore a backup into a new data directory",
		Long: "Restore a backup as the data directory of a new single-node cluster. Every file is verified\n" +
			"against its checksum, and the backup is not modified. Other nodes then join with empty data\n" +
			"directories. Shovels that connect to other brokers are restored stopped.\n" +
			"\n" +
			"The data directory, the node ID and the object store are set as for `trivium serve`. With an\n" +
			"object store, segments that were in tiered storage are restored to it, and not to the disk.",
		Args: command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := command.CatchInterrupt(cmd.Context()) // so that partial output is removed
			defer stop()

			err := r.run(ctx)
			if err != nil && ctx.Err() != nil {
				return command.InterruptedError{
					Err: fmt.Errorf("interrupted; nothing was restored, and the command can be repeated: %w", err),
				}
			}
			return err
		},
	}

	f := cmd.Flags()
	var all pflag.FlagSet
	r.settings.Register(&all)
	all.VisitAll(func(flag *pflag.Flag) {
		if slices.Contains([]string{"config", "data", "node-id"}, flag.Name) || strings.HasPrefix(flag.Name, "object-store-") {
			f.AddFlag(flag)
		}
	})
	f.StringVar(&r.from, "from", "", "`path` of a backup directory or archive")
	f.StringVar(&r.name, "backup", "",
		"`name` of a backup in the object store: CLUSTER/ID, CLUSTER/latest, or without the cluster if that is unambiguous")
	f.BoolVar(&r.list, "list", false, "list the backups of all clusters in the object store")
	f.BoolVar(&r.check, "check", false, "only verify the backup")
	f.BoolVar(&r.acceptLoss, "accept-loss", false, "restore a backup that lacks segments; their messages are counted as lost")
	f.BoolVar(&r.ifEmpty, "if-empty", false, "do nothing if the data directory already belongs to a node")
	return cmd
}

// load returns the settings. It ignores problems in the sections that a restore does not use.
func (r *restorer) load() (*config.Config, error) {
	loaded, err := config.Load(&r.settings, os.Environ())
	problems, _ := errors.AsType[config.Problems](err)
	problems = slices.DeleteFunc(problems, func(p config.Problem) bool {
		section, _, _ := strings.Cut(p.Setting, ".")
		return !slices.Contains([]string{"", "node", "object_store"}, section)
	})
	if err := problems.Fatal(); err != nil {
		return nil, apiclient.UsageError{Err: err}
	}
	return &loaded.Config, nil
}

func (r *restorer) run(ctx context.Context) error {
	c, err := r.load()
	if err != nil {
		return err
	}

	store, err := c.ObjectStore.Open()
	if err != nil {
		return apiclient.UsageError{Err: err}
	}

	var origin backup.Origin
	switch {
	case r.list == (r.from != "" || r.name != ""), r.from != "" && r.name != "":
		return command.Usagef("give one of --from, --backup and --list")
	case r.from != "":
		origin = backup.FromPath(vfs.OS(), r.from)
	case store == nil:
		return command.Usagef("--backup and --list need object_store.bucket; give --config or --object-store-bucket")
	case r.list:
		return r.printList(ctx, store)
	default:
		origin = backup.FromBucket(store, r.name)
	}

	if r.check {
		return r.verify(ctx, origin)
	}
	dir, err := filepath.Abs(c.Node.Data)
	if err != nil {
		return err
	}
	to := backup.Target{FS: vfs.OS(), Dir: dir, NodeID: strconv.Itoa(c.Node.ID), Objects: store, AcceptLoss: r.acceptLoss}
	return keepOwner(dir, func() error { return r.restore(ctx, origin, to) })
}

func (r *restorer) printList(ctx context.Context, store objectstore.Store) error {
	list, err := backup.List(ctx, store, "")
	if err != nil {
		return err
	}

	var t command.Table
	t.Add("BACKUP", "NODE", "FILES", "SIZE")
	for _, b := range list {
		if b.Err != nil {
			fmt.Fprintln(os.Stderr, "trivium: warning:", command.Cell(b.Err.Error()))
			continue
		}
		if err := b.Incomplete(); err != nil {
			fmt.Fprintf(os.Stderr, "trivium: warning: %s/%s: %s\n", command.Cell(b.Cluster), command.Cell(b.ID), command.Cell(err.Error()))
		}
		t.Add(command.Cell(b.Cluster+"/"+b.ID), command.Cell(b.Node), command.Cell(b.Files), command.ListCell("bytes", b.Bytes))
	}

	return t.Write(r.out)
}

func (r *restorer) verify(ctx context.Context, origin backup.Origin) error {
	p := apiclient.NewProgress("verifying", apiclient.Sizes)
	s, damaged, err := backup.Verify(ctx, origin, p.Update)
	p.Finish()
	if err == nil {
		err = cmp.Or(command.DamageError(damaged), s.Incomplete())
	}
	if err != nil {
		return server.Classify(err)
	}
	fmt.Fprintf(r.out, "the backup of node %s taken at %s is intact: %d files, %s\n",
		command.Cell(s.Node), s.Begun.Format(time.RFC3339), s.Files, humanize.IBytes(uint64(s.Bytes)))
	return nil
}

func (r *restorer) restore(ctx context.Context, origin backup.Origin, to backup.Target) error {
	if _, err := os.Stat(filepath.Join(to.Dir, datadir.NodeFileName)); err == nil && r.ifEmpty {
		fmt.Fprintf(r.out, "%s already belongs to a node; nothing was restored\n", to.Dir)
		return nil
	}

	p := apiclient.NewProgress("restoring", apiclient.Sizes)
	to.Progress = p.Update
	var stopped []*shovel.Spec
	to.Adjust = func(state *catalog.State) (ops []catalog.Op) {
		ops, stopped = shovel.StopRemote(state)
		return ops
	}
	s, cluster, err := backup.Restore(ctx, origin, to)
	p.Finish()
	if err != nil {
		return server.Classify(err)
	}

	for _, name := range s.Corrupt {
		fmt.Fprintf(
			os.Stderr,
			"trivium: warning: segment %s was corrupt or missing when the backup was taken; its unreadable records are lost\n",
			command.Cell(name),
		)
	}
	fmt.Fprintf(r.out, "restored %d files, %s, from the backup of node %s taken at %s\n"+
		"%s is now the data directory of node %s in the new cluster %s\n",
		s.Files, humanize.IBytes(uint64(s.Bytes)), command.Cell(s.Node), s.Begun.Format(time.RFC3339), to.Dir, to.NodeID, cluster)
	if len(stopped) > 0 {
		fmt.Fprintln(
			r.out,
			"shovels that connect to other brokers are stopped; once the original cluster no longer runs them, start them with:",
		)
	}

	for _, spec := range stopped {
		fmt.Fprintf(r.out, "  %s\n", kernel.Command(spec.Tenant, []string{"shovel", "start"}, spec.Name))
	}
	return nil
}
