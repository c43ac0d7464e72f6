package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// lostSuffix marks the files that Salvage removed from the log.
	lostSuffix = ".lost"

	// salvageSuffix marks the directory in which the new log is built.
	salvageSuffix = ".salvage"

	// salvageBatch is the size of one append to the new log, in bytes.
	salvageBatch = 4 << 20

	// keyTerm is the key under which hashicorp/raft stores the current term.
	keyTerm = "CurrentTerm"
)

// Loss describes what Salvage could not recover.
type Loss struct {
	File       string   // file with the first corruption; "" if the log is intact and unchanged
	Offset     int64    // position in File; 0 if a whole file or its content is missing
	SavedFiles []string // the files of the old log
	Groups     []GroupLoss
}

// GroupLoss reports that a group lost its entries Last+1 to Seen.
type GroupLoss struct {
	Group uint32
	Last  uint64 // last remaining entry, in the log or the checkpoint; 0 = none
	Seen  uint64 // last entry known to have existed
}

// Salvage rebuilds a corrupt log from all intact frames, before and after the
// corruption, and reports the loss. For each group it keeps the entries that continue
// without a gap from the checkpoint index in base (0 means from the first entry). A
// group without such entries keeps only its stable store, and without a checkpoint it
// keeps nothing.
//
// Salvage loses acknowledged entries and possibly votes, of any group. It is the last
// resort for a single node. A member of a larger group must not vote under its old
// identity afterwards.
//
// The old files stay in dir with the suffix ".lost". Salvage can be repeated after a
// crash.
func Salvage(fs vfs.FS, dir string, base map[uint32]uint64, opts Options) (Loss, error) {
	w, err := Open(fs, dir, opts)
	if err == nil {
		return Loss{}, w.Close()
	}
	if !errors.Is(err, ErrCorrupt) {
		return Loss{}, err
	}

	lock, err := fs.Lock(path.Join(dir, "LOCK"))
	if err != nil {
		return Loss{}, fmt.Errorf("wal: salvage: %w", err)
	}

	s := salvage{fs: fs, dir: dir, base: base, groups: map[uint32]*salvagedGroup{}}
	err = s.run(opts)
	for _, f := range s.files {
		err = errors.Join(err, f.release())
	}
	if err = errors.Join(err, lock.Close()); err != nil {
		return s.loss, fmt.Errorf("wal: salvage: %w", err)
	}
	return s.loss, nil
}

type salvage struct {
	fs     vfs.FS
	dir    string
	base   map[uint32]uint64
	loss   Loss
	files  []*file
	groups map[uint32]*salvagedGroup
}

// run reads all files and writes the usable frames to new ones.
func (s *salvage) run(opts Options) error {
	seqs, err := listSeqs(s.fs, s.dir)
	if err != nil {
		return err
	}

	for i, seq := range seqs {
		if i > 0 && seq != seqs[i-1]+1 {
			s.note(fileName(s.dir, seqs[i-1]+1), 0)
		}
		f, err := s.open(seq)
		if err != nil {
			return err
		}
		if f == nil {
			continue
		}

		s.files = append(s.files, f)
		if err := s.read(f); err != nil {
			return err
		}
	}
	s.note(s.dir, 0) // if no frame was corrupt, report the directory: a file or its content is missing
	return s.rebuild(seqs, opts)
}

// note records the first corruption.
func (s *salvage) note(name string, off int64) {
	if s.loss.File == "" {
		s.loss.File, s.loss.Offset = name, off
	}
}

// open opens a file even if its header is corrupt. If the salt is wrong, no frame will
// be found. It returns nil for a blank file.
func (s *salvage) open(seq uint64) (*file, error) {
	f, _, err := openFile(s.fs, s.dir, seq)
	if !errors.Is(err, ErrCorrupt) {
		return f, err
	}

	name := fileName(s.dir, seq)
	s.note(name, 0)
	h, err := s.fs.OpenFile(name)
	if err != nil {
		return nil, err
	}

	size, err := h.Size()
	head := make([]byte, fileHeaderSize)
	if err == nil && size >= fileHeaderSize && size <= maxFileSize {
		_, err = h.ReadAt(head, 0)
	} else {
		return nil, errors.Join(err, h.Close())
	}
	if err != nil {
		return nil, errors.Join(err, h.Close())
	}

	f = &file{File: h, name: name, seq: seq, salt: saltOf(head, seq), limit: size}
	f.refs.Store(1)
	return f, nil
}

// saltOf returns the salt of a corrupt header, correcting a single-bit error.
func saltOf(head []byte, seq uint64) uint32 {
	for i := range 8 * fileHeaderSize {
		head[i/8] ^= 1 << (i % 8)
		salt, err := getFileHeader(head, seq)
		head[i/8] ^= 1 << (i % 8)
		if err == nil {
			return salt
		}
	}
	return binary.LittleEndian.Uint32(head[16:])
}

// read applies all intact frames of a file.
func (s *salvage) read(f *file) error {
	sc, err := newScanner(f)
	if err != nil {
		return err
	}

	bad := int64(-1)
	f.end = fileHeaderSize
	for sc.off < sc.size {
		h, data, off, ok, err := sc.next()
		if err != nil {
			return err
		}

		if !ok {
			if bad < 0 {
				bad = off
			}
			sc.off = off + frameAlign
			continue
		}

		if bad >= 0 {
			s.note(f.name, bad)
			bad = -1
		}
		if n := len(s.files); h.kind == kindRoll && n > 1 {
			if prev := s.files[n-2]; prev.seq == h.index && uint64(prev.end) != h.term {
				s.note(prev.name, min(prev.end, int64(h.term)))
			}
		}

		f.end = sc.off
		if err := s.apply(f, &h, data, off); err != nil {
			return err
		}
	}
	return nil
}

func (s *salvage) apply(f *file, h *frame, data []byte, off int64) error {
	if h.kind == kindRoll {
		return nil
	}
	g := s.groups[h.group]
	if g == nil || h.kind == kindDrop {
		g = &salvagedGroup{at: map[uint64]loc{}, kv: map[string][]byte{}}
		s.groups[h.group] = g
	}
	if err := g.apply(h, data, loc{file: f, off: uint32(off), size: uint32(h.size())}); err != nil {
		return corrupt(f.name, off, err.Error())
	}
	return nil
}

// salvagedGroup is the recoverable state of a group.
type salvagedGroup struct {
	floor uint64 // entries below were truncated
	next  uint64 // index after the last entry
	at    map[uint64]loc
	kv    map[string][]byte
}

func (g *salvagedGroup) apply(h *frame, data []byte, at loc) error {
	switch h.kind {
	case kindState:
		g.truncate(h.term)
		g.floor, g.next = h.index, h.term
		clear(g.kv)
		return readPairs(data, g.kv)
	case kindEntry:
		if g.floor >= g.next || h.index < g.floor {
			clear(g.at)
			g.floor = h.index
		}
		g.truncate(h.index)
		g.at[h.index], g.next = at, h.index+1
	case kindCopy:
		g.at[h.index], g.next = at, max(g.next, h.index+1)
	case kindTruncatePrefix:
		g.floor, g.next = max(g.floor, h.index), max(g.next, h.index)
	case kindTruncateSuffix:
		g.truncate(h.index)
	case kindStable:
		return readPairs(data, g.kv)
	}
	return nil
}

// truncate forgets the entries from index on.
func (g *salvagedGroup) truncate(index uint64) {
	if index >= g.next {
		return
	}
	maps.DeleteFunc(g.at, func(i uint64, _ loc) bool { return i >= index })
	g.next = index
}

// usable returns the gapless range first..next-1 of entries around the checkpoint index
// base. It is empty if first == next.
func (g *salvagedGroup) usable(base uint64) (first, next uint64) {
	has := func(i uint64) bool {
		_, ok := g.at[i]
		return ok && i >= max(g.floor, 1)
	}
	first, next = base+1, base+1
	for has(next) {
		next++
	}
	for has(first - 1) {
		first--
	}
	return first, next
}

// rebuild writes the new log in a sibling directory with higher sequence numbers, then
// swaps the files. Open rejects every intermediate state.
func (s *salvage) rebuild(seqs []uint64, opts Options) error {
	dir := s.dir + salvageSuffix
	if err := s.fs.MkdirAll(dir); err != nil {
		return err
	}
	// An interrupted salvage may have left files here.
	if err := s.clear(dir); err != nil {
		return err
	}

	opts.NoPrecreate = true
	opts.MustExist = false
	opts.firstSeq = seqs[len(seqs)-1] + 1
	w, err := Open(s.fs, dir, opts)
	if err != nil {
		return err
	}

	empty := true
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		g, base := s.groups[id], s.base[id]
		first, next := g.usable(base)
		if base > 0 || first < next {
			empty = false
			if err := g.writeTo(w.Group(id), first, next); err != nil {
				return errors.Join(err, w.Close())
			}
		}
		// The loss is reported if the old log had entries beyond both the checkpoint and what was kept.
		if last := max(base, next-1); g.next > g.floor && g.next-1 > last {
			s.loss.Groups = append(s.loss.Groups, GroupLoss{Group: id, Last: last, Seen: g.next - 1})
		}
	}

	if err := w.Close(); err != nil {
		return err
	}
	// The new files move in before the old ones move out, so a crash never leaves a directory that looks like
	// an empty log.
	if !empty {
		err = s.moveIn(dir)
	}
	if err == nil {
		err = s.moveOut(seqs)
	}
	if err == nil {
		err = errors.Join(s.clear(dir), s.fs.Remove(dir))
	}
	return err
}

// writeTo writes the stable store and the entries first..next-1. The store comes first,
// because the first file must not stay empty if an entry is too large for it.
func (g *salvagedGroup) writeTo(group *Group, first, next uint64) error {
	if err := group.setPairs(appendPairs(nil, g.kv)); err != nil {
		return err
	}

	var logs []*raft.Log
	var size int64
	var term uint64
	for i := first; i < next; i++ {
		at := g.at[i]
		h, data, ext, err := at.file.read(int64(at.off), int64(at.size))
		if err != nil {
			return err
		}

		l := &raft.Log{}
		h.toLog(data, ext, l)
		logs = append(logs, l)
		size = size + int64(at.size)
		term = max(term, l.Term)
		if size >= min(salvageBatch, group.w.opts.FileSize/8) || i == next-1 {
			if err := group.StoreLogs(logs); err != nil {
				return err
			}
			logs, size = nil, 0
		}
	}

	// The frame with the newest term may have been lost.
	if v := g.kv[keyTerm]; first == next || (len(v) == 8 && binary.BigEndian.Uint64(v) >= term) {
		return nil
	}
	return group.SetUint64([]byte(keyTerm), term)
}

// moveIn moves the new files into the log directory in reverse order, so that the
// sequence has a gap until all have arrived.
func (s *salvage) moveIn(dir string) error {
	seqs, err := listSeqs(s.fs, dir)
	if err != nil {
		return err
	}
	for _, seq := range slices.Backward(seqs) {
		if err := s.fs.Rename(fileName(dir, seq), fileName(s.dir, seq)); err != nil {
			return err
		}
		if err := s.fs.SyncDir(s.dir); err != nil {
			return err
		}
	}
	return nil
}

// moveOut takes the old files out of the log.
func (s *salvage) moveOut(seqs []uint64) error {
	for _, seq := range slices.Backward(seqs) {
		name := fileName(s.dir, seq)
		if err := errors.Join(s.fs.Rename(name, name+lostSuffix), s.fs.SyncDir(s.dir)); err != nil {
			return err
		}
		s.loss.SavedFiles = append(s.loss.SavedFiles, name+lostSuffix)
	}
	return nil
}

// clear removes the files of a directory.
func (s *salvage) clear(dir string) error {
	names, err := s.fs.List(dir)
	for _, name := range names {
		err = errors.Join(err, s.fs.Remove(path.Join(dir, name)))
	}
	return errors.Join(err, s.fs.SyncDir(dir))
}
