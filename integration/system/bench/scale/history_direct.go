package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/wal"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// editReplicas changes the first data group of stopped nodes, which is many times faster than to publish
// a history. change gets the segment directory and the manifest of the first node, and may use the log
// indexes above Manifest.Index. A new checkpoint holds the result, and the other nodes get hard links.
func editReplicas(nodes []string, change func(dir string, m *log.Manifest) error) error {
	const group = "group-1"
	dir := filepath.Join(nodes[0], group)
	store, err := checkpoint.Open(vfs.OS(), filepath.Join(dir, "checkpoints"))
	if err != nil {
		return err
	}
	meta, r, err := store.Latest()
	if err != nil {
		return err
	}
	payload, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		return err
	}

	payload, err = editManifest(payload, func(m *log.Manifest) error {
		m.Index += logTail
		err := change(filepath.Join(dir, "segments"), m)
		meta.Index = m.Index
		return err
	})
	if err != nil {
		return err
	}

	for i, node := range nodes {
		term, err := extendLog(filepath.Join(node, "wal"), meta.Index)
		if err != nil {
			return err
		}
		if i > 0 {
			err = linkTree(dir, filepath.Join(node, group))
		} else {
			meta.Term = term
			err = store.Write(meta, func(w io.Writer) error {
				_, err := w.Write(payload)
				return err
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// logTail exceeds the number of entries that a log has after the checkpoint of a clean stop.
const logTail = 1000

// linkTree replaces a directory by hard links to the files of another.
func linkTree(from, to string) error {
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.Mkdir(target, 0o750)
		}
		return os.Link(path, target)
	})
}

// writeSegments adds segments and their index files. Each has a record for every partition that has one already.
func writeSegments(dir string, m *log.Manifest, count int) error {
	const perIndexFile = 256
	var parts []*log.Manifest
	var counts []int
	for ; count > 0; count -= perIndexFile {
		n := min(count, perIndexFile)
		parts, counts = append(parts, &log.Manifest{Index: m.Index, Partitions: slices.Clone(m.Partitions)}), append(counts, n)

		m.Index += uint64(n)
		active := activePartitions(m)
		for _, p := range active {
			p.End += int64(n)
		}
		active[len(active)-1].End += int64(n * fillers)
	}

	err := inParallel(len(parts), runtime.GOMAXPROCS(0), func(i int) error { return writeIndexed(dir, parts[i], counts[i]) })
	for _, part := range parts {
		m.Segments = append(m.Segments, part.Segments...)
	}
	return err
}

func activePartitions(m *log.Manifest) (active []*log.PartitionMeta) {
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.End > p.Start {
			active = append(active, p)
		}
	}
	return active
}

// writeIndexed writes some segments and their index file. It works in a directory of its own, because
// a log removes the files that it does not know.
func writeIndexed(dir string, m *log.Manifest, count int) error {
	temp, err := os.MkdirTemp(dir, "part-")
	if err != nil {
		return err
	}
	for range count {
		m.Index++
		if err := writeSegment(temp, m); err != nil {
			return err
		}
	}

	l, err := log.Open(vfs.OS(), temp, log.Options{}, m)
	if err != nil {
		return err
	}
	err = l.IndexRuns()
	l.Close()

	files, listErr := os.ReadDir(temp)
	for _, file := range files {
		err = errors.Join(err, os.Rename(filepath.Join(temp, file.Name()), filepath.Join(dir, file.Name())))
	}
	return errors.Join(err, listErr, os.Remove(temp))
}

// evictSegments uploads all segments, and replaces them by their summaries.
func evictSegments(dir string, m *log.Manifest, store objectstore.Store, key func(log.SegmentMeta) string) error {
	const transfers = 16
	m.Remote = make([]log.RemoteSegment, len(m.Segments))
	err := inParallel(len(m.Segments), transfers, func(i int) error {
		meta := m.Segments[i]
		name := filepath.Join(dir, log.SegmentName(meta.ID))
		content, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		summary, err := segment.ReadSummary(bytes.NewReader(content), meta.Size)
		if err != nil {
			return err
		}

		m.Remote[i] = log.RemoteSegment{SegmentMeta: meta, SHA256: sha256.Sum256(content)}
		return errors.Join(objectstore.PutBytes(context.Background(), store, key(meta), content),
			os.WriteFile(filepath.Join(dir, log.SummaryName(meta.ID)), summary, 0o600), os.Remove(name))
	})
	slices.SortFunc(m.Remote, func(a, b log.RemoteSegment) int { return cmp.Compare(a.ID, b.ID) })
	return err
}

// extendLog appends empty entries to the log of the first data group, up to an index, and returns their
// term. A node whose term differs from that of the checkpoint clears its log.
func extendLog(dir string, end uint64) (term uint64, err error) {
	w, err := wal.Open(vfs.OS(), dir, wal.Options{MustExist: true})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()

	group := w.Group(1)
	last, err := group.LastIndex()
	if err != nil {
		return 0, err
	}
	if term, err = group.Term(last); err != nil {
		return 0, err
	}

	var entries []*raft.Log
	for index := last + 1; index <= end; index++ {
		entries = append(entries, &raft.Log{Index: index, Term: term, Type: raft.LogNoop})
	}
	return term, group.StoreLogs(entries)
}

// editManifest returns the payload of a checkpoint with a changed manifest (docs/internals/formats/entry.md).
func editManifest(payload []byte, edit func(*log.Manifest) error) ([]byte, error) {
	state, keyFiles := cutPrefixed(payload[1:])
	tables, state := cutPrefixed(state)
	encoded, windows := cutPrefixed(state)
	m, remote, err := log.DecodeManifest(encoded)
	if err == nil {
		err = m.DecodeRemote(remote)
	}
	if err != nil {
		return nil, fmt.Errorf("the checkpoint has an unexpected layout: %w", err)
	}
	if err := edit(m); err != nil {
		return nil, err
	}

	state = slices.Concat(codec.AppendBytes(nil, tables), codec.AppendBytes(nil, m.AppendRemote(m.Append(nil))), windows)
	return slices.Concat(payload[:1], codec.AppendBytes(nil, state), keyFiles), nil
}

// cutPrefixed splits off a byte string that follows its length. Both results are nil if it is malformed.
func cutPrefixed(b []byte) (first, rest []byte) {
	length, n := binary.Uvarint(b)
	if n <= 0 || length > uint64(len(b)-n) {
		return nil, nil
	}
	return b[n:][:length], b[n:][length:]
}

// The last partition of a segment gets fillers, which compress to almost nothing. Without them the segment
// would be small enough to be merged.
const fillers, fillerBytes = 10, 30 << 10

// writeSegment writes the segment with the ID m.Index, and adds it to m.
func writeSegment(dir string, m *log.Manifest) error {
	file, err := vfs.OS().Create(filepath.Join(dir, log.SegmentName(m.Index)))
	if err != nil {
		return err
	}

	now := time.Now().UnixMilli()
	w := segment.NewWriter(file, m.Index)
	var lengths []int32
	for i := range 1 + fillers {
		var b record.Builder
		b.Append(&record.Record{Timestamp: now, Value: make([]byte, min(i, 1)*fillerBytes)})
		lengths = append(lengths, int32(len(b.Bytes())))
		_ = w.Append(b.Bytes(), nil) // Finish returns the error
		w.EndBlock()
	}

	active := activePartitions(m)
	for i, p := range active {
		batches := lengths[:1]
		if i == len(active)-1 {
			batches = lengths
		}

		w.BeginRun(p.ID)
		for batch, length := range batches {
			w.Add(segment.Entry{Base: p.End, MaxTime: now, Appended: now, Length: length, Shared: batch == 0}, batch)
			p.End++
		}
		_ = w.EndRun() // Finish returns the error
	}

	size, checksum, err := w.Finish()
	m.Segments = append(m.Segments, log.SegmentMeta{ID: m.Index, Size: size, Checksum: checksum})
	return errors.Join(err, file.Close())
}
