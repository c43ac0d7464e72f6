package log

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	realwal "github.com/trivium-mq/trivium/storage/wal"
)

const (
	walFileSize  = 512 << 10
	largeValue   = 33 << 10
	perFlush     = 16 // large batches; a file holds 14
	manifestName = "data/manifest"
)

// linkingFS is an in-memory file system with hard links and fault injection.
type linkingFS struct {
	*vfstest.Fault
	mem     *vfstest.MemFS
	linkErr error
}

func newLinkingFS(mem *vfstest.MemFS) *linkingFS {
	return &linkingFS{Fault: vfstest.NewFault(mem), mem: mem}
}

func (f *linkingFS) Link(from, to string) error {
	if f.linkErr != nil {
		return f.linkErr
	}
	return f.mem.HardLink(from, to)
}

// impatientSource does not wait for the last file to fill, which only the test's goroutine could do.
type impatientSource struct{ *realwal.Group }

func (s impatientSource) Shareable(name string) bool {
	last, _ := s.LastIndex() // never fails
	current, _, _ := s.Locate(last)
	return name != current && s.Group.Shareable(name)
}

// replica is a Log with two partitions on a real write-ahead log. Its checkpoint is a manifest.
type replica struct {
	t     *testing.T
	fs    vfs.FS
	wal   *realwal.WAL
	group *realwal.Group
	log   *Log
	last  uint64
	want  []rec // confirmed records of each partition
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openReplica recovers from the checkpoint and replays the entries after it.
func openReplica(t *testing.T, fsys vfs.FS) *replica {
	t.Helper()
	r := &replica{t: t, fs: fsys}
	var err error
	r.wal, err = realwal.Open(fsys, "data/wal", realwal.Options{FileSize: walFileSize, NoPrecreate: true, TailCacheBytes: 1})
	check(t, err)

	r.group = r.wal.Group(1)
	m := &Manifest{Partitions: []PartitionMeta{{ID: 1}, {ID: 2}}}
	if file, err := fsys.Open(manifestName); !errors.Is(err, fs.ErrNotExist) {
		check(t, err)
		m, _, err = DecodeManifest(content(t, file))
		check(t, err)
	}

	r.log, err = Open(fsys, dir, Options{Cache: NewCache(1), Source: impatientSource{r.group}}, m)
	check(t, err)
	r.last, _ = r.group.LastIndex() // never fails
	r.last = max(r.last, m.Index)
	for index := m.Index + 1; index <= r.last; index++ {
		data, err := r.group.Data(index)
		check(t, err)
		r.apply(index, data)
	}
	return r
}

// content reads and closes a file.
func content(t *testing.T, file vfs.File) []byte {
	t.Helper()
	size, err := file.Size()
	check(t, err)
	b, err := io.ReadAll(io.NewSectionReader(file, 0, size))
	check(t, errors.Join(err, file.Close()))
	return b
}

func (r *replica) store(data []byte) {
	r.last++
	check(r.t, r.group.StoreLog(&raft.Log{Index: r.last, Term: 1, Data: data}))
}

func (r *replica) apply(index uint64, data []byte) {
	if string(data) == "flush" {
		r.checkpoint(r.log.BeginFlush(index))
		return
	}
	if bytes.HasPrefix(data, []byte(packedEntry)) {
		linkPacked(r.log, index, data, len(packedEntry), r.log.Partition(1), r.log.Partition(2))
		return
	}
	link(r.log, index, data, r.log.Partition(1), r.log.Partition(2))
}

// publish appends n large batches, each followed by a small one.
func (r *replica) publish(n int) {
	for i := range 2 * n {
		r.publishValue(bytes.Repeat([]byte{byte(r.log.Partition(1).End())}, []int{largeValue, 10}[i%2]))
	}
}

// publishValue appends a batch of one record.
func (r *replica) publishValue(value []byte) {
	offset := r.log.Partition(1).End()
	var b record.Builder
	b.Append(&record.Record{Value: value})
	data := append([]byte("entry:"), stamped(b.Finish(nil))...)
	r.store(data)
	r.apply(r.last, data)
	r.want = append(r.want, rec{offset, string(value)})
}

func (r *replica) beginFlush() *Plan {
	r.store([]byte("flush"))
	return r.log.BeginFlush(r.last)
}

// checkpoint completes a flush, and deletes what is no longer needed.
func (r *replica) checkpoint(plan *Plan) *Manifest {
	r.t.Helper()
	check(r.t, plan.Write())
	check(r.t, r.log.Install(plan))

	m, err := plan.Manifest()
	check(r.t, err)
	check(r.t, vfs.ReplaceFile(r.fs, manifestName, m.Append(nil)))

	plan.Release()
	check(r.t, r.log.Sweep(m))
	check(r.t, r.group.DeleteRange(0, m.Index-1))
	return m
}

// links returns the names of the hard links, and fails if one has no segment.
func (r *replica) links() (links []string) {
	r.t.Helper()
	names, err := r.fs.List(dir)
	check(r.t, err)

	for _, name := range names {
		owner, ok := segment.LinkOwner(name)
		if !ok {
			continue
		}
		if !slices.Contains(names, owner) {
			r.t.Fatalf("link %s has no segment: %v", name, names)
		}
		links = append(links, name)
	}
	return links
}

// wantRecords checks that both partitions have the given records, from their start on.
func (r *replica) wantRecords(want []rec) {
	r.t.Helper()
	for id := uint64(1); id <= 2; id++ {
		p := r.log.Partition(id)
		got := scan(r.t, p, p.Start())
		want := want[min(int(p.Start()), len(want)):]
		if len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
			r.t.Fatalf("partition %d has %d records from %d, which differ from the %d confirmed ones",
				id, len(got), p.Start(), len(want))
		}
	}
	for _, s := range r.log.Segments() {
		check(r.t, r.log.Check(s.ID))
	}
}

// linkedReplica returns a replica with one linked segment.
func linkedReplica(t *testing.T) (*replica, SegmentMeta) {
	r := openReplica(t, newLinkingFS(vfstest.NewMem()))
	r.publish(perFlush)
	m := r.checkpoint(r.beginFlush())
	if len(r.links()) == 0 {
		t.Fatal("the segment has no link")
	}
	return r, m.Segments[0]
}

func (r *replica) reopen() *replica {
	check(r.t, errors.Join(r.log.Close(), r.wal.Close()))
	next := openReplica(r.t, r.fs)
	next.want = r.want
	return next
}

func TestLinkedSegmentEqualsCopiedSegment(t *testing.T) {
	linked, meta := linkedReplica(t)
	if size, err := linked.fs.Size(linked.log.path(meta.ID)); err != nil || size > meta.Size/4 {
		t.Errorf("the segment's own file has %d of %d bytes, want at most a quarter; error: %v", size, meta.Size, err)
	}
	linked.reopen().wantRecords(linked.want)

	refusing := newLinkingFS(vfstest.NewMem())
	refusing.linkErr = errors.New("cross-device link")
	copied := openReplica(t, refusing)
	copied.publish(perFlush)
	if got := copied.checkpoint(copied.beginFlush()).Segments[0]; got != meta || len(copied.links()) > 0 {
		t.Fatalf("without hard links the segment is %+v with links %v, want %+v and none", got, copied.links(), meta)
	}

	file, err := segment.OpenContent(linked.fs, linked.log.path(meta.ID))
	check(t, err)
	if !bytes.Equal(content(t, file), raw(t, copied.log, meta.ID)) {
		t.Error("the content of the linked segment differs from the copied file")
	}
	if err := segment.HardLink(linked.fs, linked.log.path(meta.ID), "data/backup"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("HardLink of a linked segment = %v, want ErrUnsupported", err)
	}
}

// Batches of the size that Kafka's Java producer sends are first put in a block, with smaller ones.
func TestBatchesOfBlockThatDoesNotShrinkAreLinked(t *testing.T) {
	flush := func(linkErr error, random bool) (*replica, SegmentMeta) {
		fsys := newLinkingFS(vfstest.NewMem())
		fsys.linkErr = linkErr
		r := openReplica(t, fsys)
		rng := rand.New(rand.NewSource(1))
		for i := range 72 { // a little more than one log file
			value := make([]byte, []int{15 << 10, 10}[i%2])
			if random {
				rng.Read(value)
			}
			r.publishValue(value)
		}
		return r, r.checkpoint(r.beginFlush()).Segments[0]
	}

	linked, meta := flush(nil, true)
	if size, err := linked.fs.Size(linked.log.path(meta.ID)); err != nil || size > meta.Size/4 {
		t.Errorf("the segment's own file has %d of %d bytes, want at most a quarter; error: %v", size, meta.Size, err)
	}
	linked.reopen().wantRecords(linked.want)

	if _, copied := flush(errors.New("cross-device link"), true); copied != meta {
		t.Errorf("without hard links the segment is %+v, want %+v", copied, meta)
	}
	if compressed, _ := flush(nil, false); len(compressed.links()) > 0 || !compressed.log.largeShrinks.Load() {
		t.Errorf("compressed batches have the links %v, want none in this flush and the next", compressed.links())
	}
}

func TestLinkDoesNotRetainOtherData(t *testing.T) {
	t.Run("small segment", func(t *testing.T) {
		r := openReplica(t, newLinkingFS(vfstest.NewMem()))
		r.publish(perFlush)
		r.log.Partition(1).Trim(perFlush)
		r.log.Partition(2).Trim(perFlush)
		r.checkpoint(r.beginFlush())
		if links := r.links(); len(links) > 0 {
			t.Errorf("got links %v, want none", links)
		}
	})
	t.Run("file shared with another group", func(t *testing.T) {
		r := openReplica(t, newLinkingFS(vfstest.NewMem()))
		for i := range uint64(perFlush) {
			r.publish(1)
			check(t, r.wal.Group(2).StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, largeValue)}))
		}

		r.checkpoint(r.beginFlush())
		if links := r.links(); len(links) > 0 {
			t.Errorf("got links %v, want none", links)
		}
	})
}

// The power fails before each file operation of two flushes, the removal of the log files that
// they link, and the removal of a linked segment.
func TestPowerLossDuringLinkedFlushLosesNothing(t *testing.T) {
	disk := newLinkingFS(vfstest.NewMem())
	r := openReplica(t, disk)
	rng := rand.New(rand.NewSource(1))

	crashes := 0
	crash := func(op vfstest.Op, name string) {
		if op == vfstest.OpRead || op == vfstest.OpOpen {
			return
		}
		for _, rng := range []*rand.Rand{nil, rng} {
			crashes++
			t.Run(fmt.Sprint(crashes, "-", path.Base(name)), func(t *testing.T) {
				after := openReplica(t, newLinkingFS(disk.mem.CrashClone(rng)))
				after.wantRecords(r.want)
				after.links()
			})
		}
	}

	for round := range 2 {
		r.publish(2 * perFlush)
		if round == 1 {
			r.log.Partition(1).Trim(4 * perFlush)
			r.log.Partition(2).Trim(4 * perFlush)
		}

		plan := r.beginFlush()
		disk.Add(vfstest.Rule{Before: crash})
		r.checkpoint(plan)

		disk.Clear()
		crash(vfstest.OpAny, "end")
		links := r.links()
		if len(links) == 0 || !strings.HasPrefix(links[0], SegmentName(plan.index)) {
			t.Fatalf("got links %v after flush %d, want only those of its segment", links, round)
		}
	}
}

func TestFailedLinkedFlushCanBeRetriedOrAborted(t *testing.T) {
	for _, op := range []vfstest.Op{vfstest.OpWrite, vfstest.OpSync, vfstest.OpRename, vfstest.OpSyncDir} {
		disk := newLinkingFS(vfstest.NewMem())
		r := openReplica(t, disk)

		r.publish(perFlush)
		plan := r.beginFlush()
		disk.Add(vfstest.Rule{Op: op, Times: 1, Err: vfs.ErrNoSpace})
		if err := plan.Write(); !errors.Is(err, vfs.ErrNoSpace) {
			t.Fatalf("Write with a failure of operation %d = %v, want ErrNoSpace", op, err)
		}
		check(t, plan.Write())
		if len(r.links()) == 0 {
			t.Errorf("the retry after a failure of operation %d made no link", op)
		}
		check(t, r.log.AbortAll())

		plan.Release()
		if links := r.links(); len(links) > 0 {
			t.Errorf("got links %v after AbortAll, want none", links)
		}
		r.checkpoint(r.beginFlush())
		r.reopen().wantRecords(r.want)
	}
}

func TestDamagedLinkedSegmentIsDetectedAndReplaced(t *testing.T) {
	flip := func(r *replica, name string, pos int64) {
		file, err := r.fs.OpenFile(name)
		check(r.t, err)
		size, err := file.Size()
		check(r.t, err)

		pos = (size + pos) % size
		b := make([]byte, 1)
		_, err = file.ReadAt(b, pos)
		check(r.t, err)

		_, err = file.WriteAt([]byte{^b[0]}, pos)
		check(r.t, errors.Join(err, file.Close()))
	}
	for name, damage := range map[string]func(r *replica, name string){
		"linked batch": func(r *replica, name string) { flip(r, segment.LinkName(name, 0), 4096) },
		"link table":   func(r *replica, name string) { flip(r, name, -20) },
		"trailer":      func(r *replica, name string) { flip(r, name, -1) },
		"missing link": func(r *replica, name string) { check(r.t, r.fs.Remove(segment.LinkName(name, 0))) },
		"short link": func(r *replica, name string) {
			file, err := r.fs.OpenFile(segment.LinkName(name, 0))
			check(r.t, err)
			check(r.t, errors.Join(file.Truncate(4096), file.Close()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, meta := linkedReplica(t)
			intact := raw(t, r.log, meta.ID)
			damage(r, r.log.path(meta.ID))
			r = r.reopen()
			if _, err := r.log.Partition(1).Read(0, 1, nil); !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrMissing) {
				t.Errorf("Read = %v, want ErrCorrupt or ErrMissing", err)
			}
			if err := r.log.Check(meta.ID); !errors.Is(err, ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("Check = %v, want ErrCorrupt or ErrNotExist", err)
			}

			fetch, err := r.log.Fetch(meta.ID)
			check(t, err)
			_, err = fetch.Write(intact)
			check(t, errors.Join(err, fetch.Finish(), r.log.Adopt(meta.ID)))
			r.wantRecords(r.want)
			if links := r.links(); len(links) > 0 {
				t.Errorf("got links %v beside the fetched file, want none", links)
			}
		})
	}
	t.Run("header", func(t *testing.T) {
		r, meta := linkedReplica(t)
		flip(r, r.log.path(meta.ID), 0)
		r.reopen().wantRecords(r.want)
	})
}

func TestMergeCopiesLinkedSegments(t *testing.T) {
	r, meta := linkedReplica(t)
	plan := r.log.Merge(r.last+1000, meta.ID)
	check(t, errors.Join(plan.Write(), r.log.Install(plan)))

	plan.Release()
	check(t, r.log.Sweep())
	r.wantRecords(r.want)
	if links := r.links(); len(links) > 0 {
		t.Errorf("got links %v after the merge, want none", links)
	}
}

func TestLinkOverheadCountsEachLinkedFileOnce(t *testing.T) {
	r := openReplica(t, newLinkingFS(vfstest.NewMem()))
	r.publish(perFlush + 4)
	plan := r.beginFlush()
	r.publish(perFlush) // fills the last file of the plan
	next := r.beginFlush()
	check(t, next.Write()) // before the log is truncated
	r.checkpoint(plan)
	r.checkpoint(next)

	var counted, stored int64
	for _, st := range r.log.Segments() {
		size, err := r.fs.Size(r.log.path(st.ID))
		check(t, err)
		stored += size
		counted += st.Size + r.log.LinkOverhead()[st.ID]
	}

	files := make(map[string]bool)
	for _, s := range r.log.segments {
		for link := range segment.MaxLinks {
			if file, err := r.fs.Open(segment.LinkName(r.log.path(s.meta.ID), link)); err == nil {
				files[string(content(t, file))] = true
			}
		}
	}

	for data := range files {
		stored += int64(len(data))
	}
	if len(files) >= len(r.links()) || counted > stored || counted < stored-1024 { // the link tables are not counted
		t.Errorf("%d links to %d files count as %d bytes, want a shared file and about %d",
			len(r.links()), len(files), counted, stored)
	}
}
