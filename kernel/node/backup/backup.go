// Package backup writes online backups and restores them; see docs/internals/formats/backup.md.
package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

const (
	// backupChunk is the read size. The copy is synced every backupSync bytes, because one
	// large final sync would stall WAL syncs.
	backupChunk = 256 << 10
	backupSync  = 4 << 20
	// backupBarrier bounds the wait for a checkpoint.
	backupBarrier = 5 * time.Minute
)

// job holds the state of a running backup.
type job struct {
	ctx      context.Context
	node     *Source
	fs       vfs.FS
	order    kernel.BackupRequest
	manifest backupManifest
	report   kernel.BackupReport
	read     int64 // bytes read since the last rate-limit pause
	dirs     map[string]bool
	progress progress
}

// progress counts the copied bytes for an optional callback.
type progress struct {
	report      func(done, total int64)
	done, total int64
}

func (p *progress) add(bytes int) {
	p.done += int64(bytes)
	if p.report != nil {
		p.report(min(p.done, p.total), p.total)
	}
}

// Source is the running node that a backup copies.
type Source struct {
	FS       vfs.FS
	DataDir  string
	Version  string
	Identity datadir.Identity
	Catalog  *metasvc.Catalog
	// Replica returns the local replica of a data group. If there is none, Fetch opens the
	// stream that Send writes on another node.
	Replica func(group uint32) (*store.Replica, bool)
	Fetch   func(ctx context.Context, group uint32) (io.ReadCloser, error)
	// Barrier returns a log index of a group that covers everything confirmed so far.
	Barrier func(ctx context.Context, group uint32) (uint64, error)
	Now     func() time.Time
	Log     zerolog.Logger
}

// Write creates a backup. After an error it removes the files it wrote.
func (n *Source) Write(ctx context.Context, order kernel.BackupRequest) (kernel.BackupReport, error) {
	b := &job{ctx: ctx, node: n, fs: n.FS, order: order, dirs: map[string]bool{}}
	if err := b.prepare(); err != nil {
		return b.report, err
	}
	n.Log.Info().Str("to", order.Dir).Msg("backup started")
	err := b.run()
	if err != nil {
		err = errors.Join(backupError(err), datadir.ClearDir(b.fs, order.Dir))
		n.Log.Error().Err(err).Str("to", order.Dir).Msg("backup failed; partial files were removed")
		return b.report, err
	}
	n.Log.Info().Str("to", order.Dir).Int("files", b.report.Files).Int64("bytes", b.report.Bytes).Int64("linked", b.report.Linked).
		Stringer("took", b.report.Took).Strs("corrupt", b.report.Corrupt).Msg("backup complete")
	return b.report, nil
}

// backupError gives a disk error a kernel code so that its text reaches the
// administrator.
func backupError(err error) error {
	switch _, said := errors.AsType[*kernel.Error](err); {
	case said:
		return err
	case errors.Is(err, vfs.ErrNoSpace):
		return kernel.Errorf(kernel.CodePressure, "", "", "%v", err)
	default:
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the backup has failed: %v", err)
	}
}

// prepare validates and creates the target directory.
func (b *job) prepare() error {
	dir := b.order.Dir
	if !filepath.IsAbs(dir) || b.order.Rate < 0 {
		return kernel.Errorf(kernel.CodeInvalid, "directory", dir, "the path must be absolute and the rate must not be negative")
	}
	if within(b.node.DataDir, dir) {
		return kernel.Errorf(kernel.CodeInvalid, "directory", dir, "the backup directory must be outside the data directory")
	}
	if err := b.fs.MkdirAll(dir); err != nil {
		return kernel.Errorf(kernel.CodeInvalid, "directory", dir, "%v", err)
	}
	names, err := datadir.Contents(b.fs, dir)
	if err != nil {
		return kernel.Errorf(kernel.CodeInvalid, "directory", dir, "%v", err)
	}
	if len(names) > 0 {
		return kernel.Errorf(kernel.CodePrecondition, "directory", dir, "the directory is not empty")
	}
	return nil
}

// within reports whether name is dir or inside it, resolving symbolic links where
// possible.
func within(dir, name string) bool {
	real := func(p string) string {
		p, err := filepath.Abs(p)
		if err != nil {
			return p
		}
		for rest := ""; ; {
			if r, err := filepath.EvalSymlinks(p); err == nil {
				return filepath.Join(r, rest)
			}
			parent := filepath.Dir(p)
			if parent == p {
				return filepath.Join(p, rest)
			}
			p, rest = parent, filepath.Join(filepath.Base(p), rest)
		}
	}
	rel, err := filepath.Rel(real(dir), real(name))
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator))
}

func (b *job) run() error {
	n := b.node
	b.manifest = backupManifest{
		Format: manifestFormat, Data: datadir.FormatVersion, Version: n.Version, Cluster: n.Identity.Cluster, Node: n.Identity.Node, Begun: n.Now().UTC(),
	}
	began := time.Now()
	if err := b.messages(); err != nil {
		return err
	}
	m := &b.manifest
	m.Ended = n.Now().UTC()
	for _, f := range m.Files {
		b.report.Bytes += f.Size
	}
	for dir := range b.dirs {
		if err := b.fs.SyncDir(path.Join(b.order.Dir, dir)); err != nil {
			return err
		}
	}
	b.report.Dir = b.order.Dir
	b.report.Node = m.Node
	b.report.Begun = m.Begun
	b.report.Took = time.Since(began)
	b.report.Files, b.report.Corrupt = len(m.Files), m.Corrupt
	return writeManifest(b.fs, b.order.Dir, m)
}

// messages copies the data groups. It fixes their last indexes together, before any slow
// copy, and exports the catalog afterwards: a leader can bring its group in line with a newer
// catalog, but would drop the topics that an older one lacks.
func (b *job) messages() error {
	ctx, cancel := context.WithTimeout(b.ctx, backupBarrier)
	defer cancel()
	if err := b.awaitCatalog(ctx); err != nil {
		return err
	}
	var ids []uint32
	b.node.Catalog.State().DataGroups(func(g *catalog.DataGroup) {
		if g.Ready {
			ids = append(ids, g.ID)
		}
	})
	replicas, errs := make([]replica, len(ids)), make([]error, len(ids))
	var opening sync.WaitGroup
	for i, id := range ids {
		opening.Go(func() { replicas[i], errs[i] = b.open(ctx, id) })
	}
	opening.Wait()
	for i, r := range replicas {
		if errs[i] == nil {
			defer r.close()
		}
	}
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	if err := b.log(ctx, ids, replicas); err != nil {
		return err
	}
	b.progress = progress{report: b.order.Progress}
	for i, r := range replicas {
		h := r.header()
		b.manifest.Groups = append(b.manifest.Groups, backupGroup{ids[i], h.Checkpoint, h.Last, h.Term})
		b.manifest.Corrupt = append(b.manifest.Corrupt, h.Missing...)
		b.progress.total += h.Bytes
	}
	for i, r := range replicas {
		if err := r.copyFiles(b, datadir.GroupDir(ids[i])); err != nil {
			return err
		}
	}
	return nil
}

// awaitCatalog waits until the local catalog has applied all confirmed changes.
func (b *job) awaitCatalog(ctx context.Context) error {
	index, err := b.barrier(ctx, metasvc.CatalogGroup)
	if err != nil {
		return err
	}
	return b.node.Catalog.Raft().AwaitApplied(ctx, index)
}

// catalog writes a checkpoint of the catalog.
func (b *job) catalog(ctx context.Context) error {
	n := b.node
	if err := b.awaitCatalog(ctx); err != nil {
		return err
	}
	dir := path.Join(b.order.Dir, datadir.CatalogDir)
	meta, err := n.Catalog.Export(b.fs, dir)
	if err != nil {
		return err
	}
	b.manifest.Groups = append(b.manifest.Groups, backupGroup{metasvc.CatalogGroup, meta.Index, meta.Index, n.Catalog.Raft().Term()})
	return b.add(datadir.CatalogDir)
}

// add adds the files that the backup wrote in dir to the manifest.
func (b *job) add(dir string) error {
	names, err := b.fs.List(path.Join(b.order.Dir, dir))
	if err != nil {
		return err
	}
	b.dirs[dir] = true
	for _, name := range names {
		f := backupFile{Name: path.Join(dir, name)}
		sum := sha256.New()
		if f.Size, err = b.copy(path.Join(b.order.Dir, f.Name), nil, sum); err != nil {
			return err
		}
		f.Sum = hex.EncodeToString(sum.Sum(nil))
		b.manifest.Files = append(b.manifest.Files, f)
	}
	return nil
}

// target returns the path of a file of the backup and creates its directory.
func (b *job) target(name string) (string, error) {
	to := path.Join(b.order.Dir, name)
	if b.dirs[path.Dir(name)] {
		return to, nil
	}
	b.dirs[path.Dir(name)] = true
	return to, b.fs.MkdirAll(path.Dir(to))
}

// file links or copies a file of a local replica to the group's directory dir.
func (b *job) file(data *store.Backup, from store.BackupFile, dir string) error {
	f := backupFile{Name: path.Join(dir, from.Name)}
	switch err := data.Check(from, b.pace); {
	case errors.Is(err, store.ErrCorruptSegment):
		b.manifest.Corrupt = append(b.manifest.Corrupt, path.Base(from.Name))
	case err != nil:
		return err
	}
	to, err := b.target(f.Name)
	if err != nil {
		return err
	}
	sum := sha256.New()
	var out vfs.File
	linked := vfs.Link(b.fs, from.Path, to) == nil
	if !linked {
		if out, err = b.fs.Create(to); err != nil {
			return err
		}
	}
	f.Size, err = b.copy(from.Path, out, sum)
	if out != nil {
		if err == nil {
			err = out.Sync()
		}
		err = errors.Join(err, out.Close())
	}
	if err != nil {
		return fmt.Errorf("copy %s: %w", from.Path, err)
	}
	if linked {
		b.report.Linked += f.Size
	}
	f.Sum = hex.EncodeToString(sum.Sum(nil))
	b.manifest.Files = append(b.manifest.Files, f)
	return nil
}

// copy hashes a file and, if out is not nil, copies it there.
func (b *job) copy(name string, out vfs.File, sum hash.Hash) (int64, error) {
	in, err := b.fs.Open(name)
	if err != nil {
		return 0, err
	}
	size, err := copyFrom(io.NewSectionReader(in, 0, math.MaxInt64), out, sum, &b.progress, b.pace)
	return size, errors.Join(err, in.Close())
}

// copyFrom hashes in and, if out is not nil, copies it with periodic syncs. pace may be
// nil; it is called per chunk and aborts the copy by returning an error.
func copyFrom(in io.Reader, out vfs.File, sum hash.Hash, p *progress, pace func(bytes int) error) (size int64, err error) {
	buf, unsynced := make([]byte, backupChunk), 0
	for {
		n, err := in.Read(buf)
		if n > 0 {
			_, _ = sum.Write(buf[:n]) // never fails
		}
		if n > 0 && out != nil {
			if _, err := out.WriteAt(buf[:n], size); err != nil {
				return size, err
			}
			unsynced += n
			if unsynced >= backupSync {
				if err := out.Sync(); err != nil {
					return size, err
				}
				unsynced = 0
			}
		}
		size += int64(n)
		p.add(n)
		if errors.Is(err, io.EOF) {
			return size, nil
		}
		if err == nil && pace != nil {
			err = pace(n)
		}
		if err != nil {
			return size, err
		}
	}
}

// pace enforces the rate limit. An error aborts the backup.
func (b *job) pace(bytes int) error {
	if b.order.Rate == 0 {
		return b.ctx.Err()
	}
	b.read += int64(bytes)
	if b.read < b.order.Rate/20 {
		return b.ctx.Err()
	}
	wait := time.NewTimer(time.Duration(float64(b.read) / float64(b.order.Rate) * float64(time.Second)))
	defer wait.Stop()
	b.read = 0
	select {
	case <-wait.C:
		return nil
	case <-b.ctx.Done():
		return b.ctx.Err()
	}
}

// tailBatch is how many bytes of entries are appended to the log of a backup at once.
const tailBatch = 1 << 20

// log writes the backup's WAL: each data group's entries after its checkpoint, and all
// groups' terms. It is not rate-limited, because the replicas cannot truncate their logs
// meanwhile. It also exports the catalog.
func (b *job) log(ctx context.Context, ids []uint32, replicas []replica) error {
	dir := path.Join(b.order.Dir, datadir.WALDir)
	w, err := wal.Open(b.fs, dir, wal.Options{FileSize: tailBatch, SkipSync: true, NoPrecreate: true})
	if err != nil {
		return err
	}
	for i, r := range replicas {
		if err == nil {
			err = b.tail(w.Group(ids[i]), r)
		}
	}
	if err == nil {
		err = b.catalog(ctx)
	}
	if err == nil {
		err = raftgroup.Begin(w.Group(metasvc.CatalogGroup), b.node.Catalog.Raft().Term())
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return err
	}
	// The WAL's lock file does not belong in a backup.
	if err := b.fs.Remove(path.Join(dir, "LOCK")); err != nil {
		return err
	}
	return b.add(datadir.WALDir)
}

func (b *job) tail(log *wal.Group, r replica) error {
	err := raftgroup.Begin(log, r.header().Term)
	if err != nil {
		return err
	}
	var logs []*raft.Log
	size := 0
	flush := func() error {
		err := log.StoreLogs(logs)
		logs, size = nil, 0
		return errors.Join(err, b.ctx.Err())
	}
	err = r.entries(func(l *raft.Log) error {
		logs = append(logs, l)
		size += len(l.Data)
		if size < tailBatch {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}
