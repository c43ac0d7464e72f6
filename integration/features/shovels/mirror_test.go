package shovels

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// mirrorSource creates a compacted topic with n records in zstd batches.
func mirrorSource(t *testing.T, at harness.Addresses, n int, settings map[string]*string) string {
	topic := harness.Name("topic")
	c := at.DialKafka(t, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	settings["cleanup.policy"], settings["retention.ms"] = new("compact"), new("-1")
	_, err := kadm.NewClient(c).CreateTopic(t.Context(), 1, 1, settings, topic)
	harness.Must(t, err)

	var records []*kgo.Record
	for i := range n {
		records = append(records, kgo.KeyStringRecord(fmt.Sprint(i), "the same value in each record"))
	}
	harness.Must(t, c.ProduceSync(t.Context(), records...).FirstErr())
	return topic
}

func expectCompacted(t *testing.T, c *kgo.Client, topic string) {
	t.Helper()
	described, err := kadm.NewClient(c).DescribeTopicConfigs(t.Context(), topic)
	harness.Must(t, err)
	got := map[string]string{}
	for _, config := range described[0].Configs {
		got[config.Key] = config.MaybeValue()
	}

	if got["cleanup.policy"] != "compact" || got["retention.ms"] != "-1" {
		t.Errorf("the target: got cleanup.policy=%s and retention.ms=%s, want compact and -1",
			got["cleanup.policy"], got["retention.ms"])
	}
}

func TestMirrorHasTheSettingsAndCompressionOfItsSource(t *testing.T) {
	t.Parallel()
	const n = 500
	a, topic := guest(t, shared), mirrorSource(t, shared, n, map[string]*string{})
	for _, uri := range []string{"kafka://" + shared.Kafka, "kafka://"} {
		target := harness.Name("mirror")
		name := a.shovel(object{"src-uri": uri, "src-topic": topic, "dest-uri": "kafka://", "dest-topic": target})
		a.await(name, "all records", func(s status) bool { return s.Forwarded == n })

		c := shared.DialKafka(t, kgo.ConsumeTopics(target))
		expectCompacted(t, c, target)
		records, err := harness.Records(t.Context(), c, n)
		harness.Must(t, err)
		compressed := 0
		for i, r := range records {
			if string(r.Key) != fmt.Sprint(i) {
				t.Fatalf("from %s, record %d: got key %s, want %d", uri, i, r.Key, i)
			}
			if r.Attrs.CompressionType() != 0 {
				compressed++
			}
		}

		if compressed < n/2 { // a batch of one record is not worth it
			t.Errorf("from %s: got %d compressed records, want most of %d", uri, compressed, n)
		}
		a.Must(t, "DELETE", statusPath(name), nil)
	}
}

func TestMirrorNamesTheSettingsThatItsTargetRefuses(t *testing.T) {
	t.Parallel()
	other, err := kfake.NewCluster(kfake.NumBrokers(1))
	harness.Must(t, err)
	t.Cleanup(other.Close)

	other.ControlKey(int16(kmsg.CreateTopics), func(request kmsg.Request) (kmsg.Response, error, bool) {
		other.KeepControl()
		topic := request.(*kmsg.CreateTopicsRequest).Topics[0]
		resp := request.ResponseKind().(*kmsg.CreateTopicsResponse)
		resp.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: topic.Topic, ErrorCode: kerr.PolicyViolation.Code}}
		return resp, nil, slices.ContainsFunc(topic.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool {
			return c.Name == "segment.ms"
		})
	})

	at := harness.Addresses{Kafka: other.ListenAddrs()[0]}
	a, topic := guest(t, shared), mirrorSource(t, shared, 1, map[string]*string{"segment.ms": new("1000")})
	name := a.shovel(object{"src-uri": "kafka://", "src-topic": topic, "dest-uri": "kafka://" + at.Kafka, "dest-topic": topic})
	a.await(name, "the refused setting", func(s status) bool {
		return s.Forwarded == 1 && strings.Contains(s.LastError, "segment.ms=1000")
	})
	expectCompacted(t, at.DialKafka(t), topic)
	a.Must(t, "DELETE", statusPath(name), nil)
}

func TestMirrorOfALogAppendTimeTopicKeepsTheTimestamps(t *testing.T) {
	t.Parallel()
	a, target := guest(t, shared), harness.Name("mirror")
	topic := mirrorSource(t, shared, 1, map[string]*string{"message.timestamp.type": new("LogAppendTime")})
	first := func(topic string) *kgo.Record {
		records, err := harness.Records(t.Context(), shared.DialKafka(t, kgo.ConsumeTopics(topic)), 1)
		harness.Must(t, err)
		return records[0]
	}
	want := first(topic).Timestamp

	name := a.shovel(object{
		"src-uri":    "kafka://" + shared.Kafka,
		"src-topic":  topic,
		"dest-uri":   "kafka://",
		"dest-topic": target,
	})

	a.await(name, "the omitted setting", func(s status) bool {
		return s.Forwarded == 1 && strings.Contains(s.LastError, "LogAppendTime")
	})
	if got := first(target).Timestamp; !got.Equal(want) {
		t.Errorf("the timestamp of the copy: got %v, want %v", got, want)
	}
	a.Must(t, "DELETE", statusPath(name), nil)
}
