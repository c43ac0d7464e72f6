package bench

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// BenchmarkCommits sends offset commits without waiting for their responses, as librdkafka does for a consumer that
// commits each record asynchronously. The target is four commits or more for each sync.
func BenchmarkCommits(b *testing.B) {
	const commits, syncs = 50_000, "trivium_wal_syncs_total"
	prepareDisk(b)
	node := harness.Start(b)
	_, err := kadm.NewClient(node.DialKafka(b)).CreateTopic(b.Context(), 1, 1, nil, "events")
	harness.Must(b, err)
	conn, err := net.Dial("tcp", node.Kafka)
	harness.Must(b, err)
	defer conn.Close()

	var requests []byte
	for i := range int32(commits) {
		req := &kmsg.OffsetCommitRequest{Group: "audit"}
		req.Topics = []kmsg.OffsetCommitRequestTopic{{
			Topic:      "events",
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: int64(i)}},
		}}
		requests = append(requests, kmsg.NewRequestFormatter().AppendRequest(nil, req, i)...)
	}

	for range *runs {
		before, begin := node.Metric(b, syncs), time.Now()
		go func() { _, _ = conn.Write(requests) }() // the reads report a failure
		for range commits {
			readCommitResponse(b, conn)
		}

		record(b, "Pipelined offset commits", results.Trivium, results.Figures{
			results.Rate:            commits / time.Since(begin).Seconds(),
			results.MessagesPerSync: commits / (node.Metric(b, syncs) - before),
		})
	}
}

func readCommitResponse(b *testing.B, from io.Reader) {
	var size uint32
	harness.Must(b, binary.Read(from, binary.BigEndian, &size))
	frame := make([]byte, size)
	_, err := io.ReadFull(from, frame)
	harness.Must(b, err)

	var resp kmsg.OffsetCommitResponse
	harness.Must(b, resp.ReadFrom(frame[4:])) // after the correlation ID
	harness.Must(b, kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}
