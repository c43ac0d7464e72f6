package kafka

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/record"
)

// configMap turns name, value pairs into kadm's form.
func configMap(pairs ...string) map[string]*string {
	m := make(map[string]*string)
	for i := 0; i < len(pairs); i += 2 {
		m[pairs[i]] = &pairs[i+1]
	}
	return m
}

// configuredTopic creates a topic with one partition and the given name, value pairs.
func configuredTopic(ctx context.Context, t *testing.T, adm *kadm.Client, pairs ...string) string {
	t.Helper()
	topic := harness.Name("configured")
	_, err := adm.CreateTopic(ctx, 1, -1, configMap(pairs...), topic)
	must(t, err)
	return topic
}

// wantConfigs compares the topic's own settings, formatted as a map, with want.
func wantConfigs(ctx context.Context, t *testing.T, adm *kadm.Client, topic, want string) {
	t.Helper()
	described, err := adm.DescribeTopicConfigs(ctx, topic)
	must(t, err)
	must(t, described[0].Err)
	own := make(map[string]string)
	for _, c := range described[0].Configs {
		if c.Source != kmsg.ConfigSourceDefaultConfig {
			own[c.Key] = c.MaybeValue()
		}
	}

	if got := fmt.Sprint(own); got != want {
		t.Errorf("settings of the topic: got %s, want %s", got, want)
	}
}

// altered returns the error of altering one resource.
func altered(results kadm.AlterConfigsResponses, err error) error {
	if err != nil {
		return err
	}
	return results[0].Err
}

func setConfig(name, value string) kadm.AlterConfig {
	return kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value}
}

// incrementalAlter returns a request that sets name, value pairs on a topic.
func incrementalAlter(topic string, pairs ...string) *kmsg.IncrementalAlterConfigsRequest {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for name, value := range configMap(pairs...) {
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value})
	}
	return &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
}

func TestTopicConfigsAreAlteredAndPersisted(t *testing.T) {
	t.Parallel()
	b, ctx := harness.Start(t), limited(t)
	adm := admin(t, b.Addresses)
	topic := configuredTopic(ctx, t, adm, "segment.bytes", "52428800",
		"min.insync.replicas", "2", "retention.ms", "604800000", "preallocate", " TRUE")
	wantConfigs(ctx, t, adm, topic, "map[min.insync.replicas:2 preallocate:true retention.ms:604800000 segment.bytes:52428800]")

	must(t, altered(adm.AlterTopicConfigsState(ctx, []kadm.AlterConfig{
		setConfig("retention.bytes", "0"),
		setConfig("segment.ms", "10"),
	}, topic)))
	wantConfigs(ctx, t, adm, topic, "map[retention.bytes:0 segment.ms:10]")

	must(t, altered(adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{
		{
			Op:    kadm.AppendConfig,
			Name:  "cleanup.policy",
			Value: new("compact"),
		}, {Op: kadm.DeleteConfig, Name: "retention.bytes"}, setConfig("retention.ms", "-1"),
	}, topic)))
	wantConfigs(ctx, t, adm, topic, "map[cleanup.policy:delete,compact retention.ms:-1 segment.ms:10]")

	must(t, altered(adm.AlterTopicConfigs(ctx,
		[]kadm.AlterConfig{{Op: kadm.SubtractConfig, Name: "cleanup.policy", Value: new("delete")}}, topic)))
	must(t, altered(adm.ValidateAlterTopicConfigs(ctx, []kadm.AlterConfig{setConfig("segment.ms", "20")}, topic)))
	b.Kill()
	b.Run()
	wantConfigs(ctx, t, admin(t, b.Addresses), topic, "map[cleanup.policy:compact retention.ms:-1 segment.ms:10]")
}

func TestInvalidTopicConfigsChangeNothing(t *testing.T) {
	t.Parallel()
	ctx, adm := limited(t), admin(t, shared)
	topic := configuredTopic(ctx, t, adm, "min.compaction.lag.ms", "100")
	for _, c := range []struct {
		change kadm.AlterConfig
		want   error
	}{
		{setConfig("no.such.config", "1"), kerr.InvalidConfig},
		{setConfig("cleanup.policy", "compact,shred"), kerr.InvalidConfig},
		{setConfig("retention.ms", "-2"), kerr.InvalidConfig},
		{setConfig("max.message.bytes", "3000000000"), kerr.InvalidConfig},
		{setConfig("min.cleanable.dirty.ratio", "NaN"), kerr.InvalidConfig},
		{setConfig("message.timestamp.type", "logappendtime"), kerr.InvalidConfig},
		{setConfig("max.compaction.lag.ms", "99"), kerr.InvalidConfig},
		{setConfig("remote.storage.enable", "maybe"), kerr.InvalidConfig},
		{kadm.AlterConfig{Op: kadm.AppendConfig, Name: "retention.ms", Value: new("1")}, kerr.InvalidConfig},
		{kadm.AlterConfig{Op: kadm.SetConfig, Name: "retention.ms"}, kerr.InvalidRequest},
		{setConfig("segment.ms", "2"), kerr.InvalidRequest}, // named twice
	} {
		if err := altered(adm.AlterTopicConfigs(ctx,
			[]kadm.AlterConfig{setConfig("segment.ms", "1"), c.change}, topic)); !errors.Is(err, c.want) {
			t.Errorf("changing %s: got %v, want %v", c.change.Name, err, c.want)
		}
	}

	wantConfigs(ctx, t, adm, topic, "map[min.compaction.lag.ms:100]")
	if err := altered(adm.AlterTopicConfigs(ctx, nil, harness.Name("missing"))); !errors.Is(err, kerr.UnknownTopicOrPartition) {
		t.Errorf("altering a missing topic: got %v, want UNKNOWN_TOPIC_OR_PARTITION", err)
	}
}

func TestDescribeConfigsWithEmptyKeyListReturnsAll(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	topic := configuredTopic(ctx, t, kadm.NewClient(cl))
	req := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{}},
	}}
	resp, err := req.RequestWith(ctx, cl)
	must(t, err)

	if len(resp.Resources[0].Configs) < 30 {
		t.Errorf("got %d configs, want all", len(resp.Resources[0].Configs))
	}
}

// Unrelated changes leave a queue's retention alone, and a new retention.ms applies to it.
func TestAlterConfigsOfQueue(t *testing.T) {
	t.Parallel()
	ctx, adm := limited(t), admin(t, shared)
	_, ch := shared.DialAMQP(t)
	queue := harness.Name("queue")
	harness.Declare(t, ch, queue)
	must(t, ch.Confirm(false))
	for range 2 {
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte("x")})
	}
	must(t, altered(adm.AlterTopicConfigsState(ctx, []kadm.AlterConfig{setConfig("segment.ms", "1")}, queue)))
	wantConfigs(ctx, t, adm, queue, "map[segment.ms:1]")

	must(t, altered(adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{setConfig("retention.ms", "1")}, queue)))
	_, _, err := ch.Get(queue, true)
	must(t, err)
	wait.Equal(wait.Within(t, longTimeout), "retention deletes the acknowledged message only", 1, func() int64 {
		return startOffset(ctx, t, adm, queue)
	})
}

func startOffset(ctx context.Context, t *testing.T, adm *kadm.Client, topic string) int64 {
	t.Helper()
	starts, err := adm.ListStartOffsets(ctx, topic)
	must(t, errors.Join(err, starts.Error()))
	return starts[topic][0].Offset
}

func TestProduceHonorsTopicConfigs(t *testing.T) {
	t.Parallel()
	ctx, adm := limited(t), admin(t, shared)
	cl := shared.DialKafka(t, kgo.ProducerBatchMaxBytes(4<<20), kgo.ProducerBatchCompression(kgo.NoCompression()))
	key, now := []byte("k"), time.Now()
	for _, c := range []struct {
		name, value string
		record      kgo.Record
		want        error
	}{
		{"max.message.bytes", "2000000", kgo.Record{Value: make([]byte, 1500000)}, nil},
		{"max.message.bytes", "1000", kgo.Record{Value: make([]byte, 1000)}, kerr.MessageTooLarge},
		{"cleanup.policy", "compact", kgo.Record{Key: key}, nil},
		{"cleanup.policy", "compact", kgo.Record{Key: []byte{}}, nil},
		{"cleanup.policy", "delete,compact", kgo.Record{Value: key}, kerr.InvalidRecord},
		{"message.timestamp.before.max.ms", "1000", kgo.Record{Timestamp: now.Add(30 * time.Minute)}, nil},
		{"message.timestamp.after.max.ms", "9223372036854775807", kgo.Record{Timestamp: now.AddDate(50, 0, 0)}, nil},
		{"message.timestamp.difference.max.ms", "36000000", kgo.Record{Timestamp: now.Add(2 * time.Hour)}, nil},
		{"message.timestamp.type", "LogAppendTime", kgo.Record{Timestamp: now.Add(2 * time.Hour)}, nil},
		{"message.timestamp.before.max.ms", "3600000", kgo.Record{Timestamp: now.Add(-2 * time.Hour)}, kerr.InvalidTimestamp},
		{"message.timestamp.after.max.ms", "60000", kgo.Record{Timestamp: now.Add(30 * time.Minute)}, kerr.InvalidTimestamp},
		{"message.timestamp.difference.max.ms", "3600000", kgo.Record{Timestamp: now.Add(2 * time.Hour)}, kerr.InvalidTimestamp},
	} {
		c.record.Topic = configuredTopic(ctx, t, adm, c.name, c.value)
		if err := cl.ProduceSync(ctx, &c.record).FirstErr(); !errors.Is(err, c.want) {
			t.Errorf("produce with %s=%s: got %v, want %v", c.name, c.value, err, c.want)
		}
	}
}

// produceUnsetMaxTimestamp sends a batch whose header leaves the maximum timestamp at -1.
func produceUnsetMaxTimestamp(
	ctx context.Context,
	t *testing.T,
	cl *kgo.Client,
	topic string,
	timestamps ...int64,
) kmsg.ProduceResponseTopicPartition {
	t.Helper()
	var b record.Builder
	for _, ts := range timestamps {
		b.Append(&record.Record{Value: []byte("x"), Timestamp: ts})
	}
	batch := b.Bytes()
	record.SetMaxTimestamp(batch, -1, false)
	result := produceBatch(ctx, t, cl, topic, batch)
	must(t, kerr.ErrorForCode(result.ErrorCode))
	return result
}

// produceBatch sends an encoded batch to partition 0.
func produceBatch(
	ctx context.Context,
	t *testing.T,
	cl *kgo.Client,
	topic string,
	batch []byte,
) kmsg.ProduceResponseTopicPartition {
	t.Helper()
	topics, err := kadm.NewClient(cl).ListTopics(ctx, topic)
	must(t, err)
	req := kmsg.ProduceRequest{
		Acks:          -1,
		TimeoutMillis: 9000,
		Topics: []kmsg.ProduceRequestTopic{
			{Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
		},
	}

	resp, err := req.RequestWith(ctx, cl.SeedBrokers()[0])
	must(t, err)
	return resp.Topics[0].Partitions[0]
}

func TestTimeLookupIgnoresStatedMaxTimestamp(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	adm := kadm.NewClient(cl)
	topic := configuredTopic(ctx, t, adm)
	if got := produceUnsetMaxTimestamp(ctx, t, cl, topic, 1000, 1020, 1010).LogAppendTime; got != -1 {
		t.Errorf("log append time with CreateTime: got %d, want -1", got)
	}

	found, err := adm.ListOffsetsAfterMilli(ctx, 1005, topic)
	must(t, err)
	if found[topic][0].Offset != 1 || found[topic][0].Timestamp != 1020 {
		t.Errorf("lookup by time: got %+v, want offset 1 at 1020", found[topic][0])
	}
	consume(ctx, t, shared.DialKafka(t, kgo.ConsumeTopics(topic)), 3) // verifies the rewritten CRC
}

func TestLogAppendTime(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	topic := configuredTopic(ctx, t, kadm.NewClient(cl), "message.timestamp.type", "LogAppendTime")
	before := time.Now().UnixMilli()
	appended := produceUnsetMaxTimestamp(ctx, t, cl, topic, 1000, 2000).LogAppendTime
	if appended < before || appended > time.Now().UnixMilli() {
		t.Errorf("log append time: got %d, want the time of the request, %d", appended, before)
	}

	for _, r := range consume(ctx, t, shared.DialKafka(t, kgo.ConsumeTopics(topic)), 2) {
		if r.Timestamp.UnixMilli() != appended || r.Attrs.TimestampType() != 1 {
			t.Errorf("offset %d: got time %d of type %d, want %d of type 1",
				r.Offset, r.Timestamp.UnixMilli(), r.Attrs.TimestampType(), appended)
		}
	}
}

// The HTTP API, and so the console, reports a retention only if the cleanup policy applies it.
func TestCleanupPolicyInHTTPAPI(t *testing.T) {
	t.Parallel()
	type info struct {
		Retention int64 `json:"retention_ms"`
		Compacted bool  `json:"compacted"`
	}
	for policy, want := range map[string]info{"delete": {60000, false}, "compact": {-1, true}, "compact,delete": {60000, true}} {
		topic := configuredTopic(limited(t), t, admin(t, shared), "cleanup.policy", policy, "retention.ms", "60000")
		got := harness.Get[info](t, shared.API(), "topics/%2F/"+topic)
		if got != want {
			t.Errorf("topic with cleanup.policy=%s: got %+v, want %+v", policy, got, want)
		}
	}
}
