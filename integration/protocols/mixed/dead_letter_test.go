package mixed

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// Messages rejected over AMQP or MQTT 5, or over the delivery limit, reach the same
// dead-letter queue. AMQP and Kafka show the same death history.
func TestDeadLetterAcrossProtocols(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	_, err := ch.QueueDeclare("work", true, false, false, false, amqp.Table{
		"x-queue-type":              "quorum",
		"x-delivery-limit":          int64(1),
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})
	harness.Must(t, err)
	harness.Declare(t, ch, "dead")
	harness.Must(t, ch.Confirm(false))

	harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{Body: []byte("nacked"), Headers: amqp.Table{"n": int32(1)}})
	_ = get(t, ch, "work").Nack(false, false)

	harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{Body: []byte("limit")})
	for range 2 {
		_ = get(t, ch, "work").Reject(true)
	}
	wait.Equal(t, "two dead letters", 2, func() int { return ready(t, ch, "dead") })

	refuseMQTT5(t, b.MQTT, "work", func() {
		p := b.DialMQTT(t, "publisher")
		harness.WaitToken(t, p.Publish("work", 1, false, "refused"))
	})
	wait.Equal(t, "three dead letters", 3, func() int { return ready(t, ch, "dead") })
	if n := ready(t, ch, "work"); n != 0 {
		t.Errorf("%d messages are left", n)
	}

	want := []struct{ body, reason, exchange, key string }{
		{"nacked", "rejected", "", "work"}, {"limit", "delivery_limit", "", "work"}, {"refused", "rejected", "amq.topic", "work"},
	}
	for _, w := range want {
		d := get(t, ch, "dead")
		deaths, _ := d.Headers["x-death"].([]any)
		if string(d.Body) != w.body || len(deaths) != 1 || d.RoutingKey != "dead" {
			t.Fatalf("%s: body %q key %q, deaths %v", w.body, d.Body, d.RoutingKey, d.Headers)
		}

		x := deaths[0].(amqp.Table)
		if x["reason"] != w.reason || x["queue"] != "work" || x["count"] != int64(1) || x["exchange"] != w.exchange ||
			fmt.Sprint(x["routing-keys"]) != "["+w.key+"]" ||
			d.Headers["x-first-death-reason"] != w.reason || d.Headers["x-last-death-queue"] != "work" {
			t.Errorf("dead letter %s has wrong headers %v", w.body, d.Headers)
		}
		if _, ok := x["time"].(time.Time); !ok {
			t.Errorf("%s: time is %T", w.body, x["time"])
		}
	}

	k := b.DialKafka(t, kgo.ConsumeTopics("dead"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	records, err := harness.Records(t.Context(), k, len(want))
	harness.Must(t, err)
	for i, w := range want {
		var deaths []struct {
			Queue, Reason string
			Count         int
			Keys          []string `json:"routing-keys"`
		}
		for _, h := range records[i].Headers {
			if h.Key == "x-death" {
				harness.Must(t, json.Unmarshal(h.Value, &deaths))
			}
		}
		if string(records[i].Value) != w.body || len(deaths) != 1 ||
			deaths[0].Reason != w.reason || deaths[0].Queue != "work" || deaths[0].Count != 1 {
			t.Errorf("%s over Kafka: %s %+v", w.body, records[i].Value, deaths)
		}
	}
}

func get(t *testing.T, ch *amqp.Channel, queue string) amqp.Delivery {
	t.Helper()
	var d amqp.Delivery
	wait.For(t, "a message in "+queue, func() bool {
		var ok bool
		var err error
		d, ok, err = ch.Get(queue, false)
		harness.Must(t, err)
		return ok
	})
	return d
}

func ready(t *testing.T, ch *amqp.Channel, queue string) int {
	t.Helper()
	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(t, err)
	return q.Messages
}

// refuseMQTT5 joins a queue over MQTT 5 and answers the first message with reason
// code 0x80, written by hand: the client library cannot.
func refuseMQTT5(t *testing.T, addr, queue string, joined func()) {
	t.Helper()
	c := wiretest.Open(t, addr, wiretest.ConnectRequest{Version: wire.V5, ClientID: "refuser", Clean: true})
	defer c.Close()
	c.Subscribe(wire.Filter{Name: "$queue/" + queue, QoS: 1})
	joined()

	c.Puback(c.Message(), wire.UnspecifiedError)
	c.Ping() // answered when the PUBACK has been taken in
}
