package kafka

import (
	"errors"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/record"
)

func TestTimestampFarInFutureIsRefused(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	topic := configuredTopic(ctx, t, kadm.NewClient(cl))
	for ahead, want := range map[time.Duration]error{50 * time.Minute: nil, 70 * time.Minute: kerr.InvalidTimestamp} {
		if err := cl.ProduceSync(ctx, &kgo.Record{
			Topic:     topic,
			Timestamp: time.Now().Add(ahead),
		}).FirstErr(); !errors.Is(err, want) {
			t.Errorf("produce %v ahead: got %v, want %v", ahead, err, want)
		}
	}
}

// KIP-467. librdkafka reports the records that are not named as valid.
func TestEveryInvalidRecordIsNamed(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	topic := configuredTopic(ctx, t, kadm.NewClient(cl), "cleanup.policy", "compact")
	now := time.Now().UnixMilli()
	valid := record.Record{Key: []byte("k"), Timestamp: now}
	noKey := record.Record{Timestamp: now}
	late := record.Record{Key: []byte("k"), Timestamp: now * 1000}
	var first10000 []int32
	for i := range int32(10_000) {
		first10000 = append(first10000, i)
	}
	for name, c := range map[string]struct {
		records []record.Record
		err     error
		named   []int32
	}{
		"keys":       {[]record.Record{noKey, valid, noKey}, kerr.InvalidRecord, []int32{0, 2}},
		"timestamps": {[]record.Record{valid, late, late}, kerr.InvalidTimestamp, []int32{1, 2}},
		"both":       {[]record.Record{noKey, late, valid}, kerr.InvalidTimestamp, []int32{0, 1}},
		"too many":   {slices.Repeat([]record.Record{noKey}, 20_000), kerr.InvalidRecord, first10000},
	} {
		var b record.Builder
		for i := range c.records {
			b.Append(&c.records[i])
		}
		result := produceBatch(ctx, t, cl, topic, b.Bytes())
		var named []int32
		for _, r := range result.ErrorRecords {
			named = append(named, r.RelativeOffset)
		}

		if err := kerr.ErrorForCode(result.ErrorCode); !errors.Is(err, c.err) || !slices.Equal(named, c.named) {
			t.Errorf("%s: got %v for %d records, from %v; want %v for %d",
				name, err, len(named), named[:min(len(named), 3)], c.err, len(c.named))
		}
	}
}

// An exchange routes one message to topics with both timestamp types. Timestamp limits refuse
// only Kafka producers.
func TestLogAppendTimeAppliesToAllProtocols(t *testing.T) {
	t.Parallel()
	ctx, adm := limited(t), admin(t, shared)
	appendTime := configuredTopic(ctx, t, adm, "message.timestamp.type", "LogAppendTime")
	createTime := configuredTopic(ctx, t, adm, "message.timestamp.before.max.ms", "1000")
	_, ch := shared.DialAMQP(t)
	must(t, ch.Confirm(false))
	key := harness.Name("key")
	for _, topic := range []string{appendTime, createTime} {
		harness.Declare(t, ch, topic)
		must(t, ch.QueueBind(topic, key, "amq.direct", false, nil))
	}

	before := time.Now().Add(-time.Second) // the broker's clock may be rounded
	yesterday := before.Add(-24 * time.Hour).Truncate(time.Second)
	confirm, err := ch.PublishWithDeferredConfirm("amq.direct", key, false, false, amqp.Publishing{Timestamp: yesterday})
	must(t, err)
	if !confirm.Wait() {
		t.Fatal("the AMQP message was refused, want a confirm")
	}
	harness.WaitToken(t, shared.DialMQTT(t, harness.Name("device")).Publish(appendTime, 1, false, "m"))

	for _, r := range consume(ctx, t, shared.DialKafka(t, kgo.ConsumeTopics(appendTime)), 2) {
		if r.Timestamp.Before(before) || r.Attrs.TimestampType() != 1 {
			t.Errorf("LogAppendTime, offset %d: got %v of type %d, want the time of the publish and type 1",
				r.Offset, r.Timestamp, r.Attrs.TimestampType())
		}
	}

	if r := consume(ctx, t, shared.DialKafka(t, kgo.ConsumeTopics(createTime)), 1)[0]; r.Timestamp.Before(before) ||
		r.Attrs.TimestampType() != 0 {
		t.Errorf("CreateTime: got %v of type %d, want the time of the publish and type 0", r.Timestamp, r.Attrs.TimestampType())
	}

	found, err := adm.ListOffsetsAfterMilli(ctx, before.UnixMilli(), appendTime)
	must(t, err)
	if found[appendTime][0].Offset != 0 {
		t.Errorf("lookup by append time: got offset %d, want 0", found[appendTime][0].Offset)
	}
	if d, ok, err := ch.Get(appendTime, true); err != nil || !ok || !d.Timestamp.Equal(yesterday) {
		t.Errorf("AMQP timestamp property = %v, %v, %v; want %v", d.Timestamp, ok, err, yesterday)
	}
}
