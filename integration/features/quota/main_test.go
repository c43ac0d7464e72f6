// Package quota tests the quotas of tenants and users against the real binary.
package quota

import (
	"context"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

type object = map[string]any

// tenant opens clients in one tenant, at one node, as a user whose password is its name.
type tenant struct {
	t          testing.TB
	at         harness.Addresses
	name, user string
}

// newTenant creates a tenant with quotas.
func newTenant(t testing.TB, at harness.Addresses, limits object) tenant {
	t.Helper()
	v := tenant{t, at, harness.Name("tenant"), "guest"}
	v.api().Must(t, "PUT", "vhosts/"+v.name, object{})
	v.limit(limits)
	return v
}

func (v tenant) limit(limits object) {
	v.t.Helper()
	v.api().Must(v.t, "PUT", "quotas", object{"vhost": v.name, "limits": limits})
}

// newUser creates a user with all permissions in the tenant.
func (v tenant) newUser(tags string) tenant {
	v.t.Helper()
	name := harness.Name("user")
	v.api().Must(v.t, "PUT", "users/"+name, object{"password": name, "tags": tags})
	v.api().Must(v.t, "PUT", "permissions/"+v.name+"/"+name, object{"configure": ".*", "write": ".*", "read": ".*"})
	v.user = name
	return v
}

func (v tenant) api() harness.API { return v.at.API().As(v.user, v.user) }

// row is an element of GET /api/quotas.
type row struct {
	VHost, User, Name string
	EachUser          bool `json:"each_user"`
	Limit, Usage      int64
}

func (v tenant) rows(path string) (rows []row) {
	v.t.Helper()
	v.api().Get(v.t, path, &rows)
	return rows
}

// usage returns the usage of one of the tenant's quotas.
func (v tenant) usage(name string) int64 {
	v.t.Helper()
	for _, r := range v.rows("quotas/" + v.name) {
		if r.Name == name && !r.EachUser {
			return r.Usage
		}
	}
	v.t.Fatalf("the tenant has no quota %s", name)
	return 0
}

func (v tenant) publishHTTP(queue string) (status int, header http.Header, response string) {
	v.t.Helper()
	message := object{"routing_key": queue, "payload": "x", "payload_encoding": "string", "properties": object{}}
	resp, err := v.api().Send("POST", "exchanges/"+v.name+"/amq.default/publish", message)
	harness.Must(v.t, err)
	return resp.Status, resp.Header, resp.Body
}

func (v tenant) openAMQP() (*amqp.Connection, error) {
	conn, err := amqp.Dial("amqp://" + v.user + ":" + v.user + "@" + v.at.AMQP + "/" + v.name)
	if err == nil {
		v.t.Cleanup(func() { _ = conn.CloseDeadline(time.Now().Add(100 * time.Millisecond)) })
	}
	return conn, err
}

// amqp returns a new connection with a channel in confirm mode.
func (v tenant) amqp() (*amqp.Connection, *amqp.Channel) {
	v.t.Helper()
	conn, err := v.openAMQP()
	harness.Must(v.t, err)
	ch, err := conn.Channel()
	harness.Must(v.t, err)
	harness.Must(v.t, ch.Confirm(false))
	return conn, ch
}

func (v tenant) mqttLogin(o *mqtt.ClientOptions) {
	o.SetUsername(v.name + ":" + v.user).SetPassword(v.user)
}

func (v tenant) mqtt(set ...func(*mqtt.ClientOptions)) mqtt.Client {
	v.t.Helper()
	return v.at.DialMQTT(v.t, harness.Name("client"), append(set, v.mqttLogin)...)
}

func (v tenant) kafka(opts ...kgo.Opt) *kgo.Client {
	v.t.Helper()
	login := kgo.SASL(plain.Auth{User: v.name + ":" + v.user, Pass: v.user}.AsMechanism())
	return v.at.DialKafka(v.t, append(opts, login, kgo.ProducerBatchCompression(kgo.NoCompression()))...)
}

// confirmed publishes a message and reports whether the broker accepted it.
func confirmed(t testing.TB, ch *amqp.Channel, exchange, key string, p amqp.Publishing) bool {
	t.Helper()
	c, err := ch.PublishWithDeferredConfirm(exchange, key, false, false, p)
	harness.Must(t, err)
	harness.Receive(t, closedAsValue(c.Done()))
	return c.Acked()
}

func closedAsValue(done <-chan struct{}) <-chan bool {
	value := make(chan bool, 1)
	go func() {
		<-done
		value <- true
	}()
	return value
}

// flood publishes to the topic "flood" as fast as the broker answers.
type flood struct {
	stop              context.CancelFunc
	ctx               context.Context
	running           sync.WaitGroup
	payload           []byte
	accepted, refused [3]atomic.Int64 // by protocol
}

const (
	overAMQP = iota
	overMQTT
	overKafka
)

// floodWindow is the number of messages that each client has in flight.
const floodWindow = 20

func newFlood(t testing.TB, size int) *flood {
	f := &flood{payload: make([]byte, size)}
	f.ctx, f.stop = context.WithCancel(context.Background())
	t.Cleanup(f.end)
	return f
}

func (f *flood) end() {
	f.stop()
	f.running.Wait()
}

func (f *flood) count(protocol int, accepted bool) {
	if accepted {
		f.accepted[protocol].Add(1)
	} else {
		f.refused[protocol].Add(1)
	}
}

func sum(counts *[3]atomic.Int64) int64 {
	return counts[0].Load() + counts[1].Load() + counts[2].Load()
}

// add adds a client of each protocol.
func (f *flood) add(v tenant) {
	_, ch := v.amqp()
	harness.Declare(v.t, ch, "flood")
	producer := v.kafka(kgo.ProducerLinger(0))
	f.running.Go(func() { f.runAMQP(ch) })
	f.running.Go(func() { f.runMQTT(v) })
	f.running.Go(func() { f.runKafka(producer) })
}

func (f *flood) runAMQP(ch *amqp.Channel) {
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, floodWindow))
	for inFlight := 0; ; inFlight-- {
		for ; inFlight < floodWindow; inFlight++ {
			if ch.Publish("", "flood", false, false, amqp.Publishing{Body: f.payload}) != nil {
				return
			}
		}
		select {
		case c := <-confirms:
			f.count(overAMQP, c.Ack)
		case <-f.ctx.Done():
			return
		}
	}
}

// runMQTT reconnects after a refusal, which closes the connection of an MQTT 3 client.
func (f *flood) runMQTT(v tenant) {
	pace := time.NewTicker(50 * time.Millisecond)
	defer pace.Stop()
	for id := harness.Name("flood"); f.ctx.Err() == nil; <-pace.C {
		if c, socket, err := v.at.OpenMQTT(id, v.mqttLogin); err == nil {
			f.publishMQTT(c)
			_ = socket.Close()
		}
	}
}

func (f *flood) publishMQTT(c mqtt.Client) {
	for inFlight := []mqtt.Token(nil); ; inFlight = inFlight[1:] {
		for len(inFlight) < floodWindow {
			inFlight = append(inFlight, c.Publish("flood", 1, false, f.payload))
		}
		select {
		case <-inFlight[0].Done():
			err := inFlight[0].Error()
			f.count(overMQTT, err == nil)
			if err != nil {
				return
			}
		case <-f.ctx.Done():
			return
		}
	}
}

func (f *flood) runKafka(c *kgo.Client) {
	results := make(chan error, floodWindow)
	for inFlight := 0; ; inFlight-- {
		for ; inFlight < floodWindow; inFlight++ {
			c.Produce(context.Background(), &kgo.Record{Topic: "flood", Value: f.payload}, func(_ *kgo.Record, err error) {
				results <- err
			})
		}
		select {
		case err := <-results:
			f.count(overKafka, err == nil)
		case <-f.ctx.Done():
			return
		}
	}
}
