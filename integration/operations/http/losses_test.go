package http

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestShortenedListOfLossesHasTheLargestFirstAndTheTotal(t *testing.T) {
	prefix := harness.Name("jobs")
	_, ch := shared.DialAMQP(t)
	for i, count := range []int{10, 10, 10, 10, 10, 10, 10, 2000} {
		queue := fmt.Sprintf("%s-%d", prefix, i)
		harness.Declare(t, ch, queue)
		for range count {
			harness.Must(t, ch.Publish("", queue, false, false, amqp.Publishing{Body: []byte("job")}))
		}
		wait.Equal(t, "the ready messages", count, func() int {
			q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
			harness.Must(t, err)
			return q.Messages
		})
	}

	for _, tc := range []struct {
		definition     object
		largest, total string
	}{
		{object{"max-length": 5}, "would drop 1995 of 2000 messages", "and 3 more (2030 messages in total)"},
		{object{"max-length-bytes": 1}, "would drop the messages beyond", "and 3 more (up to 2070 messages in total)"},
	} {
		policy := object{"pattern": "^" + prefix + "-", "definition": tc.definition}

		got := shared.API().Expect(t, http.StatusConflict, "PUT", "policies/%2F/"+prefix+"?keep_messages=true", policy)

		first, _, _ := strings.Cut(got, ";")
		if !strings.Contains(first, prefix+"-7") || !strings.Contains(first, tc.largest) || !strings.Contains(got, tc.total) {
			t.Errorf("refusal of %v: got %s, want %q first, and %q", tc.definition, got, tc.largest, tc.total)
		}
	}
}

func TestLossOfAQueueWithDeadLettersSaysSo(t *testing.T) {
	s, queue := newDiscardScene(t, shared), harness.Name("jobs")
	s.queue(queue, 8, amqp.Table{"x-dead-letter-exchange": "amq.fanout"})
	policy := object{"pattern": "^" + queue + "$", "definition": object{"max-length": 5}}

	got := s.api.Expect(t, http.StatusConflict, "PUT", "policies/%2F/"+queue+"?keep_messages=true", policy)

	if want := "would dead-letter 3 of 8 messages"; !strings.Contains(got, want) {
		t.Errorf("refusal: got %s, want %q in it", got, want)
	}
}

func TestShorterRetentionNamesTheKafkaGroupsThatAreBehind(t *testing.T) {
	s, topic, user := newDiscardScene(t, shared), harness.Name("readings"), harness.Name("user")
	s.api.Must(t, "PUT", "topics/%2F/"+topic, object{})
	s.publish("", topic, 10, nil)
	s.commit("slow-"+topic, topic, 4)
	s.commit("done-"+topic, topic, 10)
	s.api.Must(t, "PUT", "users/"+user, object{"password": "secret-password", "tags": "management"})
	own := "^" + topic + "$"
	s.api.Must(t, "PUT", "permissions/%2F/"+user, object{"configure": own, "write": own, "read": own})
	rule := object{"effect": "deny", "access": "all", "resource": "group", "name": "slow-" + topic}
	s.api.Must(t, "PUT", "rules/%2F/"+user, object{"acls": []object{rule}, "mqtt": []object{}})

	for group, caller := range map[string]harness.API{
		"the Kafka group 'slow-" + topic + "'": s.api,
		"a Kafka group":                        s.api.As(user, "secret-password"),
	} {
		got := caller.Expect(t, http.StatusConflict, "PUT", "topics/%2F/"+topic+"?keep_messages=true", object{"retention_ms": 0})

		want := "up to 10 of its records to the shorter retention, including up to 6 that " + group + ` has not read"`
		if !strings.Contains(got, want) {
			t.Errorf("refusal: got %s, want %q in it", got, want)
		}
	}
}
