package stomp

import (
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestQueueIsOneShareGroupForAllProtocolsAndKafkaReplaysIt(t *testing.T) {
	type job struct{ protocol, body string }
	c, queue, jobs := dial(t, shared), harness.Name("jobs"), make(chan job, 10_000)
	c.subscribe("/queue/" + queue)
	go func() {
		for f, err := c.Next(t.Context()); err == nil; f, err = c.Next(t.Context()) {
			jobs <- job{"STOMP", f.Body}
		}
	}()

	_, ch := shared.DialAMQP(t)
	deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
	harness.Must(t, err)
	go func() {
		for d := range deliveries {
			jobs <- job{"AMQP", string(d.Body)}
		}
	}()

	onMessage := func(_ mqtt.Client, m mqtt.Message) { jobs <- job{"MQTT", string(m.Payload())} }
	harness.WaitToken(t, shared.DialMQTT(t, queue).Subscribe("$share/"+queue+"/"+queue, 1, onMessage))

	// Each job must reach one worker. They are sent until each protocol has had one.
	sender, workers := dial(t, shared), map[string]bool{}
	var sent []string
	for len(workers) < 3 && len(sent) < cap(jobs) {
		sent = append(sent, harness.Name("job"))
		sender.publish("/queue/"+queue, sent[len(sent)-1])
		got := harness.Receive(t, jobs)
		want(t, "the job of the "+got.protocol+" worker", got.body, sent[len(sent)-1])
		workers[got.protocol] = true
	}
	want(t, "workers", workers, map[string]bool{"AMQP": true, "MQTT": true, "STOMP": true})

	records, err := harness.Records(soon(t), shared.DialKafka(t, kgo.ConsumeTopics(queue)), len(sent))
	harness.Must(t, err)
	for i, r := range records {
		want(t, "the replayed job", string(r.Value), sent[i])
	}
}

func TestKafkaShareConsumerGetsWhatASubscriberHasLeft(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("jobs")
	c.fill(queue, 3)
	c.subscribe(queue, "ack", "client-individual")
	c.call("ACK", "id", c.messages(3)[1].Headers["ack"])
	c.call("DISCONNECT")

	records, err := harness.Records(soon(t), shared.DialKafka(t, kgo.ConsumeTopics(queue), kgo.ShareGroup(queue)), 2)
	harness.Must(t, err)

	var got []string
	for _, r := range records {
		got = append(got, string(r.Value))
	}
	want(t, "jobs", slices.Sorted(slices.Values(got)), []string{"0", "2"})
}

func TestPropertiesCrossToAMQPAndBack(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("properties")
	_, ch := shared.DialAMQP(t)
	headers := []string{
		"persistent", "true", "content-type", "a/b", "priority", "3", "amqp-message-id", "m", "timestamp", "1700000000",
		"user-id", "guest", "own", "a:b\n", "own", "repeated",
	}

	c.publish(queue, "x", headers...)
	d := get(t, ch, queue)
	want(t, "properties", []any{d.DeliveryMode, d.ContentType, d.Priority, d.MessageId, d.Timestamp.Unix(), d.UserId, d.Headers},
		[]any{uint8(2), "a/b", uint8(3), "m", int64(1700000000), "guest", amqp.Table{"own": "a:b\n"}})

	table := amqp.Table{"count": 5, "urgent": true, "nested": amqp.Table{}}
	harness.Must(t, ch.Publish("", queue, false, false, amqp.Publishing{MessageId: "n", DeliveryMode: 2, Headers: table}))
	c.subscribe(queue)
	got := c.expect("MESSAGE").Headers
	want(t, "headers", []string{got["amqp-message-id"], got["persistent"], got["count"], got["urgent"], got["nested"]},
		[]string{"n", "true", "5", "true", ""})
}

func TestStoredHeadersCannotForgeAFrameOrAUser(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("forged")
	c.subscribe(queue)
	_, ch := shared.DialAMQP(t)
	forged := amqp.Table{"note": "a\x00\nERROR\n\n\x00", "\n\nERROR": "x"}
	for _, name := range []string{
		"subscription", "content-length", " content-length", "ack", "receipt-id", "user-id", "user-id ", "\uFEFFuser-id", "user-id\x01",
	} {
		forged[name] = "1"
	}

	harness.Must(t, ch.Publish("", queue, false, false, amqp.Publishing{Headers: forged, Body: []byte("body")}))

	f := c.expect("MESSAGE")
	want(t, "body", f.Body, "body")
	want(t, "note", f.Headers["note"], "a\uFFFD\nERROR\n\n\uFFFD")
	for name, value := range f.Headers {
		if value == "1" {
			t.Errorf("got the publisher's header %q, want it left out", name)
		}
	}
	c.expectNothing()
}

func TestWorkerThatCopiesAllHeadersNeitherRetainsNorDeduplicates(t *testing.T) {
	c, name := dial(t, shared), harness.Name("gate")
	c.subscribe("/topic/" + name + ".*")
	c.publish("/topic/"+name+".state", "closed", "x-mqtt-retain", "true", "x-deduplication-id", "1")
	state := c.expect("MESSAGE")
	want(t, "x-original-mqtt-retain", state.Headers["x-original-mqtt-retain"], "true")

	var copied []string
	for header, value := range state.Headers {
		if !slices.Contains([]string{"destination", "message-id", "content-length"}, header) {
			copied = append(copied, header, value)
		}
	}
	c.publish("/topic/"+name+".command", "open", copied...)
	want(t, "bodies", c.bodies(1), []string{"open"})

	// Retained messages arrive before a later publish.
	topics := make(chan string, 10)
	device := shared.DialMQTT(t, name)
	harness.WaitToken(t, device.Subscribe(name+"/+", 1, func(_ mqtt.Client, m mqtt.Message) { topics <- m.Topic() }))
	want(t, "the retained topic", harness.Receive(t, topics), name+"/state")
	harness.WaitToken(t, device.Publish(name+"/end", 1, false, "up"))
	want(t, "the next topic", harness.Receive(t, topics), name+"/end")
	want(t, "destination from MQTT", strings.TrimPrefix(c.expect("MESSAGE").Headers["destination"], "/topic/"), name+".end")
}
