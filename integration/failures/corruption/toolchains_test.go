package corruption

import (
	"bytes"
	"flag"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var otherToolchain = flag.String("other-toolchain", "", "this program as another version of Go builds it")

// Each replica compacts for itself, and a repair copies another replica's file, which must be identical.
func TestTwoToolchainsCompactAlike(t *testing.T) {
	if *otherToolchain == "" {
		t.Skip("needs -other-toolchain")
	}
	const patience = 2 * time.Minute
	cluster := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      3,
		Guest:      true,
		DataGroups: 1,
		Args:       []string{"--storage-scrub-interval", "2s"},
	})
	harness.Must(t, cluster.WaitHealthy(patience))
	first, other := cluster.Nodes[0], cluster.Nodes[2]
	other.Kill()
	other.Binary = *otherToolchain
	harness.Must(t, other.Run())
	harness.Must(t, cluster.WaitHealthy(patience))

	compactWithEachCodec(t, first, patience)

	identical := func() error {
		got, want := segmentChecksums(other), segmentChecksums(first)
		if len(want) == 0 || !maps.Equal(got, want) {
			return fmt.Errorf("segments of the other toolchain's node: got %v, want %v", got, want)
		}
		return nil
	}
	harness.Must(t, wait.Poll(patience, identical))
	harness.Must(t, cluster.SameChecksums(patience))

	other.Kill()
	for name := range segmentChecksums(other) {
		path := filepath.Join(other.Dir, name)
		data, err := os.ReadFile(path)
		harness.Must(t, err)
		data[len(data)/2] ^= 1
		harness.Must(t, os.WriteFile(path, data, 0o600))
		t.Logf("damaged %s, of %d bytes", name, len(data))
	}
	harness.Must(t, other.Run())

	harness.Must(t, wait.Poll(patience, identical))
	harness.Must(t, cluster.SameChecksums(patience))
}

// compactWithEachCodec produces batches that have each key twice, and waits until compaction has rewritten them.
func compactWithEachCodec(t *testing.T, n *harness.Node, patience time.Duration) {
	const topic, keys = "compacted", 2000
	settings := map[string]*string{
		"cleanup.policy":            new("compact"),
		"segment.ms":                new("100"),
		"min.cleanable.dirty.ratio": new("0.01"),
	}
	_, err := kadm.NewClient(n.DialKafka(t)).CreateTopic(t.Context(), 1, -1, settings, topic)
	harness.Must(t, err)

	codecs := []kgo.CompressionCodec{
		kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(), kgo.NoCompression(),
	}
	for i, codec := range codecs {
		var records []*kgo.Record
		for j := range 2 * keys {
			key := fmt.Appendf(nil, "device-%d-%d", i, j/2)
			records = append(records, &kgo.Record{Topic: topic, Key: key, Value: bytes.Repeat(key, 1+j%7)})
		}
		producer := n.DialKafka(t, kgo.ProducerBatchCompression(codec))
		harness.Must(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	}

	harness.Must(t, wait.Poll(patience, func() error {
		reader := n.DialKafka(t, kgo.ConsumeTopics(topic))
		defer reader.Close()

		records, err := harness.Records(t.Context(), reader, len(codecs)*keys)
		for _, r := range records {
			if r.Offset%2 == 0 {
				return fmt.Errorf("got the superseded record %d, want it compacted", r.Offset)
			}
		}
		return err
	}))
}

// segmentChecksums returns the CRC-32 of a node's segment files, by their path in its data directory.
func segmentChecksums(n *harness.Node) map[string]uint32 {
	sums := map[string]uint32{}
	dir := os.DirFS(n.Dir)
	_ = fs.WalkDir(dir, ".", func(name string, _ fs.DirEntry, _ error) error {
		if filepath.Ext(name) != ".seg" {
			return nil
		}
		if data, err := fs.ReadFile(dir, name); err == nil { // a running node deletes some
			sums[name] = crc32.ChecksumIEEE(data)
		}
		return nil
	})
	return sums
}
