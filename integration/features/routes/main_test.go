// Package routes tests routes from topics to MQTT and to exchanges against the real binary.
package routes

import (
	"os"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

type object = map[string]any

// api is a user at a node. Its password is its name.
type api struct {
	harness.API
	t  testing.TB
	at harness.Addresses
}

func guest(t testing.TB, at harness.Addresses) api { return api{at.API(), t, at} }

func (a api) as(user string) api { return api{a.As(user, user), a.t, a.at} }

// route creates a topic and a route on it, both with the given name.
func (a api) route(name string, partitions int, definition object) {
	a.t.Helper()
	a.Must(a.t, "PUT", "topics/%2F/"+name, object{"partitions": partitions})
	definition["topic"] = name
	a.Must(a.t, "PUT", "routes/%2F/"+name, definition)
}

type routeStatus struct {
	State, Reason, User   string
	Lag, Routed, Rejected int
}

// await waits until the status of a route satisfies cond.
func (a api) await(name, what string, cond func(routeStatus) bool) (s routeStatus) {
	a.t.Helper()
	wait.For(a.t, "route "+name+": "+what, func() bool {
		s = routeStatus{}
		a.Get(a.t, "routes/%2F/"+name, &s)
		return cond(s)
	})
	return s
}

func record(topic, key, value string) *kgo.Record {
	return &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value)}
}

func produce(t testing.TB, c *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	harness.Must(t, c.ProduceSync(t.Context(), records...).FirstErr())
}

// device connects a client with a persistent session and subscribes it to the filters.
func device(t testing.TB, at harness.Addresses, id string, filters ...string) (mqtt.Client, <-chan mqtt.Message) {
	t.Helper()
	messages := make(chan mqtt.Message, 1<<15)
	c := at.DialMQTT(t, id, func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { messages <- m })
	})

	for _, filter := range filters {
		harness.WaitToken(t, c.Subscribe(filter, 2, nil))
	}
	return c, messages
}

func expect(t testing.TB, from <-chan mqtt.Message, topic, payload string) mqtt.Message {
	t.Helper()
	m := harness.Receive(t, from)
	if m.Topic() != topic || string(m.Payload()) != payload {
		t.Fatalf("got %.40q on %s, want %.40q on %s", m.Payload(), m.Topic(), payload, topic)
	}
	return m
}
