// Package corruption corrupts a stopped node's files and tests client behavior and
// `trivium recover`.
package corruption

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var must = harness.Must

// files lists the files of a folder of the node's directory.
func files(t *testing.T, b *harness.Broker, pattern string) []string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(b.Dir, pattern))
	must(t, err)
	if len(list) == 0 {
		t.Fatalf("there is no %s", pattern)
	}
	slices.Sort(list)
	return list
}

// flip changes the byte at offset at, or the middle byte if at is negative.
func flip(t *testing.T, name string, at int64) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()

	info, err := f.Stat()
	must(t, err)
	if at < 0 {
		at = info.Size() / 2
	}
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	must(t, err)
	b[0] ^= 0x40
	_, err = f.WriteAt(b[:], at)
	must(t, err)
}

// flipAt changes the byte after the first occurrence of marker.
func flipAt(t *testing.T, name, marker string) {
	t.Helper()
	data, err := os.ReadFile(name)
	must(t, err)
	at := bytes.Index(data, []byte(marker))
	if at < 0 {
		t.Fatalf("%s has no %q", name, marker)
	}
	flip(t, name, int64(at+len(marker)))
}

// numbered is the body of message i; with filler it is 600 KiB. Those that tests corrupt
// have only 10 KiB, so that a segment holds them itself and does not link them in the log. They are
// random, so that they are not compressed together.
func numbered(i int, filler bool) []byte {
	body := fmt.Appendf(nil, "message-%05d ", i)
	switch {
	case filler && slices.Contains(lost, i):
		noise := make([]byte, 10<<10)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(noise) // never fails
		body = append(body, noise...)
	case filler:
		body = append(body, bytes.Repeat([]byte{'.'}, 600<<10)...)
	}
	return body
}

// produceUntilFlushed produces single-record batches until a segment exists and returns
// their count.
func produceUntilFlushed(t *testing.T, b *harness.Broker, topic string) (count int) {
	t.Helper()
	c := b.DialKafka(t, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.NoCompression()))
	for {
		for range 20 {
			must(t, c.ProduceSync(context.Background(), &kgo.Record{Value: numbered(count, true)}).FirstErr())
			count++
		}
		if list, err := filepath.Glob(filepath.Join(b.Dir, "group-1", "segments", "*.seg")); err != nil || len(list) > 0 {
			must(t, err)
			return count
		}
		if count > 1000 {
			t.Fatal("no segment is written")
		}
	}
}

// expectMetrics checks for metric lines with the given prefixes.
func expectMetrics(t *testing.T, b *harness.Broker, lines ...string) {
	t.Helper()
	text := b.Metrics(t)
	for _, line := range lines {
		if !strings.Contains(text, "\n"+line) {
			t.Errorf("the metrics lack %s", line)
		}
	}
}
