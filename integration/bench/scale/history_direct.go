package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/wal"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// writeSegments adds segments to the first data group of a stopped node. That is many times faster than
// to publish them. Each has a record for every partition that has one already. A new checkpoint lists them.
func writeSegments(data string, count int) error {
	dir := filepath.Join(data, "group-1")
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
		for range count {
			m.Index++
			if err := writeSegment(filepath.Join(dir, "segments"), m); err != nil {
				return err
			}
		}
		meta.Index = m.Index
		return extendLog(filepath.Join(data, "wal"), meta)
	})
	if err != nil {
		return err
	}
	return store.Write(meta, func(w io.Writer) error {
		_, err := w.Write(payload)
		return err
	})
}

// extendLog appends empty entries to the log of the first data group, up to the index of a checkpoint.
func extendLog(dir string, meta checkpoint.Meta) error {
	w, err := wal.Open(vfs.OS(), dir, wal.Options{MustExist: true})
	if err != nil {
		return err
	}

	group := w.Group(1)
	last, err := group.LastIndex()
	var entries []*raft.Log
	for index := last + 1; index <= meta.Index; index++ {
		entries = append(entries, &raft.Log{Index: index, Term: meta.Term, Type: raft.LogNoop})
	}
	return errors.Join(err, group.StoreLogs(entries), w.Close())
}

// editManifest returns the payload of a checkpoint with a changed manifest (docs/internals/formats/entry.md).
func editManifest(payload []byte, edit func(*log.Manifest) error) ([]byte, error) {
	state, keyFiles := cutPrefixed(payload[1:])
	tables, state := cutPrefixed(state)
	encoded, windows := cutPrefixed(state)
	m, remote, err := log.DecodeManifest(encoded)
	if err != nil {
		return nil, fmt.Errorf("the checkpoint has an unexpected layout: %w", err)
	}
	if err := edit(m); err != nil {
		return nil, err
	}

	state = slices.Concat(codec.AppendBytes(nil, tables), codec.AppendBytes(nil, append(m.Append(nil), remote...)), windows)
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

	var active []*log.PartitionMeta
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.End > p.Start {
			active = append(active, p)
		}
	}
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
