package quota

import (
	"errors"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/harness"
)

// newReader creates a user who may only read.
func (v tenant) newReader() tenant {
	v.t.Helper()
	u := v.newUser("")
	v.api().Must(v.t, "PUT", "permissions/"+v.name+"/"+u.user, object{"configure": "", "write": "", "read": ".*"})
	return u
}

// awaitAMQPRefusal publishes on a new channel and waits until the broker closes that.
func awaitAMQPRefusal(t *testing.T, conn *amqp.Connection, size int) {
	t.Helper()
	ch, err := conn.Channel()
	harness.Must(t, err)
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, ch.Publish("amq.topic", "q", false, false, amqp.Publishing{Body: make([]byte, size)}))
	if got := harness.Receive(t, closed); got == nil || got.Code != amqp.AccessRefused {
		t.Fatalf("the channel ended with %v, want code %d", got, amqp.AccessRefused)
	}
}

// awaitMQTTRefusal publishes on a new connection and waits for the acknowledgement of the dropped message.
func awaitMQTTRefusal(v tenant, size int) {
	v.t.Helper()
	c := v.mqtt()
	harness.WaitToken(v.t, c.Publish("q", 1, false, make([]byte, size)))
	c.Disconnect(0)
}

// At one byte per second, each of the refused publishes would stop the tenant for minutes.
func TestPublishesWithoutPermissionLeaveTheRateToOthers(t *testing.T) {
	v := newTenant(t, shared, object{"max-byte-rate": 1})
	v.api().Must(t, "PUT", "queues/"+v.name+"/q", object{"durable": true})
	reader := v.newReader()
	device := v.newUser("management")
	v.api().Must(t, "PUT", "topic-permissions/"+v.name+"/"+device.user, object{"exchange": "amq.topic", "write": "^own$", "read": ".*"})
	for _, u := range []tenant{reader, device} {
		conn, _ := u.amqp()
		awaitAMQPRefusal(t, conn, 20_000)
		awaitMQTTRefusal(u, 1000)
		awaitMQTTRefusal(u, 1_000_000)
	}
	record := &kgo.Record{Topic: "q", Value: make([]byte, 20_000)}
	if err := reader.kafka(kgo.DisableIdempotentWrite()).ProduceSync(t.Context(), record).FirstErr(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("produce: got %v, want %v", err, kerr.TopicAuthorizationFailed)
	}
	message := object{"routing_key": "q", "payload": "x", "payload_encoding": "string", "properties": object{}}
	if status, body := device.api().Call(t, "POST", "exchanges/"+v.name+"/amq.topic/publish", message); status != http.StatusUnauthorized {
		t.Errorf("HTTP publish without the topic permission: got %d %s, want 401", status, body)
	}
	if status, _, body := v.publishHTTP("q"); status != http.StatusOK {
		t.Errorf("permitted publish after the refused ones: got %d %s, want 200", status, body)
	}
}

func TestPublishesWithoutPermissionAreSlowed(t *testing.T) {
	const rate = 10_000
	conn, _ := newTenant(t, shared, object{"max-byte-rate": rate}).newReader().amqp()
	begin := time.Now()
	awaitAMQPRefusal(t, conn, rate+rate/2) // the burst and half a second
	awaitAMQPRefusal(t, conn, 0)
	if got, want := time.Since(begin), time.Second/2; got < want {
		t.Errorf("two refused publishes took %v, want at least %v", got, want)
	}
}

// Otherwise a client could gain the permission before it commits, and its tenant would not be charged.
func TestPublishWithoutPermissionIsRefusedBeforeTheCommit(t *testing.T) {
	conn, _ := newTenant(t, shared, object{"max-byte-rate": 10_000}).newReader().amqp()
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Tx())
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, ch.Publish("amq.topic", "q", false, false, amqp.Publishing{Body: []byte("x")}))
	if got := harness.Receive(t, closed); got == nil || got.Code != amqp.AccessRefused {
		t.Errorf("the channel ended with %v, want code %d", got, amqp.AccessRefused)
	}
}
