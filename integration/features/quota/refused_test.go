package quota

import (
	"errors"
	"math"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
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
	awaitRefusalOf(t, conn, "amq.topic", "q", amqp.Publishing{Body: make([]byte, size)})
}

func awaitRefusalOf(t *testing.T, conn *amqp.Connection, exchange, key string, p amqp.Publishing) {
	t.Helper()
	ch, err := conn.Channel()
	harness.Must(t, err)
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, ch.Publish(exchange, key, false, false, p))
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
	v.api().Must(t, "PUT", "topic-permissions/"+v.name+"/"+device.user, object{
		"exchange": "amq.topic",
		"write":    "^own$",
		"read":     ".*",
	})

	for _, u := range []tenant{reader, device} {
		conn, _ := u.amqp()
		awaitAMQPRefusal(t, conn, 20_000)
		awaitMQTTRefusal(u, 1000)
		awaitMQTTRefusal(u, 1_000_000)
	}

	record := &kgo.Record{Topic: "q", Value: make([]byte, 20_000)}
	if err := reader.kafka(kgo.DisableIdempotentWrite()).ProduceSync(t.Context(), record).
		FirstErr(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("produce: got %v, want %v", err, kerr.TopicAuthorizationFailed)
	}

	message := object{"routing_key": "q", "payload": "x", "payload_encoding": "string", "properties": object{}}
	if status, body := device.api().Call(t, "POST",
		"exchanges/"+v.name+"/amq.topic/publish", message); status != http.StatusUnauthorized {
		t.Errorf("HTTP publish without the topic permission: got %d %s, want 401", status, body)
	}
	if status, _, body := v.publishHTTP("q"); status != http.StatusOK {
		t.Errorf("permitted publish after the refused ones: got %d %s, want 200", status, body)
	}
}

// newDevice creates a user who may write to two exchanges, and at amq.topic only with some keys.
func (v tenant) newDevice(keys string) tenant {
	v.t.Helper()
	u := v.newUser("management")

	v.api().Must(v.t, "PUT", "permissions/"+v.name+"/"+u.user, object{
		"configure": "",
		"write":     `^(amq\.topic|hidden)$`,
		"read":      ".*",
	})

	v.api().Must(v.t, "PUT", "topic-permissions/"+v.name+"/"+u.user, object{"exchange": "amq.topic", "write": keys, "read": ".*"})
	return u
}

// publishMQTT5 publishes on a new connection, and checks the reason code of each PUBACK.
func publishMQTT5(v tenant, want byte, publishes ...*paho.Publish) {
	v.t.Helper()
	conn, err := net.Dial("tcp", v.at.MQTT)
	harness.Must(v.t, err)
	defer conn.Close()
	c := paho.NewClient(paho.ClientConfig{Conn: conn})
	_, err = c.Connect(v.t.Context(), &paho.Connect{
		ClientID:     harness.Name("client"),
		CleanStart:   true,
		UsernameFlag: true,
		Username: v.name +
			":" + v.user,
		PasswordFlag: true,
		Password:     []byte(v.user),
	})
	harness.Must(v.t, err)

	for _, p := range publishes {
		p.QoS = 1
		if ack, err := c.Publish(v.t.Context(), p); ack == nil || ack.ReasonCode != want {
			v.t.Fatalf("publish to %.20q: got %+v, %v; want reason %#x", p.Topic, ack, err, want)
		}
	}
}

// aliased returns a publish that defines a Topic Alias for q, and one that uses it and has so many
// bytes of correlation data.
func aliased(payload []byte, padding int) []*paho.Publish {
	alias := new(uint16(1))
	return []*paho.Publish{
		{Topic: "q", Properties: &paho.PublishProperties{TopicAlias: alias}},
		{Payload: payload, Properties: &paho.PublishProperties{TopicAlias: alias, CorrelationData: make([]byte, padding)}},
	}
}

func TestLargePublishByAliasCountsIfPermitted(t *testing.T) {
	for _, padding := range []int{0, math.MaxUint16} {
		v := newTenant(t, shared, object{"max-byte-rate": 1000})
		v.api().Must(t, "PUT", "queues/"+v.name+"/q", object{"durable": true})
		publishMQTT5(v, packets.PubackSuccess, aliased(make([]byte, 200_000), padding)...)
		if status, _, body := v.publishHTTP("q"); status != http.StatusTooManyRequests {
			t.Errorf("publish after a large one with %d bytes of properties: got %d %s, want 429", padding, status, body)
		}
	}
}

// Each case is refused for more than its exchange and routing key, or names its topic late. If it
// counted, it would stop the tenant for 20 s or more.
func TestLateRefusalsLeaveTheRateToOthers(t *testing.T) {
	large := make([]byte, 200_000)
	overAMQP := func(exchange, key string, headers amqp.Table) func(tenant) {
		return func(u tenant) {
			conn, _ := u.amqp()
			awaitRefusalOf(u.t.(*testing.T), conn, exchange, key, amqp.Publishing{Headers: headers, Body: large})
		}
	}

	byAlias := func(padding int) func(tenant) {
		return func(u tenant) { publishMQTT5(u, packets.PubackNotAuthorized, aliased(large, padding)...) }
	}
	for name, refuse := range map[string]func(tenant){
		"CC":                overAMQP("amq.topic", "own", amqp.Table{"CC": []any{"q"}}),
		"BCC":               overAMQP("amq.topic", "own", amqp.Table{"BCC": []any{"q"}}),
		"retain":            overAMQP("amq.topic", "key/only", amqp.Table{"x-mqtt-retain": true}),
		"internal exchange": overAMQP("hidden", "own", nil),
		"CC over HTTP": func(u tenant) {
			message := object{"routing_key": "own", "payload": strings.Repeat("x", len(large)), "payload_encoding": "string"}
			message["properties"] = object{"headers": object{"CC": []string{"q"}}}
			u.api().Expect(u.t, http.StatusUnauthorized, "POST", "exchanges/"+u.name+"/amq.topic/publish", message)
		},
		"MQTT alias":              byAlias(0),
		"MQTT alias after 64 KiB": byAlias(math.MaxUint16),
		"MQTT topic in several reads": func(u tenant) {
			publishMQTT5(u, packets.PubackNotAuthorized, &paho.Publish{Topic: strings.Repeat("q", 20_000), Payload: large})
		},
		"MQTT reply": func(u tenant) {
			publishMQTT5(u, packets.PubackNotAuthorized, &paho.Publish{Topic: "$reply-to/q", Payload: large})
		},
	} {
		t.Run(name, func(t *testing.T) {
			v := newTenant(t, shared, object{"max-byte-rate": 5000})
			v.api().Must(t, "PUT", "queues/"+v.name+"/q", object{"durable": true})
			v.api().Must(t, "PUT", "exchanges/"+v.name+"/hidden", object{"type": "fanout", "internal": true})
			refuse(v.newDevice(`^(own|key/only|\$reply-to.q)$`))
			if status, _, body := v.publishHTTP("q"); status != http.StatusOK {
				t.Errorf("permitted publish after the refused one: got %d %s, want 200", status, body)
			}
		})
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
