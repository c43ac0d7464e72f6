package replay

import (
	"net/http"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestMessagesBehindAnOpenTransactionAreNamed(t *testing.T) {
	const note = "up to 6 messages in or behind an open Kafka transaction"
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("orders", nil)
		s.declare("again", nil)
		producer := s.DialKafka(t, kgo.TransactionalID("other"), kgo.TransactionTimeout(10*harness.Timeout))
		harness.Must(t, producer.BeginTransaction())
		harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("open")}).FirstErr())
		s.run(strings.Repeat("confirmed\n", 5), "pub", "orders")

		s.expect(true, "", "queue replay orders again --dry-run", "would replay 0 messages", note)
		s.expect(true, "", "queue replay orders again", "replayed 0 messages", note)
		s.expect(true, "", "queue replay orders again --detach", note)
		s.expect(true, "", "queue move orders again", "moved 0 messages", note)
		s.expect(true, "", "queue search orders confirmed", note)
		s.expect(true, "", "find confirmed", "queue orders", note, "unknown")

		harness.Must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
		s.awaitMessages("orders", 6)
		wait.Equal(t, "the matches", 6, func() int { return len(s.search("orders")) })
		for _, command := range []string{"queue replay orders again", "queue search orders", "find confirmed"} {
			if _, all, err := s.try("", strings.Fields(command)...); err != nil || strings.Contains(all, "transaction") {
				t.Errorf("%s: got %q and the error %v, want no word of a transaction", command, all, err)
			}
		}
	})
}

func TestReplayNamesTheMQTTSubscribers(t *testing.T) {
	const note = "the MQTT subscribers"
	s := start(t, "audit")
	for exchange, arguments := range map[string]amqp.Table{"bound": nil, "outer": {"alternate-exchange": "bound"}} {
		harness.Must(t, s.ch.ExchangeDeclare(exchange, "fanout", true, false, false, false, arguments))
	}
	harness.Must(t, s.ch.ExchangeBind("amq.topic", "", "bound", false, nil))

	for exchange, want := range map[string]bool{"amq.topic": true, "bound": true, "outer": true, "amq.fanout": false} {
		_, all, err := s.try("", "queue", "replay", "audit", exchange, "--to-exchange", "--dry-run")
		if err != nil || strings.Contains(all, note) != want {
			t.Errorf("%s: got %q and the error %v, want %q in it: %t", exchange, all, err, note, want)
		}
	}
}

// The subscriber acknowledges nothing, and its buffer holds only a part of the messages. The others wait on disk.
func TestSessionCountsTheBacklogOfItsConnection(t *testing.T) {
	const count, window = 100, 20
	harness.NeedRoomToSpill(t)
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		subscriber := s.other.DialMQTT(t, "slow", func(o *mqtt.ClientOptions) {
			o.SetCleanSession(true).SetAutoAckDisabled(true)
		})
		harness.WaitToken(t, subscriber.Subscribe("camera/#", 1, func(mqtt.Client, mqtt.Message) {}))
		s.run(strings.Repeat(strings.Repeat("x", 20_000)+"\n", count), "pub", "-p", "mqtt", "camera/1")

		type counts struct {
			Ready   int `json:"messages_ready"`
			Unacked int `json:"messages_unacknowledged"`
		}
		wait.Equal(t, "the session", counts{count - window, window}, func() counts {
			return harness.Get[counts](t, s.API(), "mqtt/sessions/%2F/slow")
		})
		s.expect(true, "", "session list", " 80 ")
		s.expect(true, "", "session delete slow --dry-run", "discards 100 messages")
		s.API().Expect(t, http.StatusConflict, http.MethodDelete, "mqtt/sessions/%2F/slow?max_discard=0", nil)
	}, "--mqtt-subscriber-buffer", "1MiB")
}
