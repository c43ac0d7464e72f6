package mqtt

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// describeEvent renders a presence event as "client event reason".
func describeEvent(t testing.TB, payload []byte) string {
	t.Helper()
	var e struct {
		Event, Reason string
		ClientID      string `json:"client_id"`
	}
	must(t, json.Unmarshal(payload, &e))
	return strings.TrimSpace(e.ClientID + " " + e.Event + " " + e.Reason)
}

func (p *peer) wantEvents(want ...string) (last wire.Message) {
	p.T.Helper()
	for _, w := range want {
		last = p.Message()
		p.Puback(last, wire.Success)
		if got := describeEvent(p.T, last.Payload); got != w {
			p.T.Fatalf("presence event: got %q, want %q", got, w)
		}
	}
	return last
}

func TestPresenceReasons(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testPresenceReasons)
}

func testPresenceReasons(t *testing.T, version byte) {
	onNodeAndFollower(t, func(t *testing.T, watchAt, at harness.Addresses) {
		watcher := open(t, watchAt, clean(version))
		watcher.mustSubscribe("$SYS/clients/#", 1)
		open(t, at, persistent(version, "a/b.+")).Disconnect()
		m := watcher.wantEvents("a/b.+ connected", "a/b.+ disconnected disconnect")
		if want := "$SYS/clients/a%2Fb%2E%2B/disconnected"; string(m.Topic) != want {
			t.Errorf("topic: got %q, want %q", m.Topic, want)
		}

		open(t, at, persistent(version, "d"))
		must(t, open(t, at, persistent(version, "d")).Close())
		watcher.wantEvents("d connected", "d disconnected session_taken_over", "d connected", "d disconnected connection_lost")

		open(t, at, persistent(version, "d")).Send([]byte{0, 0})
		watcher.wantEvents("d connected", "d disconnected protocol_error")
	})
}

// Events reach AMQP and Kafka through a binding that names $SYS, clients cannot forge them,
// and clients that were lost in a crash are reported after it.
func TestPresenceInOtherProtocols(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testPresenceInOtherProtocols)
}

func testPresenceInOtherProtocols(t *testing.T, version byte) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "presence")
	harness.Declare(t, ch, "all")
	must(t, ch.QueueBind("presence", "$SYS.clients.#", "amq.topic", false, nil))
	must(t, ch.QueueBind("all", "#", "amq.topic", false, nil))
	must(t, ch.ExchangeBind("amq.topic", "", "amq.fanout", false, nil))
	must(t, ch.Confirm(false))

	watcher := open(t, b.Addresses, v5("watcher"))
	watcher.mustSubscribe("$SYS/clients/device/connected", 1)
	for _, key := range []string{"$SYS.clients.device.connected", "$SYS/clients/device/connected"} {
		forged := amqp.Publishing{Body: []byte(`{"event":"forged"}`)}
		harness.PublishConfirmed(t, ch, "amq.fanout", key, forged)
		harness.PublishConfirmed(t, ch, "", key, forged)
		if code := watcher.Publish(key, `{"event":"forged"}`); code != wire.TopicNameInvalid {
			t.Errorf("PUBACK for %s: got 0x%02x, want 0x90", key, code)
		}

		_, direct := b.DialAMQP(t)
		closed := direct.NotifyClose(make(chan *amqp.Error, 1))
		must(t, direct.Publish("amq.topic", key, false, false, forged))
		if err := harness.Receive(t, closed); err.Code != amqp.AccessRefused {
			t.Errorf("AMQP publish to %s: got %v, want ACCESS_REFUSED", key, err)
		}
	}

	open(t, b.Addresses, persistent(version, "device"))
	watcher.wantEvents("device connected")
	watcher.Disconnect()
	wait.For(t, "three events in the queue", func() bool {
		q, err := ch.QueueDeclarePassive("presence", true, false, false, false, nil)
		return err == nil && q.Messages == 3
	})

	b.Kill()
	b.Run()

	want := []string{
		"watcher connected",
		"device connected",
		"watcher disconnected disconnect",
		"device disconnected node_failure",
	}

	_, ch = b.DialAMQP(t)
	deliveries, err := ch.Consume("presence", "", false, false, false, false, nil)
	must(t, err)
	for _, w := range want {
		d := harness.Receive(t, deliveries)
		words := strings.Fields(w)
		if got := describeEvent(t, d.Body); got != w || d.RoutingKey != "$SYS.clients."+words[0]+"."+words[1] {
			t.Errorf("AMQP delivery: got %q with key %q, want %q", got, d.RoutingKey, w)
		}
	}

	if d, ok, err := ch.Get("all", true); ok || err != nil {
		t.Errorf("queue bound with #: got %q, %v, want no message", d.Body, err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	fetches := b.DialKafka(t, kgo.ConsumeTopics("presence")).PollRecords(ctx, 1)
	must(t, fetches.Err())
	if r := fetches.Records()[0]; string(r.Key) != "watcher" || describeEvent(t, r.Value) != want[0] {
		t.Errorf("Kafka record: got key %q, value %s, want the client ID and %q", r.Key, r.Value, want[0])
	}
}

// Events and statistics stay within their tenant and follow topic permissions.
func TestSystemTopicsArePrivate(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testSystemTopicsArePrivate)
}

func testSystemTopicsArePrivate(t *testing.T, version byte) {
	b := harness.Start(t)

	for _, put := range [][2]string{
		{"vhosts/other", `{}`},
		{"users/device", `{"password":"secret","tags":""}`},
		{"permissions/other/device", `{"configure":".*","write":".*","read":".*"}`},
		{"topic-permissions/other/device", `{"exchange":"amq.topic","write":"^$","read":"^\\$SYS\\.(broker|clients\\.own)\\."}`},
	} {
		b.API().Must(t, http.MethodPut, put[0], put[1])
	}

	device := func(id string) *peer {
		req := persistent(version, id)
		req.HasUser = true
		req.User = "other:device"
		req.HasPassword = true
		req.Password = []byte("secret")
		return open(t, b.Addresses, req)
	}

	p := device("watcher")
	if code := p.Subscribe(wire.Filter{Name: "$SYS/clients/#"})[0]; code != refusal(version, wire.NotAuthorized) {
		t.Errorf("SUBACK for all events: got 0x%02x, want 0x87, or 0x80 in MQTT 3", code)
	}

	p.mustSubscribe("$SYS/clients/own/#", 1)
	open(t, b.Addresses, persistent(version, "own")).Disconnect() // in the default tenant
	device("own")
	p.wantEvents("own connected")

	p.mustSubscribe("$SYS/broker/clients/total", 0)
	p.WantMessages(false, "2")
}

// A failover reports the clients of the failed node, and no others.
func TestPresenceAcrossFailover(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	wiretest.InBothVersions(t, testPresenceAcrossFailover)
}

func testPresenceAcrossFailover(t *testing.T, version byte) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	leader, err := c.Leader(harness.Timeout)
	must(t, err)
	follower := c.Nodes[leader.ID%3]
	watcher := open(t, follower.Addresses, clean(version))
	watcher.mustSubscribe("$SYS/clients/#", 1)
	open(t, leader.Addresses, persistent(version, "lost"))

	watcher.wantEvents("lost connected") // the events of two nodes have no order
	stays := open(t, follower.Addresses, persistent(version, "stays"))
	watcher.wantEvents("stays connected")

	stays.retain(1, "barrier", "commits after the events")
	leader.Kill()
	watcher.wantEvents("lost disconnected node_failure")

	stays.Disconnect()
	watcher.wantEvents("stays disconnected disconnect")
}

func TestSystemStatistics(t *testing.T) {
	t.Parallel()
	wiretest.InBothVersions(t, testSystemStatistics)
}

func testSystemStatistics(t *testing.T, version byte) {
	b := harness.Start(t, "--mqtt-sys-interval", "1s")

	open(t, b.Addresses, persistent(version, "offline")).Disconnect()
	p := open(t, b.Addresses, clean(version))
	p.retain(1, "$SYS/broker/connection/edge.1/state", "1")
	p.mustSubscribe("$SYS/#", 0)
	got := map[string]string{}
	for got["version"] == "" { // it sorts last
		m := p.Message()
		if !m.Retain {
			t.Errorf("first message on %s: got no RETAIN flag", m.Topic)
		}
		got[strings.TrimPrefix(string(m.Topic), "$SYS/broker/")] = string(m.Payload)
	}

	for topic, want := range map[string]string{
		"clients/total":           "2",
		"subscriptions/count":     "1",
		"retained messages/count": "1",
		"messages/received":       "1",
		"connection/edge.1/state": "1",
	} {
		if got[topic] != want {
			t.Errorf("%s: got %q, want %q", topic, got[topic], want)
		}
	}

	open(t, b.Addresses, persistent(version, "second"))
	for m := p.Message(); string(m.Topic) != "$SYS/broker/clients/connected" || string(m.Payload) != "2"; {
		m = p.Message()
	}
}
