package segment

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// Writer writes a segment file sequentially: first the batches, then the runs. The
// content depends only on the calls, so replicas write identical files. After a failed
// write, all later calls return the error.
type Writer struct {
	file     vfs.File
	pos      int64 // position in the content, including buf
	written  int64 // size of the file so far, without buf and the linked ranges
	linked   []linkedRange
	buf      []byte // bytes not yet written to the file
	hash     *xxhash.Digest
	unsynced int // bytes written since the last sync
	err      error

	batches    []storedBatch // by number
	block      []byte        // batches of the open block
	blockStart int           // number of its first batch
	blockLinks []*Link       // link of each batch in the open block, if the batches are small; see Append
	compressor compressor
	saved      int64 // see Table.Saved

	// linkable is the total size of the batches of at least MinLinkedBatch. shrunk is the part of that total that was
	// compressed.
	linkable, shrunk int64

	table      []byte // the encoded runs
	run, ended Run    // the current run and the one before it
	page       []byte // current index page
	previous   Entry  // last entry of that page
	pageStarts []byte // of the current run
}

// storedBatch is the location of a batch. stored is the batch's share of the file in bytes, or its uncompressed size
// while its block is open.
type storedBatch struct {
	Location
	stored int32
	packed bool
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
	return w
}

// baseOffsetSize is the size of a batch's first field, which is stored as zero.
const baseOffsetSize = 8

var noBaseOffset [baseOffsetSize]byte

// Append writes a batch, which it does not retain. Batches are numbered from 0, and must all be
// written before the first run.
//
// link is nil, or says where a linked file already holds the batch. If such a batch is not compressed, only its base
// offset is written to the file. The caller creates the links, and must not modify *link.
func (w *Writer) Append(batch []byte, link *Link) error {
	if len(batch) >= MinLinkedBatch {
		w.linkable += int64(len(batch))
	}

	if len(batch) < LargeBatch && Compressible(batch) {
		w.addToBlock(batch)
		w.blockLinks = append(w.blockLinks, link)
		if len(w.block) >= blockBytes || len(w.batches)-w.blockStart == PageEntries {
			w.EndBlock()
		}
		return w.err
	}

	w.EndBlock()
	if Compressible(batch) {
		w.addToBlock(batch)
		if w.writeBlock() {
			return w.err
		}
		w.block, w.batches = w.block[:0], w.batches[:w.blockStart]
	}

	w.batches = append(w.batches, storedBatch{Location: Location{Pos: w.pos}, stored: int32(len(batch))})
	w.writePlain(batch, link)
	return w.err
}

// writePlain writes a batch without compression, or only its base offset if link is not nil.
func (w *Writer) writePlain(batch []byte, link *Link) {
	w.write(noBaseOffset[:])
	w.writeOrLink(batch, link, baseOffsetSize)
}

// writeOrLink adds the bytes of b from a position on to the content. If link says where a linked file holds b, the file
// itself omits them.
func (w *Writer) writeOrLink(b []byte, link *Link, from int64) {
	rest := b[from:]
	if link == nil {
		w.write(rest)
		return
	}

	w.linked = append(w.linked, linkedRange{
		Pos:    w.pos,
		Offset: link.Offset + from,
		Length: uint32(len(rest)),
		Link:   link.Number,
	})
	_, _ = w.hash.Write(rest) // never fails
	w.pos += int64(len(rest))
}

func (w *Writer) addToBlock(batch []byte) {
	if len(w.block) == 0 {
		w.blockStart, w.blockLinks = len(w.batches), w.blockLinks[:0]
	}
	w.batches = append(w.batches, storedBatch{Location: Location{BlockPos: int32(len(w.block))}, stored: int32(len(batch))})
	w.block = append(append(w.block, noBaseOffset[:]...), batch[baseOffsetSize:]...)
}

// EndBlock writes the open block. The caller calls it after the batches of each run.
func (w *Writer) EndBlock() {
	if len(w.block) == 0 || w.writeBlock() {
		return
	}
	for i, link := range w.blockLinks {
		b := &w.batches[w.blockStart+i]
		batch := w.block[b.BlockPos:][:b.stored]
		b.Location = Location{Pos: w.pos}
		w.writePlain(batch, link)
	}
	w.block = w.block[:0]
}

// writeBlock writes the open block compressed. If its batches do not shrink, it does nothing and
// returns false.
func (w *Writer) writeBlock() bool {
	block, err := w.compressor.compress(w.block)
	w.err = cmp.Or(w.err, err)
	if block == nil {
		return false
	}

	share := func(plain int32) int32 { return int32(int64(plain) * int64(len(block)) / int64(len(w.block))) }
	for i := w.blockStart; i < len(w.batches); i++ {
		b := &w.batches[i]
		if b.stored >= MinLinkedBatch {
			w.shrunk += int64(b.stored)
		}
		b.Pos, b.BlockLen = w.pos, int32(len(block))
		b.stored = share(b.BlockPos+b.stored) - share(b.BlockPos)
	}
	w.saved += int64(len(w.block) - len(block))
	w.write(block)
	w.block = w.block[:0]
	return true
}

// Saved returns the number of bytes that compression has saved so far.
func (w *Writer) Saved() int64 { return w.saved }

// LinkableShrinks reports whether over a quarter of the bytes in batches of at least MinLinkedBatch were
// compressed. Links would then keep much on disk that the segment does not use.
func (w *Writer) LinkableShrinks() bool { return 4*w.shrunk > w.linkable }

// LinksUsed reports which linked files hold batches of the segment, by Link.Number.
func (w *Writer) LinksUsed() (used [MaxLinks]bool) {
	for _, r := range w.linked {
		used[r.Link] = true
	}
	return used
}

// BeginRun starts the index of a partition's run. Runs must be written in partition
// order.
func (w *Writer) BeginRun(partition uint64) {
	w.EndBlock()
	w.run = Run{Partition: partition, IndexPos: w.pos}
}

// SetCompacted sets Run.Compacted and Run.Horizon of the current run, before its first
// batch is added. Without it, the run is uncompacted.
func (w *Writer) SetCompacted(offset, horizon int64) {
	w.run.Compacted, w.run.Horizon = offset, horizon
}

// Add adds the batch with the given number to the run, and ignores e.Location and e.Packed. A run needs at
// least one batch, and offsets must ascend.
func (w *Writer) Add(e Entry, batch int) {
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
	r.Stored += int64(w.batches[batch].stored)

	if len(w.page) == 0 {
		w.previous = r.beforePage()
		if r.Entries > 0 {
			w.pageStarts = binary.BigEndian.AppendUint32(w.pageStarts, uint32(w.pos-r.IndexPos))
		}
	}
	e.Location = w.batches[batch].Location
	e.Packed = w.batches[batch].packed
	w.page = appendEntry(w.page, &e, &w.previous)
	w.previous = e
	r.Entries++
	if r.Entries%PageEntries == 0 {
		w.endPage()
	}
}

// EndRun completes the run.
func (w *Writer) EndRun() error {
	if len(w.page) > 0 {
		w.endPage()
	}
	w.write(w.pageStarts)
	w.pageStarts = w.pageStarts[:0]

	r := &w.run
	r.IndexBytes = uint32(w.pos - r.IndexPos)
	r.Stored += int64(r.IndexBytes)
	w.table = r.Append(w.table, &w.ended)
	w.ended = *r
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
	w.table = binary.BigEndian.AppendUint64(w.table, uint64(w.saved))
	w.table = binary.BigEndian.AppendUint64(w.table, uint64(w.pos))
	foot := footer{tablePos: w.pos, tableCRC: crc(w.table)}
	w.write(w.table)
	foot.checksum = w.hash.Sum64()
	w.write(foot.encode())

	if len(w.linked) > 0 {
		w.buf = appendLinkTable(w.buf, w.linked)
	}
	w.flush()
	return w.pos, foot.checksum, w.err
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
