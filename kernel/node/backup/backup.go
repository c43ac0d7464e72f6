// Package backup writes online backups to a directory, a bucket or a stream, and restores them;
// see docs/internals/formats/backup.md.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

const (
	// backupBarrier bounds the wait for a checkpoint.
	backupBarrier = 5 * time.Minute
	// openAttempts is how often a backup tries to open the data groups between two transactions.
	openAttempts = 3
	// splitPause is the delay before the data groups are opened again after a split.
	splitPause = 200 * time.Millisecond
)

// Request describes a backup. It has one destination: Archive, Bucket or else Dir.
type Request struct {
	Dir     string    // on the node's own file system, absolute, new or empty
	Archive io.Writer // receives a tar archive
	Bucket  bool      // the node's object store
	// Full makes a backup to the bucket store again the files that earlier ones have stored.
	Full bool
	Rate int64 // read limit in bytes per second; 0 means unlimited
	// Progress, if not nil, is called on the backup's goroutine with the bytes that are done and
	// their total, first before anything is written to Archive.
	Progress func(done, total int64)

	// Service sets the remaining fields.
	holdCommits HoldCommits
	checkLock   func(context.Context) error // fails if another node has taken over the bucket
}

// HoldCommits delays the commits of transactions until release is called, which reports whether
// none was made meanwhile.
type HoldCommits func(ctx context.Context, groups []uint32) (release func() bool)

// Summary describes a backup whose manifest has been written.
type Summary struct {
	ID      string // unique among the backups of a cluster in a bucket; empty elsewhere
	Cluster string
	Node    string // that wrote the backup
	Begun   time.Time
	Took    time.Duration
	Files   int
	Bytes   int64    // total size
	Corrupt []string // segments that were already corrupt or missing at the source
}

// Incomplete returns an error with CodeCorrupt if the backup lacks records.
func (s Summary) Incomplete() error {
	if len(s.Corrupt) == 0 {
		return nil
	}
	return kernel.Errorf(kernel.CodeCorrupt, "", "", "the backup is incomplete: %d segments, such as %s, were already corrupt or missing in the cluster; "+
		"`trivium restore --accept-loss` restores the rest", len(s.Corrupt), path.Base(s.Corrupt[0]))
}

// Report describes a backup that has just been written.
type Report struct {
	Summary
	Linked int64 // bytes hard-linked to the data directory
	Stored int64 // bytes added to the bucket; the others were there already
}

// Source is the running node that a backup copies.
type Source struct {
	FS       vfs.FS
	DataDir  string
	Version  string
	Identity datadir.Identity
	Catalog  *metasvc.Catalog
	Objects  objectstore.Store // nil if the node has none
	// DeleteDelay is how long tiered storage keeps an object that no checkpoint lists.
	DeleteDelay time.Duration
	// Replica returns the local replica of a data group. If there is none, Fetch opens the
	// stream that Send writes on another node.
	Replica func(group uint32) (*store.Replica, bool)
	Fetch   func(ctx context.Context, group uint32) (io.ReadCloser, error)
	// Barrier returns a log index of a group that covers everything confirmed so far.
	Barrier func(ctx context.Context, group uint32) (uint64, error)
	Now     func() time.Time
	Log     zerolog.Logger
}

// destination stores the files of one backup.
type destination interface {
	fmt.Stringer
	// put stores a file and returns the checksum of its content.
	put(in input) (objectstore.Checksum, error)
	// commit stores the encoded manifest, which makes the backup complete.
	commit(manifest []byte) error
	// abort is called instead of commit, or after it has failed.
	abort(cause error) error
}

// input is a file to back up.
type input struct {
	backupFile        // without Sum
	path       string // on this node; may be empty
	open       func() (io.ReadCloser, error)
}

// job holds the state of a running backup.
type job struct {
	ctx     context.Context
	node    *Source
	fs      vfs.FS
	request Request
	to      destination
	scratch string // directory for the files that the backup creates
	// unchanged holds the segments that the destination has already, by name.
	unchanged map[string]backupFile
	manifest  backupManifest
	report    Report
	meter     meter
}

// Write creates a backup. Errors have a kernel code. A backup that lacks records is kept, and returned
// with the error of Summary.Incomplete.
func (n *Source) Write(ctx context.Context, request Request) (Report, error) {
	b := &job{ctx: ctx, node: n, fs: n.FS, request: request, meter: meter{ctx: ctx, rate: request.Rate, report: request.Progress}}
	b.manifest = backupManifest{
		Format: manifestFormat, Version: n.Version, Cluster: n.Identity.Cluster, Node: n.Identity.Node, Begun: n.Now().UTC(),
	}
	defer func() {
		if err := datadir.RemoveBackupDir(n.FS, n.DataDir); err != nil {
			n.Log.Warn().Err(err).Msg("failed to remove the temporary files of a backup; they use disk space until the next backup or start")
		}
	}()
	if err := b.prepare(); err != nil {
		n.Log.Error().Err(err).Msg("failed to open the destination; no backup was made")
		return Report{}, backupError(err)
	}
	n.Log.Info().Stringer("to", b.to).Msg("backup started")
	if err := b.run(); err != nil {
		err = errors.Join(backupError(err), b.to.abort(err))
		n.Log.Error().Err(err).Stringer("to", b.to).Msg("backup failed and cannot be restored")
		return Report{}, err
	}
	r := b.report
	r.Summary = b.manifest.summary()
	if err := r.Incomplete(); err != nil {
		n.Log.Error().Stringer("to", b.to).Strs("segments", r.Corrupt).Msg("backup lacks segments that are corrupt or missing; it is kept, but counts as failed")
		return r, err
	}
	n.Log.Info().Stringer("to", b.to).Int("files", r.Files).Int64("bytes", r.Bytes).Int64("linked", r.Linked).Int64("stored", r.Stored).
		Stringer("took", r.Took).Msg("backup complete")
	return r, nil
}

// backupError gives an error a kernel code so that its text reaches the administrator.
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

// prepare opens the destination.
func (b *job) prepare() (err error) {
	if err := datadir.RemoveBackupDir(b.fs, b.node.DataDir); err != nil {
		return err
	}
	b.scratch = path.Join(b.node.DataDir, datadir.BackupDir)
	switch r := b.request; {
	case r.Rate < 0:
		err = kernel.Errorf(kernel.CodeInvalid, "", "", "the rate must not be negative")
	case r.Archive != nil:
		b.to = newArchiveWriter(b)
	case r.Bucket:
		b.to, err = newBucketWriter(b)
	default:
		b.scratch = r.Dir // a node with a full disk can still be backed up
		b.to, err = newDirectoryWriter(b)
	}
	return err
}

// run fixes the last indexes of the data groups together, before any slow copy, and exports the
// catalog afterwards: a leader can bring its group in line with a newer catalog, but would drop
// the topics that an older one lacks.
func (b *job) run() error {
	ctx, cancel := context.WithTimeout(b.ctx, backupBarrier)
	defer cancel()
	ids, replicas, err := b.openBetweenSplits(ctx)
	if err != nil {
		return err
	}
	defer closeAll(replicas)
	if err := b.log(ids, replicas); err != nil {
		return err
	}
	created, err := b.createdFiles()
	if err != nil {
		return err
	}
	m := &b.manifest
	for i, r := range replicas {
		h := r.header()
		m.Groups = append(m.Groups, backupGroup{ids[i], h.Checkpoint, h.Last, h.Term})
		for _, name := range h.Missing {
			m.Corrupt = append(m.Corrupt, path.Join(datadir.GroupDir(ids[i]), "segments", name))
		}
		b.meter.total += h.Bytes
	}
	for _, in := range created {
		b.meter.total += in.Size
	}
	b.meter.advance(0)
	for _, in := range created {
		if err := b.add(in); err != nil {
			return err
		}
	}
	for i, r := range replicas {
		if err := r.copyFiles(b, datadir.GroupDir(ids[i])); err != nil {
			return err
		}
	}
	m.Ended = b.node.Now().UTC()
	encoded, err := m.encode()
	if err != nil {
		return err
	}
	return b.to.commit(encoded)
}

// openBetweenSplits opens the data groups and exports the catalog. It repeats that until no group is split
// or deleted meanwhile, because the records that leave in a split would be in no group of the backup.
func (b *job) openBetweenSplits(ctx context.Context) (ids []uint32, _ []replica, _ error) {
	for {
		if err := b.awaitCatalog(ctx); err != nil {
			return nil, nil, err
		}
		before := b.node.Catalog.State()
		ids = readyGroups(before)
		replicas, err := b.openBetweenCommits(ctx, ids)
		if err == nil {
			err = b.catalog(ctx)
		}
		after := b.node.Catalog.State()
		again := !slices.Equal(ids, readyGroups(after))
		if err != nil { // a split ends the term of a leader that was sending its replica
			after.PendingSplits(func(*catalog.Split) { again = true })
		}
		for _, r := range replicas {
			again = again || r.header().Split != 0 && !before.SplitDone(r.header().Split)
		}
		if err == nil && !again {
			return ids, replicas, nil
		}
		closeAll(replicas)
		if !again {
			return nil, nil, err
		}
		if err := b.discardCatalog(); err != nil {
			return nil, nil, err
		}
		if !kernel.Sleep(ctx, splitPause) {
			return nil, nil, cmp.Or(err, error(errSplitting))
		}
	}
}

var errSplitting = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "a data group is being split; try again"}

func readyGroups(state *catalog.State) (ids []uint32) {
	state.DataGroups(func(g *catalog.DataGroup) {
		if g.Ready {
			ids = append(ids, g.ID)
		}
	})
	return ids
}

// discardCatalog undoes catalog.
func (b *job) discardCatalog() error {
	b.manifest.Groups = nil
	dir := path.Join(b.scratch, datadir.CatalogDir)
	names, err := b.fs.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		err = errors.Join(err, b.fs.Remove(path.Join(dir, name)))
	}
	return err
}

// openBetweenCommits opens the data groups while no transaction commits, so that the backup has
// each transaction in all of its groups or in none.
func (b *job) openBetweenCommits(ctx context.Context, ids []uint32) ([]replica, error) {
	if len(ids) == 1 || b.request.holdCommits == nil {
		return b.openAll(ctx, ids)
	}
	for attempt := 1; ; attempt++ {
		release := b.request.holdCommits(ctx, ids)
		replicas, err := b.openAll(ctx, ids)
		if held := release(); held || err != nil {
			return replicas, err
		}
		if attempt == openAttempts {
			b.node.Log.Warn().Msg("failed to delay the commits of Kafka transactions; one that commits now may be incomplete in the backup")
			return replicas, nil
		}
		closeAll(replicas)
	}
}

// openAll opens the data groups concurrently.
func (b *job) openAll(ctx context.Context, ids []uint32) ([]replica, error) {
	replicas := make([]replica, len(ids))
	errs := make([]error, len(ids))
	var opening sync.WaitGroup
	for i, id := range ids {
		opening.Go(func() {
			if r, err := b.open(ctx, id); err != nil {
				errs[i] = err
			} else {
				replicas[i] = r
			}
		})
	}
	opening.Wait()
	if err := cmp.Or(errs...); err != nil {
		closeAll(replicas)
		return nil, err
	}
	return replicas, nil
}

func closeAll(replicas []replica) {
	for _, r := range replicas {
		if r != nil {
			r.close()
		}
	}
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
	meta, err := n.Catalog.Export(b.fs, path.Join(b.scratch, datadir.CatalogDir))
	if err != nil {
		return err
	}
	v := n.Catalog.State().Version() // read last, so that no copied file is of a later one
	b.manifest.ClusterVersion, b.manifest.Release = v, v.Release()
	b.manifest.Groups = append(b.manifest.Groups, backupGroup{metasvc.CatalogGroup, meta.Index, meta.Index, n.Catalog.Raft().Term()})
	return nil
}

// createdFiles returns the files that log has written.
func (b *job) createdFiles() (files []input, err error) {
	for _, dir := range []string{datadir.CatalogDir, datadir.WALDir} {
		names, err := b.fs.List(path.Join(b.scratch, dir))
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			in, err := localInput(b.fs, path.Join(dir, name), path.Join(b.scratch, dir, name))
			if err != nil {
				return nil, err
			}
			files = append(files, in)
		}
	}
	return files, nil
}

// localInput returns the input for a file of this node.
func localInput(fsys vfs.FS, name, at string) (input, error) {
	size, err := localFileSize(fsys, at)
	open := func() (io.ReadCloser, error) { return openFile(fsys, at) }
	return input{backupFile: backupFile{Name: name, Size: size}, path: at, open: open}, err
}

// reuse adds a segment to the manifest if the destination has it already, and reports whether it did.
func (b *job) reuse(f backupFile) bool {
	old, ok := b.unchanged[f.Name]
	if !ok || old.Size != f.Size || old.Segment != f.Segment {
		return false
	}
	f.Sum = old.Sum
	b.manifest.Files = append(b.manifest.Files, f)
	b.meter.advance(f.Size)
	return true
}

// markCorrupt records that the content of a segment is not what its checkpoint says, so that
// later backups do not reuse it.
func (b *job) markCorrupt(f *backupFile) {
	f.Segment = 0
	b.manifest.Corrupt = append(b.manifest.Corrupt, f.Name)
}

// add stores a file and adds it to the manifest.
func (b *job) add(in input) (err error) {
	if in.Sum, err = b.to.put(in); err != nil {
		return fmt.Errorf("copy %s: %w", in.Name, err)
	}
	b.manifest.Files = append(b.manifest.Files, in.backupFile)
	return nil
}

// read copies a file to w at the backup's rate and returns its checksum.
func (b *job) read(w io.Writer, in input) (objectstore.Checksum, error) {
	r, err := in.open()
	if err != nil {
		return objectstore.Checksum{}, err
	}
	sum, size, err := b.meter.copy(w, r)
	if err == nil && size != in.Size {
		err = fmt.Errorf("read %d bytes, want %d", size, in.Size)
	}
	return sum, errors.Join(err, r.Close())
}

// readToFile is read for a new file.
func (b *job) readToFile(name string, in input) (objectstore.Checksum, error) {
	w, err := createFile(b.fs, name)
	if err != nil {
		return objectstore.Checksum{}, err
	}
	sum, err := b.read(w, in)
	return sum, errors.Join(err, w.Close())
}

// tailBatch is how many bytes of entries are appended to the log of a backup at once.
const tailBatch = 1 << 20

// log writes the backup's WAL: each data group's entries after its checkpoint, and all
// groups' terms. It is not rate-limited, because the replicas cannot truncate their logs
// meanwhile.
func (b *job) log(ids []uint32, replicas []replica) error {
	dir := path.Join(b.scratch, datadir.WALDir)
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
		err = raftgroup.Begin(w.Group(metasvc.CatalogGroup), b.node.Catalog.Raft().Term())
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return err
	}
	// The WAL's lock file does not belong in a backup.
	return b.fs.Remove(path.Join(dir, "LOCK"))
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
