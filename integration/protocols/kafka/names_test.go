package kafka

import (
	"errors"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Non-exclusive AMQP queues are Kafka topics, readable and writable over both protocols.
func TestQueuesAreTopics(t *testing.T) {
	ctx := limited(t)
	_, ch := shared.DialAMQP(t)

	harness.Declare(t, ch, "plant/1")
	_, err := ch.QueueDeclare("mine", false, false, true, false, nil)
	must(t, err)
	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "plant/1", amqp091.Publishing{Body: []byte("over AMQP")})
	adm := admin(t, shared)
	topics, err := adm.ListTopics(ctx)

	if err != nil || !topics.Has("plant_x2F1") || topics.Has("mine") {
		t.Errorf("topics %v, error %v", topics.Names(), err)
	}

	produce(ctx, t, shared.DialKafka(t), &kgo.Record{Topic: "plant_x2F1", Value: []byte("over Kafka")})
	got := consume(ctx, t, shared.DialKafka(t, kgo.ConsumeTopics("plant_x2F1")), 2)
	for i, want := range []struct{ key, value string }{{"plant/1", "over AMQP"}, {"", "over Kafka"}} {
		if string(got[i].Key) != want.key || string(got[i].Value) != want.value {
			t.Errorf("record %d: key %q, value %q", i, got[i].Key, got[i].Value)
		}
	}

	wait.For(wait.Within(t, longTimeout), "the queue has both", func() bool {
		q, err := ch.QueueDeclarePassive("plant/1", true, false, false, false, nil)
		return err == nil && q.Messages == 2
	})
	if _, err := adm.DeleteTopic(ctx, "plant_x2F1"); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("delete of a queue with messages: %v", err)
	}

	_, err = ch.QueuePurge("plant/1", false)
	must(t, err)
	if _, err := adm.DeleteTopic(ctx, "plant_x2F1"); err != nil {
		t.Errorf("delete of an empty queue: %v", err)
	}
}

// Deleting a Kafka topic leaves an MQTT subscription to its name, and its backlog, intact.
func TestSubscriptionOutlivesTopic(t *testing.T) {
	ctx := limited(t)
	session := func(o *mqtt.ClientOptions) { o.SetCleanSession(false) }
	sub := shared.DialMQTT(t, "outlives", session)
	harness.WaitToken(t, sub.Subscribe("outlived", 1, nil))
	sub.Disconnect(100)
	adm := admin(t, shared)
	_, err := adm.CreateTopic(ctx, 3, 1, nil, "outlived")
	must(t, err)
	got := make(chan string, 1)
	produce(ctx, t, shared.DialKafka(t), &kgo.Record{Topic: "outlived", Value: []byte("next")})
	_, err = adm.DeleteTopic(ctx, "outlived")
	must(t, err)
	sub = shared.DialMQTT(t, "outlives", session, func(o *mqtt.ClientOptions) {
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { got <- string(m.Payload()) })
	})

	if text := harness.Receive(t, got); text != "next" {
		t.Errorf("payload = %q, want next", text)
	}
	harness.WaitToken(t, sub.Unsubscribe("outlived"))
}
