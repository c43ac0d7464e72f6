package formats

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// sampleBatch returns a batch of n records whose values compress moderately.
func sampleBatch(n int) []byte {
	words := []string{"order", "paid", "sensor", "temperature", `{"id":`, "null", "2026-01-01", "}"}
	rng := rand.NewPCG(1, 2)

	var b record.Builder
	for i := range n {
		var value []byte
		for range 8 {
			value = fmt.Appendf(value, "%s %d ", words[rng.Uint64()%uint64(len(words))], rng.Uint64()%1000)
		}
		b.Append(&record.Record{
			Key:       fmt.Append(nil, "key", i),
			Value:     value,
			Timestamp: int64(1000 + i),
			Headers:   []record.Header{{Key: "h", Value: []byte("v")}},
		})
	}
	return b.Finish(nil)
}

func TestFormatOfFiles(t *testing.T) {
	Golden(t, "files", func(version.Number) map[string][]byte {
		dir, fsys := t.TempDir(), vfs.OS()
		log, err := wal.Open(fsys, filepath.Join(dir, "wal"), wal.Options{
			FileSize:    1 << 20,
			NoPrecreate: true,
			Rand:        rand.NewChaCha8([32]byte{}),
		})
		harness.Must(t, err)

		g := log.Group(3)
		harness.Must(t, errors.Join(
			g.SetUint64([]byte("CurrentTerm"), 2),
			g.StoreLogs([]*raft.Log{
				{Index: 1, Term: 1, Type: raft.LogNoop},
				{Index: 2, Term: 2, Data: []byte("a")},
				{Index: 3, Term: 2, Data: []byte("b")},
			}),
			g.DeleteRange(3, 3), g.DeleteRange(1, 1), log.Close()))

		store, err := checkpoint.Open(fsys, filepath.Join(dir, "checkpoints"))
		harness.Must(t, err)
		harness.Must(t, store.Write(checkpoint.Meta{
			Index:              7,
			Term:               2,
			Configuration:      raftgroup.SoleConfiguration("1"),
			ConfigurationIndex: 1,
		}, func(w io.Writer) error {
			_, err := io.WriteString(w, "payload")
			return err
		}))

		harness.Must(t, fsys.MkdirAll(filepath.Join(dir, "keys")))
		keys, err := keyfile.Create(fsys, filepath.Join(dir, "keys"), keyfile.Delta, 7)
		harness.Must(t, err)
		harness.Must(t, errors.Join(keys.Add(keyfile.Entry{Key: []byte("k1"), Value: []byte("v"), Index: 5}),
			keys.Add(keyfile.Entry{Key: []byte("k2"), Index: 6, Deleted: true})))
		_, err = keys.Finish()
		harness.Must(t, err)

		harness.Must(t, fsys.MkdirAll(filepath.Join(dir, "segments")))
		file, err := fsys.Create(filepath.Join(dir, "segments", "7.seg"))
		harness.Must(t, err)
		w, batch := segment.NewWriter(file, 7), sampleBatch(2)
		entry := segment.Entry{
			Base:          10,
			Length:        int32(len(batch)),
			LastDelta:     1,
			MaxTime:       1001,
			Appended:      2000,
			Shared:        true,
			LogAppendTime: true,
		}

		harness.Must(t, w.Append(batch, nil))
		w.BeginRun(4)
		w.SetCompacted(11, 3000)
		w.Add(entry, 0)
		harness.Must(t, w.EndRun())
		_, _, err = w.Finish()
		harness.Must(t, errors.Join(err, file.Close()))

		samples := readTree(t, dir)
		for name, data := range samples {
			samples[name] = bytes.TrimRight(data, "\x00") // a log file is preallocated
		}
		return samples
	})
}

func TestFormatOfMessages(t *testing.T) {
	Golden(t, "messages", func(version.Number) map[string][]byte {
		settlement := sharegroup.Settlement{
			Term:         1,
			SeekEpoch:    2,
			Seq:          3,
			DeliveryMark: 40,
			Lowered:      5,
			LevelMarks:   []int64{6, 7},
			Accepted:     []sharegroup.Span{{First: 8, Last: 9}},
			Archived:     []sharegroup.Span{{First: 11, Last: 12}},
			Failed:       []sharegroup.FailedCount{{Offset: 13, Count: 2}},
			Retries:      []sharegroup.Retry{{Offset: 13, Due: 5000, Level: 1}},
		}
		seek := sharegroup.Settlement{Term: 1, SeekEpoch: 3, Seek: true, SeekTo: 4}
		return map[string][]byte{
			"batch":      sampleBatch(2),
			"marker":     record.Marker{ProducerID: 1, ProducerEpoch: 2, Commit: true, CoordinatorEpoch: 3, Timestamp: 4}.Batch(),
			"settlement": settlement.AppendTo(nil),
			"seek":       seek.AppendTo(nil),
			"hello":      hello(t),
			"retained": retained.AppendMessage(nil, &kernel.Record{
				Value:     []byte("v"),
				Timestamp: 1,
				Headers:   []kernel.Header{{Key: "h", Value: []byte{}}},
			}),
		}
	})
}

// hello returns the first bytes of a connection between nodes.
func hello(t *testing.T) []byte {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	mux := transport.NewMux(transport.MuxConfig{
		Listener: l,
		Self: func() transport.Identity {
			return transport.Identity{
				Cluster:     "c",
				Node:        "n",
				Raft:        "r",
				Incarnation: "i",
				Boot:        1,
				Address:     "a",
				Versions:    transport.Versions{Min: 2, Max: 4, Current: 3, Release: "v"},
			}
		},
	})
	defer mux.Close()

	near, far := net.Pipe()
	sent := make(chan []byte)
	go func() {
		b := make([]byte, 1024)
		n, _ := far.Read(b) // the comparison shows a failure
		_ = far.Close()
		sent <- b[:n]
	}()

	dial := func(context.Context, string) (net.Conn, error) { return near, nil }
	// nothing answers
	_, _, _ = mux.DialWith(t.Context(), dial, "", transport.Hello{
		Kind:   transport.KindGroup,
		Group:  5,
		Epoch:  6,
		To:     "t",
		Target: "u",
	})
	return <-sent
}

// Each replica compresses the batches that compaction rewrites, and they must get the same bytes. A new
// version of Go or of a compression library can break that. No other format depends on a compressor's output.
func TestFormatOfCompactedBatches(t *testing.T) {
	codecs := map[string]kgo.CompressionCodec{
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}
	Golden(t, "compaction", func(version.Number) map[string][]byte {
		samples := map[string][]byte{}
		var filter record.Filter
		for name, codec := range codecs {
			for _, records := range []int{10, 300, 5000} {
				out, _, err := filter.Apply(compress(t, sampleBatch(records), codec), 0, func(v *record.View) bool {
					return v.Timestamp%3 != 0
				})
				harness.Must(t, err)
				if record.BatchCodec(out) == record.None {
					t.Errorf("%d records with %s: the result is not compressed", records, name)
				}

				sum := sha256.Sum256(out)
				samples[fmt.Sprintf("SHA-256 of %d records with %s", records, name)] = sum[:]
			}
			samples["SHA-256 of varied batches with "+name] = hashVariedBatches(t, &filter, codec)
		}
		return samples
	})
}

// hashVariedBatches compacts batches of many sizes and degrees of randomness, so that the encoder chooses every kind of
// block. It also checks that the result does not depend on the filter's earlier work, which a restarted replica lacks.
func hashVariedBatches(t *testing.T, used *record.Filter, codec kgo.CompressionCodec) []byte {
	keep := func(v *record.View) bool { return v.Timestamp > 0 }
	random := rand.NewPCG(3, 4)
	sum := sha256.New()

	for i := range 48 {
		var b record.Builder
		for timestamp := range int64(8) {
			symbols := uint64(2) << (random.Uint64() % 8)
			value := make([]byte, random.Uint64()%(4<<(i%16)))
			for at := range value {
				value[at] = byte(random.Uint64() % symbols)
			}
			b.Append(&record.Record{Value: value, Timestamp: timestamp})
		}
		batch := compress(t, b.Finish(nil), codec)

		got, _, err := used.Apply(batch, 0, keep)
		harness.Must(t, err)
		want, _, err := new(record.Filter).Apply(batch, 0, keep)
		harness.Must(t, err)

		if !bytes.Equal(got, want) {
			t.Errorf("batch %d: a used filter wrote %d bytes that differ from the %d of a new one", i, len(got), len(want))
		}
		sum.Write(got)
	}
	return sum.Sum(nil)
}

// Replicas compress their segments themselves, and must get the same bytes whatever their release and
// their processor.
func TestFormatOfCompressedSegments(t *testing.T) {
	Golden(t, "blocks", func(v version.Number) map[string][]byte {
		samples := map[string][]byte{}
		for _, records := range []int{1, 30, 2000} { // per batch
			for _, noise := range []int{0, 40, 400} { // random bytes per record
				sum := sha256.Sum256(sampleSegment(t, records, noise, false))
				samples[fmt.Sprintf("SHA-256 with batches of %d records and %d random bytes", records, noise)] = sum[:]
			}
		}
		if v >= version.V3 {
			sum := sha256.Sum256(sampleSegment(t, 6000, 80, true))
			samples["SHA-256 with a batch that compaction has packed again"] = sum[:]
		}
		return samples
	})
}

// sampleSegment returns a segment with 6,000 readings. If repacks is set, they are padded, and written as by a compaction.
func sampleSegment(t *testing.T, perBatch, noise int, repacks bool) []byte {
	name := filepath.Join(t.TempDir(), "segment")
	file, err := vfs.OS().Create(name)
	harness.Must(t, err)

	w := segment.NewWriter(file, 7)
	random := rand.NewChaCha8([32]byte{})
	var entries []segment.Entry
	for base := 0; base < 6000; base += perBatch {
		var b record.Builder
		b.SetAttributes(record.AttrBrokerEncoded)
		for i := base; i < base+perBatch; i++ {
			value := fmt.Appendf(nil, `{"device":"pump-%03d","ts":%d,"temperature":%d,"status":"ok"}`,
				i%200, 1798400000000+50*int64(i), random.Uint64()%100)
			for range noise / 8 {
				value = binary.BigEndian.AppendUint64(value, random.Uint64())
			}
			if repacks {
				value = append(value, make([]byte, 1<<10)...)
			}
			b.Append(&record.Record{Value: value, Timestamp: int64(i)})
		}

		batch := b.Finish(nil)
		if repacks {
			harness.Must(t, w.Repack(batch))
		} else {
			harness.Must(t, w.Append(batch, nil))
		}
		entries = append(entries, segment.Entry{
			Base:      int64(base),
			Length:    int32(len(batch)),
			LastDelta: int32(perBatch - 1),
			MaxTime:   int64(base),
			Appended:  int64(base / 3),
		})
	}

	w.BeginRun(1)
	for i, e := range entries {
		w.Add(e, i)
	}
	harness.Must(t, w.EndRun())
	_, _, err = w.Finish()
	harness.Must(t, errors.Join(err, file.Close()))

	if (noise == 0 || repacks) && w.Saved() == 0 {
		t.Errorf("batches of %d records: the segment is not compressed", perBatch)
	}

	content, err := os.ReadFile(name)
	harness.Must(t, err)
	return content
}

// compress returns the batch as a Kafka client would send it, but with a stale CRC.
func compress(t *testing.T, batch []byte, codec kgo.CompressionCodec) []byte {
	const lengthAt, codecAt = 8, 22
	compressor, err := kgo.DefaultCompressor(codec)
	harness.Must(t, err)
	records, kind := compressor.Compress(new(bytes.Buffer), batch[record.HeaderSize:])
	out := append(bytes.Clone(batch[:record.HeaderSize]), records...)
	binary.BigEndian.PutUint32(out[lengthAt:], uint32(len(out)-lengthAt-4))
	out[codecAt] |= byte(kind)
	return out
}

func TestFormatOfCatalog(t *testing.T) {
	for _, v := range Versions() {
		dir := Unpack(t, v, "node")
		store, err := checkpoint.Open(vfs.OS(), filepath.Join(dir, "catalog"))
		harness.Must(t, err)

		_, payload, err := store.Latest()
		harness.Must(t, err)
		stored, err := io.ReadAll(payload)
		harness.Must(t, errors.Join(err, payload.Close()))
		state, err := catalog.Read(bytes.NewReader(stored))
		harness.Must(t, err)
		var written bytes.Buffer

		if err := state.Write(&written); err != nil || !bytes.Equal(written.Bytes(), stored) {
			t.Errorf("the catalog's snapshot has changed at cluster version %d (%v); %s", v, err, Advice)
		}

		log, err := wal.Open(vfs.OS(), filepath.Join(dir, "wal"), wal.Options{MustExist: true, NoPrecreate: true})
		harness.Must(t, err)
		// Applying the log again must give the same state, because a node of another release applies the same log.
		replayed, matches := new(catalog.State), false
		harness.Must(t, raftgroup.Commands(log.Group(metasvc.CatalogGroup), 0, func(e raftgroup.Entry) error {
			cmd, err := catalog.DecodeCommand(e.Data)
			if err != nil {
				return err
			}
			if got := cmd.Append(nil); !bytes.Equal(got, e.Data) {
				t.Errorf("catalog entry %d at cluster version %d: got %x, want %x; %s", e.Index, v, got, e.Data, Advice)
			}

			replayed, _, _ = cmd.Apply(replayed, e.Term) // a refused command changes nothing
			if replayed.Revision() == state.Revision() {
				written.Reset()
				matches = replayed.Write(&written) == nil && bytes.Equal(written.Bytes(), stored)
			}
			return nil
		}))

		for _, id := range log.Groups()[1:] {
			store, err := checkpoint.Open(vfs.OS(), filepath.Join(dir, fmt.Sprint("group-", id), "checkpoints"))
			harness.Must(t, err)
			last, err := log.Group(id).LastIndex()
			if at := raftgroup.NewestCheckpoint(store).Index; err != nil || at == 0 || last < at+20 {
				t.Errorf("data group %d of the fixture has its checkpoint at %d and its log to %d (%v), want state in both",
					id, at, last, err)
			}
		}

		harness.Must(t, log.Close())
		if !matches {
			t.Errorf("the catalog's log of cluster version %d no longer leads to its snapshot; %s", v, Advice)
		}
	}
}

// readTree returns the files below dir by their slash-separated names.
func readTree(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	harness.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	}))
	return files
}
