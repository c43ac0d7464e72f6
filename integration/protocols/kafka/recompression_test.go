package kafka

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// paddedGzip returns a batch with one value, whose compressed records are followed by padding. Kafka accepts that.
func paddedGzip(t *testing.T, value string, padding int) []byte {
	t.Helper()
	const headerBytes, codecAt, gzipCodec = 61, 22, 1
	plain := makeBatch(1_700_000_000_000, value)
	out := bytes.NewBuffer(bytes.Clone(plain[:headerBytes]))
	w := gzip.NewWriter(out)
	_, err := w.Write(plain[headerBytes:])
	must(t, errors.Join(err, w.Close()))

	b := append(out.Bytes(), make([]byte, padding)...)
	b[codecAt] = gzipCodec
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// The padding keeps the ratio of the large batch within the limit of decompression. Without it, the broker would have
// to store 15 MiB for 18 kB of request.
func TestRecompressionKeepsToTheSizeLimitOfItsTopic(t *testing.T) {
	topic := harness.Name("padded")
	createServedTopic(t, shared, topic)
	c := dialRaw(t, shared.Kafka)

	small := c.produce(topic, 0, paddedGzip(t, "21.5", 100))
	large := c.produce(topic, 0, paddedGzip(t, strings.Repeat("\x00", 15<<20), 3000))

	must(t, kerr.ErrorForCode(small.ErrorCode))
	if err := kerr.ErrorForCode(large.ErrorCode); !errors.Is(err, kerr.MessageTooLarge) {
		t.Errorf("the batch that grows: got %v, want %v", err, kerr.MessageTooLarge)
	}
}
