// Package backup writes online backups and restores them; see docs/formats/backup.md.
package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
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
	if p.done += int64(bytes); p.report != nil {
		p.report(min(p.done, p.total), p.total)
	}
}

// Source is the running node that a backup copies.
type Source struct {
	FS       vfs.FS // nil means the operating system's
	DataDir  string
	Version  string
	Identity datadir.Identity
	Catalog  *metasvc.Catalog
	Store    *placement.Group
	// Barrier returns a log index of a group that covers everything confirmed so far.
	Barrier func(ctx context.Context, group uint32) (uint64, error)
	Now     func() time.Time
	Log     zerolog.Logger
}

// Write creates a backup. After an error it removes the files it wrote.
func (n *Source) Write(ctx context.Context, order kernel.BackupRequest) (kernel.BackupReport, error) {
	b := &job{ctx: ctx, node: n, fs: n.FS, order: order, dirs: map[string]bool{}}
	if b.fs == nil {
		b.fs = vfs.OS()
	}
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
	b.report.Dir, b.report.Node, b.report.Begun, b.report.Took = b.order.Dir, m.Node, m.Begun, time.Since(began)
	b.report.Files, b.report.Corrupt = len(m.Files), m.Corrupt
	return writeManifest(b.fs, b.order.Dir, m)
}

// messages copies the data group. It exports the catalog after fixing the data group's
// last index.
func (b *job) messages() error {
	n := b.node
	ctx, cancel := context.WithTimeout(b.ctx, backupBarrier)
	defer cancel()
	index, err := n.Barrier(ctx, datadir.DataGroup)
	if err != nil {
		return err
	}
	data, err := n.Store.Backup(ctx, index)
	if err != nil {
		return err
	}
	defer data.Close()
	b.manifest.Corrupt = data.Missing
	if err := b.log(data); err != nil {
		return err
	}
	if err := b.catalog(ctx); err != nil {
		return err
	}
	b.manifest.Groups = append(b.manifest.Groups, backupGroup{datadir.DataGroup, data.Checkpoint.Index, data.Last, n.Store.Raft().Term()})
	b.progress = progress{report: b.order.Progress}
	for _, f := range data.Files {
		size, err := b.fs.Size(f.Path)
		if err != nil {
			return err
		}
		b.progress.total += size
	}
	for _, f := range data.Files {
		if err := b.file(data, f); err != nil {
			return err
		}
	}
	return nil
}

// catalog writes a checkpoint of the catalog.
func (b *job) catalog(ctx context.Context) error {
	n := b.node
	index, err := n.Barrier(ctx, metasvc.CatalogGroup)
	if err != nil {
		return err
	}
	if err := n.Catalog.Raft().AwaitApplied(ctx, index); err != nil {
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

// file links or copies a file of the placement group.
func (b *job) file(data *placement.Backup, from placement.BackupFile) error {
	f := backupFile{Name: path.Join(datadir.StoreDir, from.Name)}
	switch err := data.Check(from, b.pace); {
	case errors.Is(err, placement.ErrCorruptSegment):
		b.manifest.Corrupt = append(b.manifest.Corrupt, path.Base(from.Name))
	case err != nil:
		return err
	}
	to := path.Join(b.order.Dir, f.Name)
	if dir := path.Dir(f.Name); !b.dirs[dir] {
		if err := b.fs.MkdirAll(path.Dir(to)); err != nil {
			return err
		}
		b.dirs[dir] = true
	}
	sum := sha256.New()
	var out vfs.File
	var err error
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
	size, err := copyFrom(in, out, sum, &b.progress, b.pace)
	return size, errors.Join(err, in.Close())
}

// copyFrom hashes in and, if out is not nil, copies it with periodic syncs. pace may be
// nil; it is called per chunk and aborts the copy by returning an error.
func copyFrom(in, out vfs.File, sum hash.Hash, p *progress, pace func(bytes int) error) (size int64, err error) {
	buf, unsynced := make([]byte, backupChunk), 0
	for {
		n, err := in.ReadAt(buf, size)
		if n > 0 {
			_, _ = sum.Write(buf[:n]) // never fails
		}
		if n > 0 && out != nil {
			if _, err := out.WriteAt(buf[:n], size); err != nil {
				return size, err
			}
			if unsynced += n; unsynced >= backupSync {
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
	if b.read += int64(bytes); b.read < b.order.Rate/20 {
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

// log writes the backup's WAL: the data group's entries after its checkpoint, and both
// groups' terms. It is not rate-limited, because the node cannot truncate its log
// meanwhile.
func (b *job) log(data *placement.Backup) (err error) {
	dir := path.Join(b.order.Dir, datadir.WALDir)
	w, err := wal.Open(b.fs, dir, wal.Options{FileSize: tailBatch, SkipSync: true, NoPrecreate: true})
	if err != nil {
		return err
	}
	err = b.tail(w, data)
	if err = errors.Join(err, w.Close()); err != nil {
		return err
	}
	// The WAL's lock file does not belong in a backup.
	if err := b.fs.Remove(path.Join(dir, "LOCK")); err != nil {
		return err
	}
	return b.add(datadir.WALDir)
}

func (b *job) tail(w *wal.WAL, data *placement.Backup) error {
	n := b.node
	err := errors.Join(raftgroup.Begin(w.Group(metasvc.CatalogGroup), n.Catalog.Raft().Term()),
		raftgroup.Begin(w.Group(datadir.DataGroup), n.Store.Raft().Term()))
	if err != nil {
		return err
	}
	var logs []*raft.Log
	size := 0
	flush := func() error {
		err := w.Group(datadir.DataGroup).StoreLogs(logs)
		logs, size = nil, 0
		return errors.Join(err, b.ctx.Err())
	}
	err = data.Entries(func(l *raft.Log) error {
		logs = append(logs, l)
		if size += len(l.Data); size < tailBatch {
			return nil
		}
		return flush()
	})
	if errors.Is(err, raft.ErrLogNotFound) {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the log was truncated during the backup; try again")
	}
	if err != nil {
		return err
	}
	return flush()
}
