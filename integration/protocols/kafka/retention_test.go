package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A record that is older than a new retention goes without ageing again. The check compares two
// topics and so needs no deadline: the other one has the same retention and a younger record.
func TestShorterRetentionAppliesToExistingRecords(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	adm := kadm.NewClient(cl)
	topic, clock := configuredTopic(ctx, t, adm, "retention.ms", "-1"), configuredTopic(ctx, t, adm, "retention.ms", "6000")
	produce(ctx, t, cl, &kgo.Record{Topic: topic})
	produce(ctx, t, cl, &kgo.Record{Topic: clock})
	wait.Equal(wait.Within(t, longTimeout), "the records are six seconds old", 1, func() int64 {
		return startOffset(ctx, t, adm, clock)
	})

	produce(ctx, t, cl, &kgo.Record{Topic: clock})
	must(t, altered(adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{setConfig("retention.ms", "6000")}, topic)))
	wait.Equal(wait.Within(t, longTimeout), "retention deletes the old record", 1, func() int64 {
		return startOffset(ctx, t, adm, topic)
	})
	if startOffset(ctx, t, adm, clock) != 1 {
		t.Error("the old record lasted as long as a new one, want its age to count from its append")
	}
}

func TestSizeRetentionKeepsAtLeastTheLimit(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t, kgo.ProducerBatchCompression(kgo.NoCompression()))
	adm := kadm.NewClient(cl)
	for limit, want := range map[string]int64{"0": 3, "100000": 2, "200000": 1} {
		topic := configuredTopic(ctx, t, adm)
		for range 3 {
			produce(ctx, t, cl, &kgo.Record{Topic: topic, Value: make([]byte, 150_000)})
		}
		must(t, altered(adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{setConfig("retention.bytes", limit)}, topic)))
		wait.Above(wait.Within(t, longTimeout), "retention deletes records", 0, func() int64 {
			return startOffset(ctx, t, adm, topic)
		})
		if got := startOffset(ctx, t, adm, topic); got != want {
			t.Errorf("start offset with retention.bytes=%s: got %d, want %d", limit, got, want)
		}
	}
}

// Neither limit deletes what a queue has not settled, and age does not count from a record's
// timestamp.
func TestRetentionKeepsUnsettledAndMisdatedRecords(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	adm := kadm.NewClient(cl)
	queue := configuredTopic(ctx, t, adm, "retention.ms", "1", "retention.bytes", "0")
	misdated := configuredTopic(ctx, t, adm, "retention.ms", "3600000")
	clock := configuredTopic(ctx, t, adm, "retention.ms", "2000")
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, queue)
	for _, topic := range []string{queue, misdated, clock} {
		produce(ctx, t, cl, &kgo.Record{Topic: topic, Timestamp: time.Now().AddDate(-1, 0, 0)})
	}

	wait.Equal(wait.Within(t, longTimeout), "retention has run", 1, func() int64 { return startOffset(ctx, t, adm, clock) })
	if got := startOffset(ctx, t, adm, misdated); got != 0 {
		t.Errorf("start offset after a record with last year's timestamp = %d, want 0", got)
	}
	if _, ok, err := ch.Get(queue, true); err != nil || !ok {
		t.Errorf("get of the unsettled record = %v, %v; want a message", ok, err)
	}
}
