package segment

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// Writer writes a segment file sequentially: first the batches, then the runs. The
// output depends only on the calls, so replicas write identical files. After a failed
// write, all later calls return the error.
type Writer struct {
	file     vfs.File
	pos      int64 // position in the content, including buf
	written  int64 // size of the file, which lacks buf and the linked ranges
	linked   []LinkedRange
	buf      []byte // bytes not yet written to the file
	hash     *xxhash.Digest
	foot     footer
	runs     []byte // the encoded run table
	run      Run    // current run
	page     []byte // current index page
	unsynced int    // bytes written since the last sync
	err      error
}

// bufferBytes is the size of the write buffer.
const bufferBytes = 64 << 10

// syncBytes is the number of bytes written between syncs. One large sync at the end
// would delay other syncs on the same disk.
const syncBytes = 4 << 20

// NewWriter starts a segment in an empty file. The caller syncs and closes the file.
func NewWriter(file vfs.File, id uint64) *Writer {
	w := &Writer{file: file, hash: xxhash.New()}
	w.write(encodeHeader(id))
	w.foot.dataEnd = w.pos
	return w
}

// Pos returns the file position of the next Append.
func (w *Writer) Pos() int64 { return w.pos }

// Append writes the count batches in b. All batches must be written before the first
// run. The linked ranges, which must ascend and lie within b, are left out of the file; the
// caller creates their links.
func (w *Writer) Append(b []byte, count int, linked ...LinkedRange) error {
	for _, r := range linked {
		before := r.Pos - w.pos
		w.write(b[:before])
		_, _ = w.hash.Write(b[before:][:r.Length]) // never fails
		w.pos = r.end()
		b = b[before+int64(r.Length):]
	}
	w.linked = append(w.linked, linked...)
	w.write(b)
	w.foot.dataEnd = w.pos
	w.foot.batches += uint64(count)
	return w.err
}

// BeginRun starts the index of a partition's run. Runs must be written in partition
// order.
func (w *Writer) BeginRun(partition uint64) {
	w.run = Run{Partition: partition, IndexPos: w.pos}
}

// SetCompacted sets Run.Compacted and Run.Horizon of the current run, before its first
// batch is added. Without it, the run is uncompacted.
func (w *Writer) SetCompacted(offset, horizon int64) {
	w.run.Compacted, w.run.Horizon = offset, horizon
}

// Add adds a batch to the run. A run needs at least one, and offsets must ascend.
func (w *Writer) Add(e Entry) {
	r := &w.run
	if r.Entries == 0 {
		r.Base = e.Base
		r.MaxTime = e.MaxTime
		r.Compacted = max(r.Compacted, e.Base)
		r.FirstAppended = e.Appended
	}

	if e.Last() < r.Compacted {
		r.CleanBytes += int64(e.Length)
	}
	r.End = e.Last() + 1
	r.LastAppended = e.Appended
	r.MaxTime = max(r.MaxTime, e.MaxTime)
	r.Bytes += int64(e.Length)
	r.Entries++
	w.page = appendEntry(w.page, &e)
	if r.Entries%PageEntries == 0 {
		w.endPage()
	}
}

// EndRun completes the run.
func (w *Writer) EndRun() error {
	if len(w.page) > 0 {
		w.endPage()
	}
	w.runs = appendRun(w.runs, &w.run)
	w.foot.runs++
	return w.err
}

func (w *Writer) endPage() {
	w.page = binary.BigEndian.AppendUint32(w.page, crc(w.page))
	w.write(w.page)
	w.page = w.page[:0]
}

// Finish writes the run table and the footer, and returns the size of the
// content and its checksum.
func (w *Writer) Finish() (size int64, checksum uint64, err error) {
	w.foot.tablePos, w.foot.tableCRC = w.pos, crc(w.runs)
	w.write(w.runs)
	w.foot.checksum = w.hash.Sum64()
	w.write(w.foot.encode())
	if len(w.linked) > 0 {
		w.buf = appendLinkTable(w.buf, w.linked)
	}
	w.flush()
	return w.pos, w.foot.checksum, w.err
}

// write appends b to the file. Large slices bypass the buffer.
func (w *Writer) write(b []byte) {
	_, _ = w.hash.Write(b) // never fails
	if len(w.buf)+len(b) > bufferBytes {
		w.flush()
	}
	if len(b) >= bufferBytes {
		w.put(b)
	} else {
		w.buf = append(w.buf, b...)
	}
	w.pos += int64(len(b))
}

// flush writes the buffer.
func (w *Writer) flush() {
	w.put(w.buf)
	w.buf = w.buf[:0]
}

func (w *Writer) put(b []byte) {
	if w.err != nil || len(b) == 0 {
		return
	}
	if n, err := w.file.WriteAt(b, w.written); err != nil {
		w.err = fmt.Errorf("segment: write %d bytes at %d, wrote %d: %w", len(b), w.written, n, err)
		return
	}

	w.written += int64(len(b))
	w.unsynced += len(b)
	if w.unsynced >= syncBytes {
		w.unsynced = 0
		if err := w.file.Sync(); err != nil {
			w.err = fmt.Errorf("segment: sync: %w", err)
		}
	}
}
