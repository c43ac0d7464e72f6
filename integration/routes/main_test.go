// Package routes tests routes from topics to MQTT and to exchanges against the real binary.
package routes

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/harness"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

type object = map[string]any

// api calls the HTTP API as a user whose password is its name.
type api struct {
	t    testing.TB
	at   harness.Addresses
	user string
}

func guest(t testing.TB, at harness.Addresses) api { return api{t, at, "guest"} }

func (a api) call(method, path string, body any) (status int, response []byte) {
	a.t.Helper()
	var content []byte
	if body != nil {
		var err error
		content, err = json.Marshal(body)
		harness.Must(a.t, err)
	}
	req, err := http.NewRequestWithContext(a.t.Context(), method, "http://"+a.at.HTTP+"/api/"+path, bytes.NewReader(content))
	harness.Must(a.t, err)
	req.SetBasicAuth(a.user, a.user)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	harness.Must(a.t, err)
	defer resp.Body.Close()
	response, err = io.ReadAll(resp.Body)
	harness.Must(a.t, err)
	return resp.StatusCode, response
}

func (a api) must(method, path string, body any) []byte {
	a.t.Helper()
	status, response := a.call(method, path, body)
	if status >= 300 {
		a.t.Fatalf("%s %s: got %d %s, want success", method, path, status, response)
	}
	return response
}

// route creates a topic and a route on it, both with the given name.
func (a api) route(name string, partitions int, definition object) {
	a.t.Helper()
	a.must("PUT", "topics/%2F/"+name, object{"partitions": partitions})
	definition["topic"] = name
	a.must("PUT", "routes/%2F/"+name, definition)
}

type routeStatus struct {
	State, Reason, User   string
	Lag, Routed, Rejected int
}

// await waits until the status of a route satisfies cond.
func (a api) await(name, what string, cond func(routeStatus) bool) (s routeStatus) {
	a.t.Helper()
	harness.Wait(a.t, harness.Timeout, "route "+name+": "+what, func() bool {
		s = routeStatus{}
		harness.Must(a.t, json.Unmarshal(a.must("GET", "routes/%2F/"+name, nil), &s))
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
