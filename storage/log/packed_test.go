package log

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

var testPacker = pack.New(pack.LZ4, func() bool { return true })

// packedForm returns the size of a batch followed by its pack, or nil if it does not shrink.
func packedForm(batch []byte) []byte {
	form, ok := testPacker.Pack(binary.BigEndian.AppendUint32(nil, uint32(len(batch))), batch, pack.Replicated)
	if !ok {
		return nil
	}
	return form
}

// unpackForm reverses packedForm.
func unpackForm(form []byte) []byte {
	batch, err := pack.Unpack(nil, form[4:], int(binary.BigEndian.Uint32(form)))
	if err != nil {
		panic(err)
	}
	return batch
}

// linkPacked appends the result of packedForm, which fills an entry from off on, to partitions.
func linkPacked(l *Log, index uint64, data []byte, off int, parts ...*Partition) {
	batch := unpackForm(data[off:])
	body := l.NewBody(index, 0, data).Packed(off+4, len(data)-off-4, len(batch), nil)
	for _, p := range parts {
		p.Link(p.End(), body, 0, len(batch), record.LastOffsetDelta(batch), record.MaxTimestamp(batch))
	}
}

// publishPacked appends a packed batch of four records, whose values shrink to about a quarter. Their keys repeat.
func (r *replica) publishPacked(size int) {
	var b record.Builder
	for range 4 {
		offset := r.log.Partition(1).End() + int64(b.Count())
		value := make([]byte, size)
		random := rand.New(rand.NewSource(offset))
		for part := range slices.Chunk(value, 1<<10) {
			random.Read(part[:len(part)/4])
		}
		b.Append(&record.Record{Key: fmt.Append(nil, offset%6), Value: value})
		r.want = append(r.want, rec{offset, string(value)})
	}

	data := append([]byte(packedEntry), packedForm(b.Bytes())...)
	r.store(data)
	r.apply(r.last, data)
}

const packedEntry = "packed:"

func (r *replica) install(plan *Plan) {
	r.t.Helper()
	check(r.t, plan.Write())
	check(r.t, r.log.Install(plan))
	plan.Release()
}

// wantSmall checks that the live segments take less than a third of what their batches have before compression.
func (r *replica) wantSmall(after string) {
	r.t.Helper()
	for _, s := range r.log.Segments() {
		if s.Runs > 0 && 3*s.Size > s.RawSize {
			r.t.Fatalf("after %s, a segment has %d bytes for %d, want less than a third", after, s.Size, s.RawSize)
		}
	}
}

func TestPackedBatchesStaySmallAndReadLikeOthers(t *testing.T) {
	const batches, valueSize = 64, 16 << 10 // the packs fill two files of the write-ahead log
	r := openReplica(t, newLinkingFS(vfstest.NewMem()))
	for range batches {
		r.publishPacked(valueSize)
	}

	p := r.log.Partition(1)
	plain := p.Bytes()
	if plain < 4*batches*valueSize || 3*p.Usage().Disk > plain || p.HeadBytes(0, p.End()) != p.Usage().Disk {
		t.Fatalf("the head counts %d bytes, of which %d or %d on disk; want the original size, and twice the same third of it at most",
			plain, p.Usage().Disk, p.HeadBytes(0, p.End()))
	}
	unflushed, err := p.Read(0, 1<<30, nil)
	check(t, err)
	r.wantRecords(r.want)

	first := r.checkpoint(r.beginFlush()).Segments[0]
	if len(r.links()) == 0 || r.log.HeadBytes() != 0 || p.Bytes() != plain {
		t.Fatalf("after the flush: %d links, %d bytes in the heads and %d in the partition; want some, 0 and %d",
			len(r.links()), r.log.HeadBytes(), p.Bytes(), plain)
	}
	r.wantSmall("the flush")
	if flushed, err := p.Read(0, 1<<30, nil); err != nil || !bytes.Equal(flushed, unflushed) {
		t.Fatalf("Read gives %d bytes and the error %v after the flush, want the same %d as before", len(flushed), err, len(unflushed))
	}

	r.publishPacked(3 << 20) // its pack is larger than any other block
	r = r.reopen()
	second := r.checkpoint(r.beginFlush()).Segments[1]
	r.store([]byte("merge"))
	r.install(r.log.Merge(r.last, first.ID, second.ID))
	r.wantSmall("the merge")
	r.wantRecords(r.want)
}

func TestCompactionPacksWhatRemains(t *testing.T) {
	r := openReplica(t, newLinkingFS(vfstest.NewMem()))
	for range 3 {
		r.publishPacked(400 << 10)
	}
	r.checkpoint(r.beginFlush())

	p := r.log.Partition(1)
	r.store([]byte("compact"))
	r.install(r.log.Compact(r.last, CompactionStep{Partition: 1, End: p.End(), Limit: p.End()}))

	// The last six records have the six keys: two of the second batch, and the whole third.
	if got := scan(t, p, 0); !slices.Equal(got, r.want[6:]) {
		t.Fatalf("got %d records after the compaction, want the last six", len(got))
	}
	r.wantSmall("the compaction")
}

func TestDamagedPackLosesOnlyItsBatch(t *testing.T) {
	r := openReplica(t, vfstest.NewMem())
	for range 3 {
		r.publishPacked(8 << 10)
	}
	meta := r.checkpoint(r.beginFlush()).Segments[0]

	file, err := r.fs.OpenFile(r.log.path(meta.ID))
	check(t, err)
	_, err = file.WriteAt([]byte("damage"), meta.Size/2)
	check(t, err)
	check(t, file.Close())

	p := r.log.Partition(1)
	for offset, wantsError := range map[int64]bool{0: false, 4: true, 8: false} {
		if _, err := p.Read(offset, 1, nil); (AsPending(err) != nil) != wantsError {
			t.Errorf("Read(%d) = %v, want a pending error: %v", offset, err, wantsError)
		}
	}
}
