package corruption

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/integration/wait"
)

// The corrupt records include adjacent ones and an isolated one.
var lost = []int{10, 11, 12, 40}

// corruptLog starts a node whose topic "log" has corrupt records in a segment.
func corruptLog(t *testing.T) (b *harness.Broker, count int) {
	b = harness.Start(t)
	count = produceUntilFlushed(t, b, "log")
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	segment := files(t, b, "group-1/segments/*.seg")[0]
	for _, i := range lost {
		flipAt(t, segment, string(numbered(i, false)))
	}
	b.Run()
	return b, count
}

// fetch sends one Fetch request without retries.
func fetch(t *testing.T, c *kgo.Client, offset int64) (code int16, first int64) {
	t.Helper()
	req := kmsg.NewPtrFetchRequest()
	req.Version = 11
	req.MaxWaitMillis = 100
	req.MinBytes = 1
	req.MaxBytes = 1 << 20
	req.SessionEpoch = -1
	part := kmsg.NewFetchRequestTopicPartition()
	part.FetchOffset, part.PartitionMaxBytes = offset, 1<<20
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic, topic.Partitions = "log", []kmsg.FetchRequestTopicPartition{part}
	req.Topics = []kmsg.FetchRequestTopic{topic}
	resp, err := req.RequestWith(context.Background(), c)
	must(t, err)
	got := resp.Topics[0].Partitions[0]
	if got.ErrorCode != 0 {
		return got.ErrorCode, -1
	}
	var batch kmsg.RecordBatch
	must(t, batch.ReadFrom(got.RecordBatches))
	return 0, batch.FirstOffset
}

// The first fetch of a corrupt record fails and later reads skip it. Logs and metrics
// report the loss.
func TestFetchAroundCorruption(t *testing.T) {
	slow.Skip(t)
	b, count := corruptLog(t)
	c := b.DialKafka(t, kgo.MaxVersions(kversion.V2_8_0())) // topics by name
	for i, want := range []struct {
		offset int64
		code   int16
		first  int64
	}{{9, 0, 9}, {10, kerr.CorruptMessage.Code, -1}, {10, 0, 13}, {11, 0, 13}, {40, kerr.CorruptMessage.Code, -1}, {40, 0, 41}} {
		if code, first := fetch(t, c, want.offset); code != want.code || first != want.first {
			t.Errorf("fetch %d at %d: code %d, from %d", i, want.offset, code, first)
		}
	}
	reader := b.DialKafka(t, kgo.ConsumeTopics("log"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	rest(t, count, offsets(t, reader, count-len(lost)))
	expectMetrics(t, b, `trivium_log_corrupt_records{first="10",last="12",partition="0",topic_id="`+corruptTopicID(t, b)+`"} 3`,
		`trivium_log_corrupt_records{first="40",last="40",partition="0",topic_id="`+corruptTopicID(t, b)+`"} 1`, "trivium_log_corruption_skips_total")
	if out := b.Output(); !strings.Contains(out, "records lost to disk corruption") {
		t.Errorf("log does not report the lost records:\n%s", out)
	}
}

// Real clients continue past corruption that they are the first to hit.
func TestConsumersSkipCorruption(t *testing.T) {
	slow.Skip(t)
	b, count := corruptLog(t)
	t.Run("franz-go", func(t *testing.T) {
		reader := b.DialKafka(t, kgo.ConsumeTopics("log"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		rest(t, count, offsets(t, reader, count-len(lost)))
	})
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	b.Run() // the node has not detected the corruption yet
	t.Run("confluent", func(t *testing.T) {
		harness.NeedPython(t, "confluent_kafka")
		out := harness.Client(t, 3*harness.Timeout, harness.Python, "confluent_corruption.py", b.Kafka, fmt.Sprint(count-1))
		var got []int64
		for _, f := range strings.Fields(out) {
			var n int64
			if _, err := fmt.Sscan(f, &n); err != nil {
				t.Fatal(err)
			}
			got = append(got, n)
		}
		rest(t, count, got)
	})
}

// offsets consumes records, tolerating corruption errors.
func offsets(t *testing.T, c *kgo.Client, want int) (got []int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*harness.Timeout)
	defer cancel()
	for len(got) < want {
		records, err := harness.Records(ctx, c, want-len(got))
		if err != nil && !errors.Is(err, kerr.CorruptMessage) {
			t.Fatalf("after %v: %v", got, err)
		}
		for _, r := range records {
			got = append(got, r.Offset)
			if !strings.HasPrefix(string(r.Value), string(numbered(int(r.Offset), false))) {
				t.Errorf("offset %d is %.20q", r.Offset, r.Value)
			}
		}
	}
	return got
}

// rest checks that all offsets except the lost ones arrived in order.
func rest(t *testing.T, count int, got []int64) {
	t.Helper()
	var want []int64
	for i := range count {
		if !slices.Contains(lost, i) {
			want = append(want, int64(i))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("offsets %v of %d", got, count)
	}
}

// corruptTopicID returns the ID that the broker logs for the corrupt topic.
func corruptTopicID(t *testing.T, b *harness.Broker) string {
	t.Helper()
	const field = "topic=log topic_id="
	wait.Contains(t, "a log line with "+field, field, func() string { return b.Output() })
	_, rest, _ := strings.Cut(b.Output(), field)
	return strings.Fields(rest)[0]
}
