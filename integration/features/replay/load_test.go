package replay

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
)

func TestLoadStopsAtTheLineOfABadMessage(t *testing.T) {
	s := start(t, "q")
	const good = `{"payload":"a"}`
	for input, want := range map[string]string{
		good + "\n\n" + `{"payload":"a","truncated":true}`:  "line 3: the payload was cut short",
		"\uFEFF" + good + "\r\n" + `{"payload":{"id":1}}`:   "line 2: payload must not be a JSON object",
		"[\n" + good + ",\n" + `{"payload":a}]`:             "line 3: invalid character",
		good + "\n" + `{"payload":"ab","payload_bytes":3}`:  "line 2: the payload has 2 bytes",
		good + "\n" + `{"payload":"a","headers":["k","v"]}`: "line 2: headers must not be a JSON array",
		"[\n" + good:             "line 2: ",
		"[" + good + "]\n[]\n{}": "line 3: the message has no payload",
		good + "\n" + `{"payload":"","properties":{"priority":""}}`: "line 2: ",
		good + "\n" + "{\"payload\":\"M\xfcller\"}":                 "line 2: the text is not UTF-8",
	} {
		s.expect(false, input, "pub --json q", want, "confirmed before it: 1 message")
	}

	s.expectPayloads("a a a a a a a a a", "q")
}

func TestLoadHasOnlyAPublishersRightsAndFollowsEdits(t *testing.T) {
	s := start(t, "from", "to", "bystander")
	harness.PublishConfirmed(t, s.ch, "", "from", amqp.Publishing{Headers: amqp.Table{"n": int16(7), "CC": []any{"bystander"}}})
	exported := strings.Replace(s.run("", "sub", "from", "--count", "1", "-o", "json"), `"n":7`, `"n":8`, 1)
	forged := `{"payload":"b","properties":{"user_id":"ann","headers":{"x-death":[],"x-mqtt-topic":"a/b","mq.publisher.user":"ann"}}}`

	s.run(exported+forged, "pub", "--json", "to", "--content-type", "text/plain")

	if d := s.take("to"); !reflect.DeepEqual(d.Headers, amqp.Table{"n": int64(8)}) || d.ContentType != "text/plain" {
		t.Errorf("got the headers %v and the type %q, want only the edited header and text/plain", d.Headers, d.ContentType)
	}
	if d := s.take("to"); len(d.Headers) > 0 || d.UserId != "" {
		t.Errorf("got the headers %v and the user %q, want none", d.Headers, d.UserId)
	}
}

func TestLoadOverMQTTKeepsEachTopic(t *testing.T) {
	s := start(t, "log")
	s.bind("log", "amq.topic", "#")
	s.run("", "pub", "-p", "mqtt", "v1.0/a", "one", "--content-type", "text/plain")
	s.run("", "pub", "-p", "mqtt", "v1.0/b", "two", "-H", "unit=kWh")

	s.run(s.export("log"), "pub", "--json", "-p", "mqtt")

	s.expectPayloads("one one", "log", "--mqtt-topic", "v1.0/a", "--header", "content-type=text/plain")
	s.expectPayloads("two two", "log", "--mqtt-topic", "v1.0/b", "--header", "unit=kWh")
}

func TestExportHasRepeatedHeadersAndNoAbortedRecords(t *testing.T) {
	s := start(t)
	s.run("", "topic", "create", "from", "--partitions", "1")
	headers := []kgo.RecordHeader{{Key: "z", Value: []byte("1")}, {Key: "z", Value: []byte("\xfe")}}
	producer := s.DialKafka(t, kgo.TransactionalID("producer"))
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		harness.Must(t, producer.BeginTransaction())
		r := &kgo.Record{Topic: "from", Value: fmt.Append(nil, end), Headers: headers}
		harness.Must(t, producer.ProduceSync(t.Context(), r).FirstErr())
		harness.Must(t, producer.EndTransaction(t.Context(), end))
	}

	for target, export := range map[string]string{
		"searched": s.export("from"),
		"fetched":  s.run("", "sub", "-p", "kafka", "from", "--until", "0s", "-o", "json"),
	} {
		s.run(export, "pub", "--json", "-p", "kafka", target)

		s.expectPayloads("true", target)
		records, err := harness.Records(t.Context(), s.DialKafka(t, kgo.ConsumeTopics(target)), 1)
		harness.Must(t, err)
		got := slices.DeleteFunc(records[0].Headers, func(h kgo.RecordHeader) bool { return h.Key != "z" })
		if !reflect.DeepEqual(got, headers) {
			t.Errorf("%s: got the headers %q, want %q", target, got, headers)
		}
	}
}

func TestLoadNamesTheLineThatTheBrokerRefuses(t *testing.T) {
	s := start(t, "q")
	s.bind("q", "amq.direct", "bound")
	const routed, unroutable = `{"routing_key":"bound","payload":"a"}`, `{"routing_key":"other","payload":"b"}`

	s.expect(false, routed+"\n"+unroutable+"\n"+routed, "pub --json --exchange amq.direct",
		"after 1 confirmed", "line 2: no queue is bound", "some may be stored")
}

func TestLoadNamesOnlyTheFieldsThatNoExportHas(t *testing.T) {
	s := start(t, "from", "to")
	s.run("", "pub", "from", "job")
	s.run("", "pub", "-p", "mqtt", "--retain", "lamps/1", "on")
	got := s.API().Must(t, "POST", "queues/%2F/from/get", `{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}`)
	exports := got + s.export("from") + s.run("", "retained", "list", "-o", "json") + s.run("", "find", "--text", "job", "-o", "json") +
		s.run("", "sub", "-p", "kafka", "from", "--until", "0s", "-o", "json")

	if _, all, err := s.try(exports, "pub", "--json", "to"); err != nil || all != "" {
		t.Errorf("got %q and the error %v, want neither", all, err)
	}
	s.expect(true, `{"payload":"a","header":{}}`, "pub --json to", `line 1: unknown field "header"`)
	cut := s.API().Must(t, "POST", "queues/%2F/from/get", `{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto", "truncate": 2}`)
	s.expect(false, cut, "pub --json to", "cut short")
}

func TestPublishToAMissingQueueFails(t *testing.T) {
	s := start(t, "deleted")
	s.run("", "queue", "delete", "deleted", "--yes")
	s.run("", "topic", "create", "events")

	s.expect(false, `{"payload":"a"}`, "pub --json deleted", `queue "deleted" does not exist`)
	s.expect(false, "", "pub deleted a", `queue "deleted" does not exist`)
	for _, name := range []string{"provisional", "provisional", "events"} {
		s.expect(true, "a\nb\n", "pub "+name)
	}
	s.expectPayloads("a b a b", "provisional")
	s.expectPayloads("a b", "events")
}

func TestLoadChecksEachQueueThatItsLinesName(t *testing.T) {
	s := start(t, "declared", "deleted")
	s.run("", "queue", "delete", "deleted", "--yes")
	lines := func(queues ...string) (text string) {
		for _, queue := range queues {
			text += fmt.Sprintf(`{"routing_key":%q,"payload":"a"}`+"\n", queue)
		}
		return text
	}

	s.run(lines("declared", "new", "declared", "new"), "pub", "--json", "")
	s.expectPayloads("a a", "declared")
	s.expectPayloads("a a", "new")

	_, out, err := s.try(lines("new", "deleted"), "pub", "--json", "")
	if err == nil || !strings.Contains(out, `line 2: queue "deleted" does not exist`) {
		t.Errorf("got %q and the error %v, want a failure at line 2", out, err)
	}
}

func TestLoadKeepsThePartitionsThatTheTargetHas(t *testing.T) {
	const partitions = 4
	s := start(t)
	s.run("", "topic", "create", "accounts", "--partitions", fmt.Sprint(partitions))
	var input strings.Builder
	for partition := range partitions + 2 {
		fmt.Fprintf(&input, `{"key":"same","partition":%d,"payload":"%[1]d"}`, partition)
	}

	s.run(input.String(), "pub", "--json", "-p", "kafka", "accounts")

	records, err := harness.Records(t.Context(), s.DialKafka(t, kgo.ConsumeTopics("accounts")), partitions+2)
	harness.Must(t, err)
	for _, r := range records {
		if was, _ := strconv.Atoi(string(r.Value)); was < partitions && int(r.Partition) != was {
			t.Errorf("got the partition %d, want %d", r.Partition, was)
		}
	}
}

func TestLoadKeepsAMQP10BodiesAndTheirOrder(t *testing.T) {
	s := start(t, "from", "to")
	_, session, err := s.OpenAMQP10(t, "guest", "guest")
	harness.Must(t, err)
	sender, err := session.NewSender(t.Context(), "/queues/from", nil)
	harness.Must(t, err)
	subject := &amqp10.MessageProperties{Subject: new("reading"), GroupSequence: new(uint32(3))}
	sent := []*amqp10.Message{
		{Value: "text"},
		{Data: [][]byte{{0xff}}},
		{Value: map[string]any{"kwh": int32(7)}, Properties: subject},
		{Value: []byte("binary")},
		{Sequence: [][]any{{int64(1)}, {"two"}}},
		{Data: [][]byte{{1}, {2}}, Properties: subject},
	}
	for _, m := range sent {
		harness.Must(t, harness.SendAccepted(t.Context(), sender, m))
	}
	receiver, err := session.NewReceiver(t.Context(), "/queues/to", nil)
	harness.Must(t, err)

	searched := s.export("from")
	received := s.run("", "sub", "-p", "amqp10", "from", "--count", fmt.Sprint(len(sent)), "-o", "json")
	for _, export := range []string{searched, received} {
		for _, command := range []string{"pub --json to", "pub --json -p amqp10 to"} {
			s.expect(true, export, command)
			for i, want := range sent {
				got, err := receiver.Receive(t.Context(), nil)
				harness.Must(t, err)
				harness.Must(t, receiver.AcceptMessage(t.Context(), got))
				hasProperties := want.Properties == nil || reflect.DeepEqual(got.Properties, want.Properties)
				hasBody := reflect.DeepEqual([]any{got.Value, got.Data, got.Sequence}, []any{want.Value, want.Data, want.Sequence})
				if !hasProperties || !hasBody {
					t.Errorf("%s, message %d: got %+v, want %+v", command, i, got, want)
				}
			}
		}
	}
}

// generator draws the parts of messages.
type generator struct{ *rand.Rand }

func (g generator) bytes() []byte {
	b := make([]byte, 1+g.IntN(20))
	for i := range b {
		b[i] = byte(g.UintN(256))
	}
	return b
}

func (g generator) text() string {
	return []string{"plain", "Müller", `"<\>`, "12", "YQ=="}[g.IntN(5)] + strconv.Itoa(g.IntN(100))
}

func (g generator) scalar() any {
	values := []any{
		g.text(), g.bytes(), []byte(g.text()), true, int8(g.Int()), int16(g.Int()), g.Int32(), g.Int64(), g.Float32(),
		float64(g.IntN(9)), time.Unix(g.Int64N(1<<31), 0),
	}
	return values[g.IntN(len(values))]
}

func (g generator) table(depth int) amqp.Table {
	table := amqp.Table{"scalar": g.scalar(), "void": nil, "decimal": amqp.Decimal{Scale: 2, Value: g.Int32()}}
	if depth > 0 {
		table["nested"] = []any{g.scalar(), g.table(depth - 1)}
	}
	return table
}

// publishRandom sends count messages over each protocol to a queue that is bound to the MQTT topics ev/#.
func (s *site) publishRandom(g generator, queue string, count int) {
	t := s.t
	_, session, err := s.OpenAMQP10(t, "guest", "guest")
	harness.Must(t, err)
	sender, err := session.NewSender(t.Context(), "/queues/"+queue, nil)
	harness.Must(t, err)
	producer, device := s.DialKafka(t), s.DialMQTT(t, "device")

	for range count {
		harness.PublishConfirmed(t, s.ch, "amq.topic", "ev."+g.text(), amqp.Publishing{
			Body:          g.bytes(),
			Headers:       g.table(g.IntN(3)),
			ContentType:   g.text(),
			CorrelationId: string(g.bytes()),
			MessageId:     g.text(),
			ReplyTo:       g.text(),
			UserId:        "guest",
			Expiration:    "3600000",
			Priority:      uint8(g.IntN(10)),
			DeliveryMode:  uint8(1 + g.IntN(2)),
			Timestamp:     time.Unix(1+g.Int64N(1<<31), 0),
		})
		harness.Must(t, harness.SendAccepted(t.Context(), sender, &amqp10.Message{
			Header:                &amqp10.MessageHeader{Durable: true, Priority: 4},
			Data:                  [][]byte{g.bytes()},
			Properties:            &amqp10.MessageProperties{MessageID: g.text()},
			ApplicationProperties: map[string]any{"scalar": g.scalar()},
		}))
		harness.WaitToken(t, device.Publish("ev/v1.0/"+g.text(), 1, false, g.bytes()))
		harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{
			Topic:   queue,
			Key:     g.bytes(),
			Value:   [][]byte{nil, g.bytes(), []byte(g.text())}[g.IntN(3)],
			Headers: []kgo.RecordHeader{{Key: "binary", Value: g.bytes()}, {Key: "null"}, {Key: "content-type", Value: []byte(g.text())}},
		}).FirstErr())
	}
}

// seen is what consumers get of a message, without what a copy may change.
type seen struct {
	key, value []byte
	delivery   amqp.Delivery
}

// read returns the messages of a queue as a Kafka consumer and an AMQP consumer get them.
func (s *site) read(queue string, count int) []seen {
	records, err := harness.Records(s.t.Context(), s.DialKafka(s.t, kgo.ConsumeTopics(queue)), count)
	harness.Must(s.t, err)

	list := make([]seen, count)
	for i := range list {
		d := s.take(queue)
		d.Acknowledger, d.DeliveryTag, d.MessageCount, d.Redelivered, d.Exchange, d.RoutingKey = nil, 0, 0, false, "", ""
		if _, isFromKafka := d.Headers["null"]; isFromKafka { // its record time starts again
			d.Timestamp = time.Time{}
		}
		for _, name := range []string{"x-replayed", "x-first-timestamp", "timestamp_in_ms", "x-mqtt-topic", "x-kafka-key"} {
			delete(d.Headers, name)
		}
		if len(d.Headers) == 0 {
			d.Headers = nil
		}
		list[i] = seen{key: records[i].Key, value: records[i].Value, delivery: d}
	}
	return list
}

func TestRandomMessagesComeBackEqual(t *testing.T) {
	const each, protocols = 25, 4
	const count = each * protocols
	s := start(t, "from", "replayed", "searched", "drained", "fetched")
	s.bind("from", "amq.topic", "ev.#")
	s.publishRandom(generator{rand.New(rand.NewPCG(seeds.Draw(t), 0))}, "from", each)

	s.run("", "queue", "replay", "from", "replayed")
	s.run(s.export("from"), "pub", "--json", "searched")
	fetched := s.run("", "sub", "-p", "kafka", "from", "--from-beginning", "--count", fmt.Sprint(count), "-o", "json")
	s.run(fetched, "pub", "--json", "-p", "kafka", "fetched")
	s.run(s.run("", "sub", "from", "--count", fmt.Sprint(count), "-o", "json"), "pub", "--json", "drained")

	s.run("", "group", "rewind", "from", "start")
	originals := s.read("from", count)
	for _, queue := range []string{"replayed", "searched", "drained", "fetched"} {
		for i, got := range s.read(queue, count) {
			want := originals[i]
			isFromMQTT, isFromKafka := i%protocols == protocols-2, i%protocols == protocols-1
			isFromAMQP := !isFromKafka && !isFromMQTT
			switch {
			case queue == "fetched" && !isFromKafka: // a Kafka producer cannot set the types and properties of AMQP
				got.delivery = want.delivery
			case queue == "drained" && isFromAMQP, queue == "searched" && string(want.key) == "from": // it had no key of its own
				got.key = want.key
			}
			if want.value == nil && (queue == "searched" || queue == "drained") { // over AMQP, a tombstone is a header
				got.value = nil
			}
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("message %d in %s:\ngot  %#v\nwant %#v", i, queue, got, want)
			}
		}
	}
}
