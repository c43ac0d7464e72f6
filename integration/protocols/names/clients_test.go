// Package names tests names and identities that AMQP, MQTT and Kafka share, with
// real clients against the binary. The rules are in docs/reference/access.md.
package names

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

// sampling returns n for a test that is to run one in n of its orders. short is the value for -short.
func sampling(short int) int {
	switch {
	case os.Getenv("TEST_ALL_ORDERS") != "":
		return 1
	case testing.Short():
		return short
	}
	return 6
}

func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	t.Cleanup(cancel)
	return ctx
}

// A user acts over any protocol. Its password is its name. Methods that return an
// error do so for a refusal and fail the test on any other error.
type user string

// full has every permission.
const full user = "guest"

type object = map[string]any

// newUser creates a user with the same pattern for configure, write and read, and
// the same pattern for write and read at amq.topic.
func newUser(t *testing.T, name, resources, topics string) user {
	t.Helper()
	full.api().Must(t, http.MethodPut, "users/"+name, object{"password": name, "tags": "management"})
	full.api().Must(t, http.MethodPut, "permissions/%2F/"+name,
		object{"configure": resources, "write": resources, "read": resources})
	full.api().Must(t, http.MethodPut, "topic-permissions/%2F/"+name,
		object{"exchange": "amq.topic", "write": topics, "read": topics})
	return user(name)
}

func (u user) api() harness.API { return shared.API().As(string(u), string(u)) }

// refusal returns err if it says that access is refused or the object does not
// exist, and fails the test on any other error.
func refusal(t *testing.T, err error) error {
	t.Helper()
	if e, ok := errors.AsType[*amqp.Error](err); ok && (e.Code == amqp.AccessRefused || e.Code == amqp.NotFound) {
		return err
	}
	if !errors.Is(err, kerr.TopicAuthorizationFailed) && !errors.Is(err, kerr.UnknownTopicOrPartition) {
		harness.Must(t, err)
	}
	return err
}

// channel opens a channel in confirm mode on a new connection.
func (u user) channel(t *testing.T) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial("amqp://" + string(u) + ":" + string(u) + "@" + shared.AMQP + "/")
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	return ch
}

func (u user) declare(t *testing.T, queue string, args amqp.Table) error {
	t.Helper()
	_, err := u.channel(t).QueueDeclare(queue, true, false, false, false, args)
	return refusal(t, err)
}

// enqueue publishes to the default exchange and waits for the confirm.
func (u user) enqueue(t *testing.T, queue, body string) error {
	t.Helper()
	ch := u.channel(t)
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	confirm, err := ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{
		Body:         []byte(body),
		DeliveryMode: amqp.Persistent,
	})
	harness.Must(t, err)
	if confirm.Wait() {
		return nil
	}
	return refusal(t, harness.Receive(t, closed))
}

// drain removes and returns all messages of a queue, or none if that is refused.
func (u user) drain(t *testing.T, queue string) (bodies []string) {
	t.Helper()
	ch := u.channel(t)
	for {
		d, ok, err := ch.Get(queue, true)
		if refusal(t, err) != nil || !ok {
			return bodies
		}
		bodies = append(bodies, string(d.Body))
	}
}

func kafkaName(name string) string { return strings.ReplaceAll(name, "/", "_x2F") }

func (u user) kafka(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	login := kgo.SASL(plain.Auth{User: string(u), Pass: string(u)}.AsMechanism())
	return shared.DialKafka(t,
		append(opts, login, kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0), kgo.DisableClientMetrics())...)
}

// produce writes one record with acks=all, creating the topic if it is missing.
func (u user) produce(t *testing.T, name, body string) error {
	t.Helper()
	return refusal(t, u.kafka(t).ProduceSync(limited(t), &kgo.Record{Topic: kafkaName(name), Value: []byte(body)}).FirstErr())
}

// fetch returns all records of a topic, or none if that is refused.
func (u user) fetch(t *testing.T, name string) (bodies []string) {
	t.Helper()
	ctx := limited(t)
	topic := kafkaName(name)
	client := u.kafka(t)
	starts, err := kadm.NewClient(client).ListStartOffsets(ctx, topic)
	if refusal(t, errors.Join(err, starts.Error())) != nil {
		return nil
	}
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	harness.Must(t, errors.Join(err, ends.Error()))
	client.AddConsumeTopics(topic)
	records, err := harness.Records(ctx, client, int(ends[topic][0].Offset-starts[topic][0].Offset))
	if refusal(t, err) != nil { // any permission shows the offsets
		return nil
	}
	for _, r := range records {
		bodies = append(bodies, string(r.Value))
	}
	return bodies
}

// A session is an MQTT client that records the payloads it receives.
type session struct {
	mqtt.Client
	user  user
	id    string
	clean bool

	mu  sync.Mutex
	got []string
}

func (u user) connect(t *testing.T, id string, clean bool) *session {
	t.Helper()
	s := &session{user: u, id: id, clean: clean}
	s.dial(t)
	return s
}

func (s *session) dial(t *testing.T) {
	t.Helper()
	s.Client = shared.DialMQTT(t, s.id, func(o *mqtt.ClientOptions) {
		o.SetUsername(string(s.user)).SetPassword(string(s.user)).SetCleanSession(s.clean)
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.got = append(s.got, string(m.Payload()))
		})
	})
}

// subscribe reports whether a QoS 1 subscription is granted.
func (s *session) subscribe(t *testing.T, filter string) (granted bool) {
	t.Helper()
	token := s.Subscribe(filter, 1, nil)
	harness.WaitToken(t, token)
	for _, code := range token.(*mqtt.SubscribeToken).Result() {
		granted = code < 0x80
	}
	return granted
}

func (s *session) received() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.got)
}

// await waits for the given payloads and returns all that were received.
func (s *session) await(t *testing.T, bodies ...string) []string {
	t.Helper()
	for _, body := range bodies {
		wait.For(t, s.id+" has received "+body, func() bool {
			if !s.IsConnectionOpen() {
				t.Fatalf("%s was disconnected, want it to receive %q", s.id, body)
			}
			return slices.Contains(s.received(), body)
		})
	}
	return s.received()
}

// publish publishes over MQTT with QoS 1, which must succeed.
func (u user) publish(t *testing.T, name, body string) {
	t.Helper()
	harness.WaitToken(t, u.connect(t, harness.Name("publisher"), true).Publish(name, 1, false, body))
}

func equal(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}
