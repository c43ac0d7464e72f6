package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// recover reads all files in order and rebuilds the groups.
func (w *WAL) recover() error {
	seqs, err := w.listFiles()
	if err != nil {
		return err
	}
	if err := w.openFiles(seqs); err != nil {
		return err
	}
	if len(w.files) == 0 && w.opts.MustExist {
		return fmt.Errorf("%w: no log files in %s", ErrMissing, w.dir)
	}
	if len(w.files) == 0 {
		return w.begin()
	}

	rp := &replay{w: w, moved: map[uint32]map[uint64]loc{}}
	var synced int64 // offset up to which the last kept file is known to be durable
	for i, f := range w.files {
		end, empty, err := rp.file(f, i)
		if err != nil {
			return err
		}
		if empty && i == 0 && f.seq != 1 {
			return corrupt(f.name, fileHeaderSize, "file has no frames and earlier files are missing")
		}

		if empty && i > 0 {
			// The file was precreated, or its first write is torn or corrupt.
			if i != len(w.files)-1 {
				return corrupt(f.name, fileHeaderSize, "file has no frames but is not the last")
			}
			if err := w.discard(); err != nil {
				return err
			}
			break
		}
		f.end, f.durable = end, end
		synced = rp.synced
	}

	w.cur = w.files[len(w.files)-1]
	w.recovery.Files, w.recovery.Entries = len(w.files), rp.entries
	if err := rp.finish(); err != nil {
		return err
	}
	return w.prepareAppend(synced)
}

func (w *WAL) listFiles() ([]uint64, error) {
	seqs, err := listSeqs(w.fs, w.dir)
	if err != nil {
		return nil, fmt.Errorf("wal: %w", err)
	}
	for i := 1; i < len(seqs); i++ {
		if seqs[i] != seqs[i-1]+1 {
			return nil, fmt.Errorf("%w: %s is missing", ErrCorrupt, fileName(w.dir, seqs[i-1]+1))
		}
	}
	return seqs, nil
}

// listSeqs returns the sequence numbers of the files in dir, in order.
func listSeqs(fs vfs.FS, dir string) ([]uint64, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}
	var seqs []uint64
	for _, name := range names {
		if seq, ok := parseFileName(name); ok {
			seqs = append(seqs, seq)
		}
	}
	slices.Sort(seqs)
	return seqs, nil
}

// openFiles opens the files; the last one may be blank, and is then removed.
func (w *WAL) openFiles(seqs []uint64) error {
	for i, seq := range seqs {
		f, blank, err := openFile(w.fs, w.dir, seq)
		if err != nil {
			return err
		}
		if !blank {
			w.files = append(w.files, f)
			continue
		}

		name := fileName(w.dir, seq)
		if i != len(seqs)-1 {
			return corrupt(name, 0, "file has no header but is not the last")
		}
		if err := errors.Join(w.fs.Remove(name), w.fs.SyncDir(w.dir)); err != nil {
			return fmt.Errorf("wal: %w", err)
		}
	}
	return nil
}

// begin starts an empty log.
func (w *WAL) begin() error {
	salt, err := w.salt()
	if err != nil {
		return err
	}
	f, err := createFile(w.fs, w.dir, max(1, w.opts.firstSeq), w.opts.FileSize, salt)
	if err != nil {
		return err
	}
	w.files, w.cur = []*file{f}, f
	return nil
}

// discard removes the last file, which has no valid preamble.
func (w *WAL) discard() error {
	last := len(w.files) - 1
	f := w.files[last]
	if err := w.saveTail(f, fileHeaderSize); err != nil {
		return err
	}
	w.files = w.files[:last]
	err := errors.Join(f.release(), w.fs.Remove(f.name), w.fs.SyncDir(w.dir))
	if err != nil {
		return fmt.Errorf("wal: %w", err)
	}
	return nil
}

// prepareAppend readies the last file for appending. synced is the offset up to which the file is known to be durable.
// The frames after that offset are rewritten, and the bytes after the last frame are zeroed, so that a new frame can
// never be followed by stale frames. The file is not truncated, because a short file counts as corrupt. Finally the
// file's space is reserved again, because a copied file may have lost its reservation.
func (w *WAL) prepareAppend(synced int64) error {
	f := w.cur
	s, err := newScanner(f)
	if err != nil {
		return err
	}

	proven, dirty, err := s.provenAfter(f.end)
	if err != nil {
		return err
	}
	if proven {
		return corrupt(f.name, f.end, "invalid frame followed by frames that were synced later")
	}

	if w.uncertain, err = w.readUncertainTail(synced); err != nil {
		return err
	}
	if w.uncertain.zeros, err = w.staleBytes(f, dirty); err != nil {
		return err
	}

	// The last process may have ended before the creation or the removal of a file was durable.
	if err := w.fs.SyncDir(w.dir); err != nil {
		return fmt.Errorf("wal: %w", err)
	}

	err = w.rewriteTail()
	if errors.Is(err, vfs.ErrNoSpace) { // a copy-on-write file system or a thin volume needs space to overwrite
		f.limit = f.end // the space is not reserved, so the log continues in a new file
		return nil
	}
	if err != nil {
		return err
	}

	if err = f.Preallocate(f.limit); err == nil {
		err = syncFile(f)
	}
	if errors.Is(err, vfs.ErrNoSpace) {
		f.limit = f.end // the disk is full; the next append needs a new file and reports it
		return nil
	}
	if err != nil {
		return fmt.Errorf("wal: reserve %s: %w", f.name, err)
	}
	return nil
}

// replay is the state of recovery.
type replay struct {
	w       *WAL
	entries int
	synced  int64 // durable offset in the last frame that was read; 0 if there was none

	// moved holds, by group, the copies of entries whose original file was removed. They
	// fill the gap at the start of the group's log.
	moved map[uint32]map[uint64]loc
}

// file replays one file and returns where its frames end.
func (rp *replay) file(f *file, i int) (end int64, empty bool, err error) {
	s, err := newScanner(f)
	if err != nil {
		return 0, false, err
	}

	missing := int64(1) // preamble frames still expected
	for {
		h, data, off, ok, err := s.next()
		if err != nil {
			return 0, false, err
		}
		if !ok && missing == 0 {
			return off, false, nil
		}
		if !ok {
			return rp.unused(s, off)
		}
		if (off == fileHeaderSize) != (h.kind == kindRoll) {
			return 0, false, corrupt(f.name, off, "misplaced roll frame")
		}
		rp.synced = min(max(int64(h.durable), fileHeaderSize), off)

		if h.kind == kindRoll {
			if i > 0 {
				prev := rp.w.files[i-1]
				if h.index != prev.seq || h.term != uint64(prev.end) {
					return 0, false, corrupt(prev.name, prev.end,
						fmt.Sprintf("frames end here, but %s records the end at %d", path.Base(f.name), h.term))
				}
			}
			missing = h.time
			continue
		}

		if missing > 0 {
			if h.kind != kindState {
				return 0, false, corrupt(f.name, off, "group state frames are missing")
			}
			missing--
		}

		if what := rp.apply(f, &h, data, off, i); what != "" {
			return 0, false, corrupt(f.name, off, what)
		}
	}
}

// unused handles a file with an incomplete preamble. Unless a later frame proves that
// the preamble was durable, the first write is treated as torn.
func (rp *replay) unused(s *scanner, off int64) (int64, bool, error) {
	proven, _, err := s.provenAfter(off)
	if err != nil {
		return 0, false, err
	}
	if proven {
		return 0, false, corrupt(s.file.name, off, "invalid frame followed by frames that were synced later")
	}
	return off, true, nil
}

// apply replays one frame. It returns a description of the inconsistency, or "".
func (rp *replay) apply(f *file, h *frame, data []byte, off int64, i int) string {
	g := rp.w.group(h.group)
	at := loc{file: f, off: uint32(off), size: uint32(h.size()), term: h.term}
	switch h.kind {
	case kindState:
		return rp.state(g, h, data, i)
	case kindEntry:
		if g.first == g.next && h.index > 0 {
			g.first, g.next = h.index, h.index
			delete(rp.moved, g.id)
		}
		if h.index != g.next || h.index == 0 {
			return fmt.Sprintf("entry %d of group %d does not follow %d", h.index, g.id, g.next-1)
		}
		rp.entries++
		g.addLoc(at)
	case kindCopy:
		rp.copied(g, h.index, at)
	case kindTruncatePrefix:
		if h.index <= g.first || h.index > g.next {
			return fmt.Sprintf("prefix truncation of group %d to %d outside of %d..%d", g.id, h.index, g.first, g.next)
		}
		rp.cut(g, h.index)
	case kindTruncateSuffix:
		if h.index < g.first || h.index >= g.next {
			return fmt.Sprintf("suffix truncation of group %d to %d outside of %d..%d", g.id, h.index, g.first, g.next)
		}
		rp.truncate(g, h.index)
	case kindStable:
		if err := readPairs(data, g.kv); err != nil {
			return err.Error()
		}
	case kindDrop:
		rp.cut(g, g.next)
		delete(rp.moved, g.id)
		g.drop()
	}
	return ""
}

// state loads a group's state from the first file, and checks it in later files.
func (rp *replay) state(g *Group, h *frame, data []byte, i int) string {
	if h.index > h.term {
		return fmt.Sprintf("state of group %d: first %d, next %d", g.id, h.index, h.term)
	}
	if i == 0 {
		g.first, g.next = h.index, h.term
	} else if g.first != h.index || g.next != h.term {
		return fmt.Sprintf("group %d has %d..%d, want %d..%d: earlier frames are missing", g.id, g.first, g.next, h.index, h.term)
	}
	clear(g.kv)
	if err := readPairs(data, g.kv); err != nil {
		return err.Error()
	}
	return ""
}

// base returns the index of the first entry in locs. During replay it may exceed first,
// if the entries in between were copied forward to a later file.
func (g *Group) base() uint64 { return g.next - uint64(len(g.locs)) }

func (rp *replay) copied(g *Group, index uint64, at loc) {
	switch {
	case index < g.first || index >= g.next:
	case index >= g.base():
		old := &g.locs[index-g.base()]
		old.file.hold(-1, int64(old.size))
		at.file.hold(1, int64(at.size))
		old.file, old.off = at.file, at.off
	default:
		if rp.moved[g.id] == nil {
			rp.moved[g.id] = map[uint64]loc{}
		}
		rp.moved[g.id][index] = at
	}
}

func (rp *replay) cut(g *Group, index uint64) {
	base := g.base()
	if index <= base {
		g.first = index
		return
	}
	for _, l := range g.locs[:index-base] {
		l.file.hold(-1, int64(l.size))
	}
	g.locs, g.first = g.locs[index-base:], index
}

func (rp *replay) truncate(g *Group, index uint64) {
	base := g.base()
	keep := max(index, base) - base
	for _, l := range g.locs[keep:] {
		l.file.hold(-1, int64(l.size))
		g.bytes -= uint64(l.size)
	}
	g.locs, g.next = g.locs[:keep], index
	for i := range rp.moved[g.id] {
		if i >= index {
			delete(rp.moved[g.id], i)
		}
	}
}

// finish joins the copied entries with the others and checks that none of the
// live ones is missing.
func (rp *replay) finish() error {
	for _, g := range rp.w.sorted() {
		base := g.base()
		if g.first == base {
			continue
		}

		moved := rp.moved[g.id]
		if base-g.first > uint64(len(moved)) {
			return fmt.Errorf("%w: entries %d..%d of group %d are missing", ErrCorrupt, g.first, base-1, g.id)
		}

		rest := g.locs
		g.locs = nil
		g.next = g.first
		g.bytes = 0

		for i := g.first; i < base; i++ {
			at, ok := moved[i]
			if !ok {
				return fmt.Errorf("%w: entry %d of group %d is missing", ErrCorrupt, i, g.id)
			}
			g.addLoc(at)
		}

		for _, l := range rest {
			l.file.hold(-1, int64(l.size)) // addLoc counts it again
			g.addLoc(l)
		}
	}
	return nil
}

// scanWindow is the unit of sequential reads.
const scanWindow = 1 << 20

// scanner walks the frames of one file.
type scanner struct {
	file *file
	size int64
	off  int64 // offset of the next frame
	at   int64 // file offset of buf[0]
	buf  []byte
}

func newScanner(f *file) (*scanner, error) {
	size, err := f.Size()
	if err != nil {
		return nil, fmt.Errorf("wal: %s: %w", f.name, err)
	}
	return &scanner{file: f, size: size, off: fileHeaderSize}, nil
}

// window returns n bytes at off, valid until the next call; fewer only at the
// end of the file. n is bounded by the size of the file.
func (s *scanner) window(off, n int64) ([]byte, error) {
	n = max(0, min(n, s.size-off))
	if off >= s.at && off+n <= s.at+int64(len(s.buf)) {
		return s.buf[off-s.at:][:n], nil
	}

	want := min(max(n, scanWindow), s.size-off)
	if int64(cap(s.buf)) < want {
		s.buf = make([]byte, want)
	}
	s.buf = s.buf[:want]
	if k, err := s.file.ReadAt(s.buf, off); err != nil && (!errors.Is(err, io.EOF) || int64(k) < want) {
		s.buf = s.buf[:0]
		return nil, fmt.Errorf("wal: read %s: %w", s.file.name, err)
	}
	s.at = off
	return s.buf[:n], nil
}

// next returns the frame at off with its data, which is valid until the next
// call. ok is false where no valid frame begins.
func (s *scanner) next() (f frame, data []byte, off int64, ok bool, err error) {
	b, err := s.window(s.off, frameHeaderSize)
	if err != nil {
		return f, nil, 0, false, err
	}

	f, ok = getFrame(b, s.file.salt)
	if !ok || f.size() > s.size-s.off {
		return f, nil, s.off, false, nil
	}

	b, err = s.window(s.off, f.size())
	if err != nil {
		return f, nil, 0, false, err
	}

	body := b[frameHeaderSize:][:int64(f.length)+int64(f.ext)]
	if dataSum(body[:f.length], body[f.length:]) != f.dataSum {
		return f, nil, s.off, false, nil
	}

	off = s.off
	s.off += f.size()
	return f, body[:f.length], off, true, nil
}

// provenAfter searches beyond the invalid frame at offset bad for a frame whose durable field proves that bad was once
// synced. dirty reports whether any non-zero byte follows bad.
func (s *scanner) provenAfter(bad int64) (proven, dirty bool, err error) {
	for from := bad; from < s.size; from += scanWindow {
		b, err := s.window(from, scanWindow)
		if err != nil {
			return false, false, err
		}
		proven, stained, err := s.search(b, from, bad)
		if err != nil || proven {
			return proven, true, err
		}
		dirty = dirty || stained
	}
	return false, dirty, nil
}

// search does the work of provenAfter for the bytes b, which begin at offset from.
func (s *scanner) search(b []byte, from, bad int64) (proven, dirty bool, err error) {
	for i := 0; i < len(b); i += frameAlign {
		word := b[i:min(len(b), i+frameAlign)]
		if isZeroWord(word) {
			continue // the two checksums of a frame are never both zero
		}

		dirty = true
		head := b[i:]
		if len(head) < frameHeaderSize {
			// The header continues in the next window; a second scanner keeps b valid.
			rest := scanner{file: s.file, size: min(s.size, from+int64(i)+frameHeaderSize)}
			if head, err = rest.window(from+int64(i), frameHeaderSize); err != nil {
				return false, true, err
			}
		}

		if f, ok := getFrame(head, s.file.salt); ok && int64(f.durable) > bad {
			return true, true, nil
		}
	}
	return false, dirty, nil
}

func isZeroWord(b []byte) bool {
	if len(b) == frameAlign {
		return binary.LittleEndian.Uint64(b) == 0
	}
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}
