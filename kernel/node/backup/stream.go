package backup

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"path"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node/backup/backuppb"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// maxPart limits a part of the stream, in bytes. It exceeds the largest log entry.
const maxPart = 1 << 30

// replica is the copy of a data group that a backup reads, from this node or another. Its
// methods are called in this order.
type replica interface {
	header() *backuppb.Header
	entries(fn func(*raft.Log) error) error
	copyFiles(b *job, dir string) error
	close()
}

// localReplica is a replica on this node.
type localReplica struct {
	data *store.Backup
	head *backuppb.Header
}

// openLocal waits until a replica has a checkpoint that covers index, and protects it.
func openLocal(ctx context.Context, fsys vfs.FS, store *store.Replica, index uint64) (*localReplica, error) {
	data, err := store.Backup(ctx, index)
	if err != nil {
		return nil, err
	}
	r := &localReplica{data, &backuppb.Header{Checkpoint: data.Checkpoint.Index, Last: data.Last, Term: store.Raft().Term(), Missing: data.Missing}}
	for _, f := range data.Files {
		size, err := fsys.Size(f.Path)
		if err != nil {
			data.Close()
			return nil, err
		}
		r.head.Bytes += size
	}
	return r, nil
}

func (r *localReplica) header() *backuppb.Header { return r.head }
func (r *localReplica) close()                   { r.data.Close() }

func (r *localReplica) entries(fn func(*raft.Log) error) error {
	err := r.data.Entries(fn)
	if errors.Is(err, raft.ErrLogNotFound) {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the log was truncated during the backup; try again")
	}
	return err
}

func (r *localReplica) copyFiles(b *job, dir string) error {
	for _, f := range r.data.Files {
		if err := b.file(r.data, f, dir); err != nil {
			return err
		}
	}
	return nil
}

// Send writes the backup stream of a data group that this node leads; see backuppb.
func Send(ctx context.Context, fsys vfs.FS, store *store.Replica, w io.Writer) error {
	wait, cancel := context.WithTimeout(ctx, backupBarrier)
	defer cancel()
	index, err := store.Checkpoint(wait)
	if err != nil {
		return err
	}
	r, err := openLocal(wait, fsys, store, index)
	if err != nil {
		return err
	}
	defer r.close()
	out := partWriter{bufio.NewWriterSize(w, backupChunk)}
	err = out.send(&backuppb.Part{Part: &backuppb.Part_Header{Header: r.head}})
	err = errors.Join(err, r.entries(func(l *raft.Log) error {
		return out.send(&backuppb.Part{Part: &backuppb.Part_Entry{Entry: &backuppb.Entry{Index: l.Index, Term: l.Term, Type: uint32(l.Type), Data: l.Data}}})
	}))
	if err == nil {
		err = errors.Join(out.send(&backuppb.Part{Part: &backuppb.Part_EndOfLog{EndOfLog: true}}), out.w.Flush())
	}
	for _, f := range r.data.Files {
		if err == nil {
			err = out.file(ctx, fsys, r.data, f)
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(out.send(&backuppb.Part{Part: &backuppb.Part_End{End: true}}), out.w.Flush())
}

// partWriter writes a backup stream.
type partWriter struct{ w *bufio.Writer }

func (p partWriter) send(part *backuppb.Part) error {
	_, err := protodelim.MarshalTo(p.w, part)
	return err
}

// Write implements io.Writer for the data of a file.
func (p partWriter) Write(b []byte) (int, error) {
	return len(b), p.send(&backuppb.Part{Part: &backuppb.Part_Data{Data: b}})
}

func (p partWriter) file(ctx context.Context, fsys vfs.FS, data *store.Backup, f store.BackupFile) error {
	err := data.Check(f, func(int) error { return ctx.Err() })
	corrupt := errors.Is(err, store.ErrCorruptSegment)
	if err != nil && !corrupt {
		return err
	}
	in, err := fsys.Open(f.Path)
	if err != nil {
		return err
	}
	size, err := in.Size()
	if err == nil {
		err = p.send(&backuppb.Part{Part: &backuppb.Part_File{File: &backuppb.File{Name: f.Name, Corrupt: corrupt}}})
	}
	if err == nil {
		_, err = io.CopyBuffer(p, io.NewSectionReader(in, 0, size), make([]byte, backupChunk))
	}
	return errors.Join(err, in.Close())
}

// remoteReplica reads the stream that Send writes.
type remoteReplica struct {
	stream io.Closer
	r      *bufio.Reader
	head   *backuppb.Header
	part   *backuppb.Part // the last one read
	rest   []byte         // unread data of that part
}

var errStream = errors.New("the backup stream of another node is invalid")

// openRemote reads a stream's header. It closes the stream after an error.
func openRemote(stream io.ReadCloser) (*remoteReplica, error) {
	r := &remoteReplica{stream: stream, r: bufio.NewReader(stream)}
	err := r.next()
	r.head = r.part.GetHeader()
	if err == nil && r.head == nil {
		err = errStream
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

func (r *remoteReplica) next() error {
	r.part = new(backuppb.Part)
	err := protodelim.UnmarshalOptions{MaxSize: maxPart}.UnmarshalFrom(r.r, r.part)
	if errors.Is(err, io.EOF) { // a stream ends with a part that says so
		return io.ErrUnexpectedEOF
	}
	r.rest = r.part.GetData()
	return err
}

func (r *remoteReplica) header() *backuppb.Header { return r.head }
func (r *remoteReplica) close()                   { _ = r.stream.Close() } // it only cancels the call

func (r *remoteReplica) entries(fn func(*raft.Log) error) error {
	for {
		if err := r.next(); err != nil || r.part.GetEndOfLog() {
			return err
		}
		e := r.part.GetEntry()
		if e == nil {
			return errStream
		}
		if err := fn(&raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogType(e.Type), Data: e.Data}); err != nil {
			return err
		}
	}
}

// Read implements io.Reader for the data of the current file.
func (r *remoteReplica) Read(b []byte) (int, error) {
	if len(r.rest) == 0 {
		if err := r.next(); err != nil {
			return 0, err
		}
		if len(r.rest) == 0 {
			return 0, io.EOF
		}
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (r *remoteReplica) copyFiles(b *job, dir string) error {
	if err := r.next(); err != nil {
		return err
	}
	for !r.part.GetEnd() {
		from := r.part.GetFile()
		f := backupFile{Name: dir + "/" + from.GetName()}
		if !inDataDir(f.Name) {
			return errStream
		}
		if from.Corrupt {
			b.manifest.Corrupt = append(b.manifest.Corrupt, path.Base(f.Name))
		}
		to, err := b.target(f.Name)
		if err != nil {
			return err
		}
		out, err := b.fs.Create(to)
		if err != nil {
			return err
		}
		sum := sha256.New()
		if f.Size, err = copyFrom(r, out, sum, &b.progress, b.pace); err == nil {
			err = out.Sync()
		}
		if err = errors.Join(err, out.Close()); err != nil {
			return err
		}
		f.Sum = hex.EncodeToString(sum.Sum(nil))
		b.manifest.Files = append(b.manifest.Files, f)
	}
	return nil
}

// open returns a copy of a data group that covers everything confirmed so far.
func (b *job) open(ctx context.Context, id uint32) (replica, error) {
	store, ok := b.node.Replica(id)
	if !ok {
		stream, err := b.fetch(ctx, id)
		if err != nil {
			return nil, err
		}
		return openRemote(stream)
	}
	index, err := b.barrier(ctx, id)
	if err != nil {
		return nil, err
	}
	return openLocal(ctx, b.fs, store, index)
}
