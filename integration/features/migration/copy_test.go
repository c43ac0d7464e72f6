package migration

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// committedInTransactions is the number of committed records that fill writes to the topic "transactional".
const committedInTransactions = 37

// fill creates a topic of each kind, and returns their names.
func fill(s *side) (topics []string) {
	create := func(topic string, partitions int32, settings ...string) {
		s.create(topic, partitions, settings...)
		topics = append(topics, topic)
	}

	create("compressed", 3, "retention.ms=-1")
	for _, codec := range []kgo.CompressionCodec{
		kgo.ZstdCompression(),
		kgo.GzipCompression(),
		kgo.SnappyCompression(),
		kgo.Lz4Compression(),
		kgo.NoCompression(),
	} {
		s.produce(records("compressed", 2, 400), kgo.ProducerBatchCompression(codec))
	}

	create("transactional", 2)
	s.begin(records("transactional", 2, 5))(kgo.TryAbort)
	endOuter := s.begin(records("transactional", 2, 10))
	endAborted := s.begin(records("transactional", 2, 6))
	s.produce(records("transactional", 2, 7))
	endOuter(kgo.TryCommit)
	s.begin(records("transactional", 2, 20))(kgo.TryCommit)
	endAborted(kgo.TryAbort)

	create("trimmed", 1)
	s.produce(records("trimmed", 1, 100))
	s.deleteBelow("trimmed", 42)

	create("emptied", 1)
	s.produce(records("emptied", 1, 10))
	s.deleteBelow("emptied", 10)

	create("stamped", 1, "message.timestamp.type=LogAppendTime")
	s.produce(records("stamped", 1, 10))

	create("keyed", 1, "cleanup.policy=compact", "min.compaction.lag.ms=86400000")
	s.produce(append(records("keyed", 1, 100), &kgo.Record{Topic: "keyed", Key: []byte("key-1")}))
	return topics
}

func TestCopyHasTheOffsetsAndSettingsOfItsSource(t *testing.T) {
	source, target := startSides(t)
	topics := fill(source)
	source.commit("readers", "trimmed", 50)

	target.migrate(0, source.uri()+" --dry-run",
		"topic 'trimmed': would copy 58 offsets", "group 'readers'", "Retention counts from", "passwords")
	if listed, err := target.admin.ListTopics(t.Context()); err != nil || len(listed) > 0 {
		t.Fatalf("topics after a dry run: got %v, %v, want none", listed.Names(), err)
	}

	target.migrate(0, source.uri(), "caught up")
	expectSame(source, target, topics...)
	for _, check := range [][3]string{
		{"keyed", "cleanup.policy", "compact"},
		{"compressed", "retention.ms", "-1"},
		{"stamped", "message.timestamp.type", "LogAppendTime"},
	} {
		if got := target.setting(check[0], check[1]); got != check[2] {
			t.Errorf("%s of %s: got %s, want %s", check[1], check[0], got, check[2])
		}
	}

	first, err := harness.Records(t.Context(),
		target.dial(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"compressed": {0: kgo.NewOffset().AtStart()}})), 1)
	harness.Must(t, err)
	if r := first[0]; r.Attrs.CompressionType() != 4 || r.ProducerID != -1 {
		t.Errorf("the first record: got codec %d and producer %d, want zstd and none", r.Attrs.CompressionType(), r.ProducerID)
	}
	target.drain("transactional", committedInTransactions)

	if obstacles := target.finish(); obstacles != "" {
		t.Fatalf("finish: got %s, want no obstacle", obstacles)
	}
	if got, want := target.committed("readers", "trimmed"), "50 (at 50)"; got != want {
		t.Errorf("the group's offset: got %s, want %s", got, want)
	}

	target.begin(records("emptied", 1, 1))(kgo.TryCommit)
	wait.Equal(t, "the bounds after a transaction here", [2]int64{10, 12}, func() [2]int64 { return target.bounds("emptied")[0] })
	target.at.API().Expect(t, http.StatusNotFound, http.MethodGet, "shovels/vhost/%2F/migrate-kafka", nil)
}

func TestCopyIsReadOnlyUntilItIsAborted(t *testing.T) {
	source, target := startSides(t)
	source.create("events", 1)
	source.produce(records("events", 1, 3))
	target.migrate(0, source.uri())

	if err := target.dial().ProduceSync(t.Context(), records("events", 1, 1)...).
		FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("produce: got %v, want %v", err, kerr.PolicyViolation)
	}

	transactional := target.dial(kgo.TransactionalID("writer"))
	harness.Must(t, transactional.BeginTransaction())
	if err := transactional.ProduceSync(t.Context(),
		records("events", 1, 1)...).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("produce in a transaction: got %v, want %v", err, kerr.PolicyViolation)
	}

	_, ch := target.at.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	if confirm, err := ch.PublishWithDeferredConfirm("", "events", false, false, amqp.Publishing{}); err == nil &&
		confirm.Wait() {
		t.Error("AMQP publish: got an ack, want a refusal")
	}
	harness.ExpectOutput(t, 1, []string{"shovel", "delete", "migrate-kafka", "--url", "http://" + target.at.HTTP}, "--abort")

	received := make(chan string, 1)
	harness.WaitToken(t, target.at.DialMQTT(t, "reader").Subscribe("events", 1, func(_ mqtt.Client, m mqtt.Message) {
		received <- string(m.Payload())
	}))
	source.produce([]*kgo.Record{{Topic: "events", Value: []byte("copied")}})
	expectSame(source, target, "events")

	target.migrate(0, "--abort", "topic 'events': aborted")
	target.produce([]*kgo.Record{{Topic: "events", Value: []byte("live")}})
	if got := harness.Receive(t, received); got != "live" {
		t.Errorf("the first message of the MQTT subscriber: got %q, want live and no copied record", got)
	}
	target.migrate(1, source.uri(), "refused: the topic has records that were not copied")
}

func TestCopyFollowsItsSource(t *testing.T) {
	slow.Skip(t)
	source, target := startSides(t)

	source.create("events", 1)
	target.create("events", 1) // an empty topic is taken over
	source.produce(records("events", 1, 30))
	source.commit("readers", "events", 10)
	source.commit("others", "events", 10)
	target.migrate(0, source.uri())
	wait.Equal(t, "the copied offset", "10 (at 10)", func() string { return target.committed("readers", "events") })

	target.commit("readers", "events", 12)
	source.commit("readers", "events", 20)
	source.commit("others", "events", 20)
	wait.Equal(t, "the offset of a group that has not switched", "20 (at 20)", func() string {
		return target.committed("others", "events")
	})

	target.migrate(0, "--abort")
	source.deleteBelow("events", 5)
	target.migrate(0, source.uri())
	grown, err := source.admin.UpdatePartitions(t.Context(), 2, "events")
	harness.Must(t, errors.Join(err, grown.Error()))
	source.awaitPartitions("events", 2)

	source.begin(records("events", 2, 10))(kgo.TryCommit)
	wait.Equal(t, "the obstacles", "", func() string {
		return target.finishWith(finishRequest{Reading: target.reading(), Keep: []string{"readers"}})
	})

	expectSame(source, target, "events")
	if got, want := target.committed("readers", "events"), "12 (at 12)"; got != want {
		t.Errorf("the offset of a group that has committed here: got %s, want %s", got, want)
	}

	source.produce(records("events", 1, 2))
	target.migrate(1, source.uri()+" --finish", "2 offsets were written in Kafka after its migration had finished")
}

func TestFinishNamesWhatIsLeftBehind(t *testing.T) {
	slow.Skip(t)
	source, target := startSides(t)

	for _, topic := range []string{"open", "read", "written", "quiet"} {
		source.create(topic, 1)
		source.produce(records(topic, 1, 3))
	}

	end := source.begin(records("open", 1, 1))
	member := source.dial(kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("read"), kgo.DisableAutoCommit())
	_, err := harness.Records(t.Context(), member, 3)
	harness.Must(t, err)
	target.migrate(0, source.uri())

	earlier := target.reading()
	source.produce(records("written", 1, 1))
	source.create("late", 1)
	got := target.finishWith(finishRequest{Reading: earlier})
	for _, want := range []string{
		"open transaction at offset 3",
		"group 'readers' has members",
		"a producer has written",
		"is not being migrated",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the obstacles: got %q, want %q among them", got, want)
		}
	}

	if strings.Contains(target.status(), "finished") {
		t.Errorf("the status: got %s, want no finished topic", target.status())
	}

	if got := target.finish("quiet"); got != "" {
		t.Fatalf("finish one topic: got %s, want no obstacle", got)
	}
	target.produce(records("quiet", 1, 1))

	end(kgo.TryAbort)
	member.Close()
	target.migrate(0, "", "topic 'quiet': finished")
	target.migrate(0, "--finish", "cannot stop producers", "topic 'open': finished", "KAFKA", "TRIVIUM")
	expectSame(source, target, "open", "read", "written", "late")
}

func TestRecreatedSourceStopsOnlyItsCopy(t *testing.T) {
	slow.Skip(t)
	source, target := startSides(t)
	for _, topic := range []string{"recreated", "kept"} {
		source.create(topic, 1)
		source.produce(records(topic, 1, 3))
	}
	target.migrate(0, source.uri())

	_, err := source.admin.DeleteTopic(t.Context(), "recreated")
	harness.Must(t, err)
	source.create("recreated", 1)
	source.produce(records("recreated", 1, 10))
	wait.Contains(t, "the status", `"state":"failed"`, target.status)
	wait.Contains(t, "the problems", "recreated", func() string {
		return target.at.API().Must(t, http.MethodGet, "shovels/vhost/%2F/migrate-kafka", nil)
	})

	source.produce(records("kept", 1, 3))
	expectSame(source, target, "kept")
	target.migrate(1, "--finish", "cannot finish: topic 'recreated'")
	if got := target.bounds("recreated")[0]; got != [2]int64{0, 3} {
		t.Errorf("the bounds of the stopped copy: got %v, want [0 3]", got)
	}
}
