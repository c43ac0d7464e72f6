package names

import (
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const month = 30 * 24 * time.Hour

// putRetentionAge sets a policy for one queue, with that queue's name. kind is policies or operator-policies.
func putRetentionAge(t *testing.T, kind, queue string, age time.Duration) {
	t.Helper()
	definition := object{"retention-age": age.Milliseconds()}
	shared.API().Must(t, http.MethodPut, kind+"/%2F/"+queue, object{"pattern": "^" + queue + "$", "definition": definition})
}

// editOverKafka reads a topic's own settings, changes an unrelated one, and writes them all back.
func editOverKafka(t *testing.T, topic string) {
	t.Helper()
	admin := kadm.NewClient(full.kafka(t))
	described, err := admin.DescribeTopicConfigs(limited(t), topic)
	harness.Must(t, err)

	configs := []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("5000000")}}
	for _, c := range described[0].Configs {
		if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
			configs = append(configs, kadm.AlterConfig{Name: c.Key, Value: c.Value})
		}
	}
	altered, err := admin.AlterTopicConfigsState(limited(t), configs, topic)
	harness.Must(t, err)
	harness.Must(t, altered[0].Err)
}

type shownRetention struct {
	Age    int64  `json:"retention_ms"`
	Source string `json:"retention_ms_source"`
	Bytes  int64  `json:"retention_bytes"`
}

func expectRetention(t *testing.T, queue string, age time.Duration, source string, bytes int64) {
	t.Helper()
	want := shownRetention{age.Milliseconds(), source, bytes}
	for _, kind := range []string{"topic", "queue"} {
		if got := harness.Get[shownRetention](t, shared.API(), kind+"s/%2F/"+queue); got != want {
			t.Errorf("retention of the %s over HTTP: got %+v, want %+v", kind, got, want)
		}
		command(t, []string{kind, "describe", queue}, source)
	}
	if got := retention(t, queue); got != age {
		t.Errorf("retention over Kafka: got %v, want %v", got, age)
	}
}

func TestEditOverKafkaKeepsTheRetentionOfAnOperatorPolicy(t *testing.T) {
	queue := harness.Name("orders")
	harness.Must(t, full.declare(t, queue, nil))
	putRetentionAge(t, "operator-policies", queue, month)

	editOverKafka(t, queue)

	expectRetention(t, queue, month, "policy", -1)
	putRetentionAge(t, "operator-policies", queue, time.Hour)
	expectRetention(t, queue, time.Hour, "policy", 1<<30)
}

func TestEditOverKafkaKeepsTheRetentionOfAProvisionalQueue(t *testing.T) {
	queue := harness.Name("early")
	harness.Must(t, full.enqueue(t, queue, "first"))
	putRetentionAge(t, "operator-policies", queue, month)

	editOverKafka(t, queue)

	if got := retention(t, queue); got != month {
		t.Errorf("retention after the edit: got %v, want %v", got, month)
	}
}

func TestOverruledSettingIsNamedAndOutlastsItsPolicy(t *testing.T) {
	queue := harness.Name("orders")
	harness.Must(t, full.declare(t, queue, nil))
	putRetentionAge(t, "policies", queue, time.Hour)

	command(t, []string{"topic", "alter", queue, "--retention", "30d"}, "policy '"+queue+"' overrules")
	editOverKafka(t, queue)
	expectRetention(t, queue, time.Hour, "policy", -1)

	shared.API().Must(t, http.MethodDelete, "policies/%2F/"+queue, nil)
	expectRetention(t, queue, month, "setting", -1)

	command(t, []string{"topic", "alter", queue, "--delete-config", "retention.ms"})
	expectRetention(t, queue, 24*time.Hour, "default", 1<<30)
}

func TestRedeclaredStreamTakesItsNewLimitUnlessAProducerCameBetween(t *testing.T) {
	queue := harness.Name("events")
	harness.Must(t, full.declare(t, queue, nil))
	replayOnce(t, queue)

	command(t, []string{"queue", "delete", queue})
	harness.Must(t, full.declare(t, queue, amqp.Table{"x-queue-type": "stream", "x-max-age": "1h"}))
	expectRetention(t, queue, time.Hour, "argument", -1)

	command(t, []string{"queue", "delete", queue})
	harness.Must(t, full.produce(t, queue, "produced"))
	harness.Must(t, full.declare(t, queue, amqp.Table{"x-queue-type": "stream", "x-max-age": "1s"}))
	expectRetention(t, queue, time.Hour, "inherited", -1)
}

func TestOperatorPolicyGivesNoHistoryToTemporaryQueues(t *testing.T) {
	for _, exclusive := range []bool{false, true} {
		queue := harness.Name("replies")
		putRetentionAge(t, "operator-policies", queue, week)

		_, err := full.channel(t).QueueDeclare(queue, false, !exclusive, exclusive, false, nil)
		harness.Must(t, err)

		if got := listedRetention(t, queue); got != 0 {
			t.Errorf("retention (exclusive: %v): got %v, want 0", exclusive, got)
		}
	}
}
