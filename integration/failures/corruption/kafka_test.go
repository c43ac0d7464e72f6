package corruption

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The corrupt records include adjacent ones and an isolated one.
var lost = []int{10, 11, 12, 40}

// corruptLog starts a node whose topic "log" has corrupt records in a segment.
func corruptLog(t *testing.T, args ...string) (b *harness.Broker, count int) {
	b = harness.Start(t, args...)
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
	if len(got.RecordBatches) == 0 {
		return 0, -1
	}
	var batch kmsg.RecordBatch
	must(t, batch.ReadFrom(got.RecordBatches))
	return 0, batch.FirstOffset
}

// acceptLoss waits until the node reports the corrupt records, and gives them up.
func acceptLoss(t *testing.T, b *harness.Broker) {
	t.Helper()
	const records = "4 messages, such as offsets 10 to 40 of partition 0"
	wait.Contains(t, "the problems", records, func() string { return b.API().Must(t, http.MethodGet, "problems", nil) })
	command := []string{"accept-loss", "--url", "http://" + b.HTTP}
	expectOutput(t, 1, command, "log", ".seg", "nothing was changed")
	if got := b.Discards(t)["lost"]; got != 0 {
		t.Errorf("%d records count as lost before that is accepted, want 0", got)
	}

	expectOutput(t, 0, append(command, "--yes"), "log", ".seg")
	expectOutput(t, 0, command)
	if got := b.Discards(t)["lost"]; got != len(lost) {
		t.Errorf("%d records count as lost, want %d", got, len(lost))
	}
}

func TestFetchWaitsAtCorruptRecordsUntilTheirLossIsAccepted(t *testing.T) {
	slow.Skip(t)
	b, _ := corruptLog(t)
	c := b.DialKafka(t, kgo.MaxVersions(kversion.V2_8_0())) // topics by name
	check := func(want map[int64]int64) {
		t.Helper()
		for offset, wantFirst := range want {
			if code, first := fetch(t, c, offset); code != 0 || first != wantFirst {
				t.Errorf("fetch at %d: code %d, from %d; want no error, from %d", offset, code, first, wantFirst)
			}
		}
	}

	check(map[int64]int64{9: 9, 10: -1, 11: -1, 13: 13, 40: -1, 41: 41})
	acceptLoss(t, b)
	check(map[int64]int64{9: 9, 10: 13, 11: 13, 40: 41})
}

// Real clients continue past corruption that they are the first to hit, if the node may give it up.
func TestConsumersContinueWithDiscardCorrupt(t *testing.T) {
	slow.Skip(t)
	b, count := corruptLog(t, "--storage-discard-corrupt")
	t.Run("franz-go", func(t *testing.T) {
		reader := b.DialKafka(t, kgo.ConsumeTopics("log"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		rest(t, count, offsets(t, reader, count-len(lost)))
	})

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

// offsets consumes records.
func offsets(t *testing.T, c *kgo.Client, want int) (got []int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*harness.Timeout)
	defer cancel()
	for len(got) < want {
		records, err := harness.Records(ctx, c, want-len(got))
		if err != nil {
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
