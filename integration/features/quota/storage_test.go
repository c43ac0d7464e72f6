package quota

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	storedLimit = 1 << 20
	messageSize = 50_000
)

func newSmallTenant(t *testing.T) tenant {
	t.Helper()
	return newTenant(t, shared, object{"max-stored-bytes": storedLimit})
}

// fill publishes until the broker refuses, and returns the number of accepted messages.
func fill(t *testing.T, ch *amqp.Channel, exchange, key string, p amqp.Publishing) (n int) {
	t.Helper()
	p.Body = make([]byte, messageSize)
	for ; confirmed(t, ch, exchange, key, p); n++ {
		if n == 1000 {
			t.Fatalf("%d messages of %d bytes were accepted, want a refusal", n, messageSize)
		}
	}
	return n
}

func awaitRoom(t *testing.T, ch *amqp.Channel, queue string) {
	t.Helper()
	wait.For(t, "a publish to be accepted", func() bool { return confirmed(t, ch, "", queue, amqp.Publishing{}) })
}

func TestFullTenantIsRefusedAndItsConsumersFreeIt(t *testing.T) {
	v, neighbor := newSmallTenant(t), newSmallTenant(t)
	conn, ch := v.amqp()
	harness.Declare(t, ch, "q")
	n := fill(t, ch, "", "q", amqp.Publishing{})
	if stored := n * messageSize; stored < storedLimit-messageSize || stored > 2*storedLimit {
		t.Errorf("stored %d bytes before the refusal, want about %d", stored, storedLimit)
	}

	unconfirmed, err := conn.Channel()
	harness.Must(t, err)
	closed := unconfirmed.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, unconfirmed.Publish("", "q", false, false, amqp.Publishing{}))
	if e := harness.Receive(t, closed); e.Code != amqp.PreconditionFailed || !strings.Contains(e.Reason, "max-stored-bytes") {
		t.Errorf("AMQP without confirms: got %v, want 406 with the quota's name", e)
	}
	if tok := v.mqtt().Publish("q", 1, false, "x"); !tok.WaitTimeout(harness.Timeout) || tok.Error() == nil {
		t.Error("MQTT 3: the publish did not fail")
	}

	socket, err := net.Dial("tcp", shared.MQTT)
	harness.Must(t, err)
	defer socket.Close()
	v5 := paho.NewClient(paho.ClientConfig{Conn: socket})
	_, err = v5.Connect(t.Context(), &paho.Connect{
		ClientID:   "v5",
		CleanStart: true,
		Username: v.name +
			":guest",
		UsernameFlag: true,
		Password:     []byte("guest"),
		PasswordFlag: true,
	})
	harness.Must(t, err)

	if ack, err := v5.Publish(t.Context(), &paho.Publish{Topic: "q", QoS: 1}); ack == nil || ack.ReasonCode != 0x97 {
		t.Errorf("MQTT 5: got %+v, %v; want 0x97", ack, err)
	}

	if ack, err := v5.Publish(t.Context(), &paho.Publish{Topic: "not/stored", QoS: 1}); err != nil {
		t.Errorf("MQTT 5, a message that is not stored: got %+v, %v; want success", ack, err)
	}
	if err := v.kafka().ProduceSync(t.Context(), &kgo.Record{Topic: "q"}).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("Kafka: got %v, want POLICY_VIOLATION", err)
	}
	if status, _, body := v.publishHTTP("q"); status != http.StatusInsufficientStorage ||
		!strings.Contains(string(body), "max-stored-bytes") {
		t.Errorf("HTTP: got %d %s, want 507 with the quota's name", status, body)
	}

	_, other := neighbor.amqp()
	harness.PublishConfirmed(t, other, "", "q", amqp.Publishing{})

	reader := v.kafka(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("q"), kgo.DisableAutoCommit())
	records, err := harness.Records(t.Context(), reader, 1)
	harness.Must(t, err)
	harness.Must(t, reader.CommitRecords(t.Context(), records...))

	deliveries, err := ch.Consume("q", "", false, false, false, false, nil)
	harness.Must(t, err)
	for range n {
		harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	}
	awaitRoom(t, ch, "q")
}

func TestEverythingThatATenantStoresCounts(t *testing.T) {
	slow.Skip(t)
	queue := func(durable, exclusive bool, args amqp.Table) func(*testing.T, tenant, *amqp.Channel) {
		return func(t *testing.T, _ tenant, ch *amqp.Channel) {
			_, err := ch.QueueDeclare("q", durable, false, exclusive, false, args)
			harness.Must(t, err)
			fill(t, ch, "", "q", amqp.Publishing{})
		}
	}
	for name, store := range map[string]func(*testing.T, tenant, *amqp.Channel){
		"stream":          queue(true, false, amqp.Table{"x-queue-type": "stream"}),
		"exclusive queue": queue(false, true, nil),
		"Kafka topic": func(t *testing.T, v tenant, _ *amqp.Channel) {
			c := v.kafka()
			wait.For(t, "a refusal", func() bool {
				return c.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, 4*messageSize)}).FirstErr() != nil
			})
		},
		"exchange log": func(t *testing.T, v tenant, ch *amqp.Channel) {
			harness.Must(t, ch.ExchangeDeclare("x", "fanout", true, false, false, false, nil))
			v.api().Must(t, "PUT", "exchanges/"+v.name+"/x/log", object{})
			fill(t, ch, "x", "", amqp.Publishing{})
		},
		"delayed messages": func(t *testing.T, _ tenant, ch *amqp.Channel) {
			harness.Must(t, ch.ExchangeDeclare("x", "x-delayed-message", true, false, false, false,
				amqp.Table{"x-delayed-type": "fanout"}))
			fill(t, ch, "x", "", amqp.Publishing{Headers: amqp.Table{"x-delay": int32(3_600_000)}})
		},
		"scheduled messages": func(t *testing.T, _ tenant, ch *amqp.Channel) {
			_, err := ch.QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
			harness.Must(t, err)
			fill(t, ch, "", "jobs", amqp.Publishing{Headers: amqp.Table{"x-opt-delivery-time": time.Now().Add(time.Hour)}})
		},
		"offline session": func(t *testing.T, v tenant, ch *amqp.Channel) {
			persistent := func(o *mqtt.ClientOptions) { o.SetClientID("device").SetCleanSession(false) }
			device := v.mqtt(persistent)
			harness.WaitToken(t, device.Subscribe("cmd", 1, nil))
			device.Disconnect(1000)
			fill(t, ch, "amq.topic", "cmd", amqp.Publishing{DeliveryMode: amqp.Persistent})
			v.mqtt(persistent, func(o *mqtt.ClientOptions) { o.SetDefaultPublishHandler(func(mqtt.Client, mqtt.Message) {}) })
			awaitRoom(t, ch, "q")
			fill(t, ch, "", "q", amqp.Publishing{})
		},
		"retained messages": func(t *testing.T, v tenant, _ *amqp.Channel) {
			c := v.mqtt()
			for i := 0; i < 100 && c.IsConnectionOpen(); i++ {
				c.Publish(fmt.Sprint("r/", i), 1, true, make([]byte, messageSize)).WaitTimeout(harness.Timeout)
			}
			harness.WaitToken(t, v.mqtt().Publish("r/0", 1, true, "")) // a deletion is not refused
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newSmallTenant(t)
			_, ch := v.amqp()
			store(t, v, ch)
			if got := v.usage("max-stored-bytes"); got < storedLimit-2*messageSize || got > 3*storedLimit {
				t.Errorf("stored bytes: got %d, want about %d", got, storedLimit)
			}
		})
	}
}

func TestDefaultHistoryIsTrimmedButRetentionIsKept(t *testing.T) {
	v := newSmallTenant(t)
	_, ch := v.amqp()
	harness.Declare(t, ch, "default")
	_, err := ch.QueueDeclare("explicit", true, false, false, false, amqp.Table{"x-retention": int32(3_600_000)})
	harness.Must(t, err)
	pass := func(queue string) bool {
		if !confirmed(t, ch, "", queue, amqp.Publishing{Body: make([]byte, messageSize)}) {
			return false
		}
		_, _, err := ch.Get(queue, true)
		harness.Must(t, err)
		return true
	}

	first := func(topic string) int64 {
		c := v.kafka(kgo.ConsumeTopics(topic))
		defer c.Close()
		records, err := harness.Records(t.Context(), c, 1)
		harness.Must(t, err)
		return records[0].Offset
	}

	const messages = 3 * storedLimit / messageSize
	for i := range messages {
		if !pass("default") {
			t.Fatalf("message %d was refused although the queue has only history", i)
		}
	}

	wait.AtLeast(t, "the history to be trimmed", messages*2/3, func() int64 { return first("default") })
	for i := 0; pass("explicit"); i++ {
		if i == messages {
			t.Fatal("no publish was refused although the retention exceeds the quota")
		}
	}

	if got := first("explicit"); got != 0 {
		t.Errorf("first offset of the queue with a retention: got %d, want 0", got)
	}
}

func TestDeadLettersAndTransactionMarkersPassInAFullTenant(t *testing.T) {
	v := newSmallTenant(t)
	_, ch := v.amqp()
	harness.Declare(t, ch, "dead")
	_, err := ch.QueueDeclare("q", true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})
	harness.Must(t, err)
	producer := v.kafka(kgo.TransactionalID("tx"))
	harness.Must(t, producer.BeginTransaction())
	harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
	fill(t, ch, "", "q", amqp.Publishing{})

	harness.Must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
	d, _, err := ch.Get("q", false)
	harness.Must(t, err)
	harness.Must(t, d.Reject(false))
	dead, err := ch.Consume("dead", "", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, dead)
}

func TestShovelsAndRoutesWaitForAFullTenant(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	v, source := newSmallTenant(t), newTenant(t, shared, object{})

	_, ch := v.amqp()
	_, from := source.amqp()
	harness.Declare(t, ch, "shoveled")
	harness.Declare(t, ch, "routed", "routed")
	harness.Declare(t, from, "q")
	const n = 5
	producer := v.kafka()
	for i := range n {
		harness.PublishConfirmed(t, from, "", "q", amqp.Publishing{Body: []byte{byte(i)}})
		harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte{byte(i)}}).FirstErr())
	}

	fill(t, ch, "", "ballast", amqp.Publishing{})
	v.limit(object{"max-stored-bytes": storedLimit / 4}) // a route stops at twice the quota
	v.api().Must(t, "PUT", "parameters/shovel/"+v.name+"/s", object{"value": object{
		"src-uri":    "amqp:///" + source.name,
		"src-queue":  "q",
		"dest-uri":   "amqp:///" + v.name,
		"dest-queue": "shoveled",
	}})

	v.api().Must(t, "PUT", "routes/"+v.name+"/r", object{
		"topic":          "t",
		"exchange":       "amq.topic",
		"template":       "routed",
		"from_beginning": true,
	})

	for _, path := range []string{"shovels/" + v.name, "routes/" + v.name} {
		wait.Contains(t, path+" to name the quota", "max-stored-bytes", func() string {
			return string(v.api().Must(t, "GET", path, nil))
		})
	}
	v.api().Must(t, "DELETE", "queues/"+v.name+"/ballast", nil)

	for _, queue := range []string{"shoveled", "routed"} {
		deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
		harness.Must(t, err)
		for i := range n {
			if d := harness.Receive(t, deliveries); d.Body[0] != byte(i) {
				t.Fatalf("%s: got message %d, want %d", queue, d.Body[0], i)
			}
		}
	}
}
