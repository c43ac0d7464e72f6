package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type routeTest struct {
	Steps []struct {
		Source, Destination string
		Key                 string `json:"routing_key"`
		Alternate           bool
	}
	Destinations  []struct{ Kind, Name, Via string }
	Subscriptions []struct {
		ClientID        string `json:"client_id"`
		Filter, Storage string
		Connected       bool
	}
}

// expectRoute compares the result of a route test with want, in which X stands for name.
func expectRoute(t *testing.T, c harness.API, query, name, want string) {
	t.Helper()
	got := fmt.Sprint(harness.Get[routeTest](t, c, "route-test/%2F?"+strings.ReplaceAll(query, "X", name)))
	got = strings.ReplaceAll(got, name, "X")
	if got != want {
		t.Errorf("route test of %s:\n got %s\nwant %s", query, got, want)
	}
}

type clientEvent struct{ Event, Reason, Protocol, User, Node string }

// awaitEvent waits until the events that query selects include one whose reason contains a text.
func awaitEvent(t *testing.T, c harness.API, query, protocol, kind, reason string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("a %s event %s with the reason %q for %s", protocol, kind, reason, query), func() bool {
		return slices.ContainsFunc(harness.Get[[]clientEvent](t, c, "client-events?"+query), func(e clientEvent) bool {
			return e.Protocol == protocol && e.Event == kind && strings.Contains(e.Reason, reason)
		})
	})
}

func trivium(t *testing.T, code int, command string, want ...string) string {
	t.Helper()
	return harness.ExpectOutput(t, code, append(strings.Fields(command), "--url", "http://"+shared.HTTP), want...)
}

func TestRouteTestFollowsBindingsAndPublishesNothing(t *testing.T) {
	t.Parallel()
	x := harness.Name("x")
	for _, command := range []string{
		"exchange create X-rest --type fanout",
		"exchange declare X --type headers --argument alternate-exchange=X-rest", "queue create X-q",
		"topic create X-t", "binding create X X-q --argument n=1", "binding declare X-rest X-t", "exchange log X",
	} {
		trivium(t, 0, strings.ReplaceAll(command, "X", x))
	}

	expectRoute(t, guest(), "exchange=X&headers="+url.QueryEscape(`{"n":1}`), x,
		"{[{X X-q  false}] [{exchange_log X.log X} {queue X-q binding}] []}")
	expectRoute(t, guest(), "exchange=X&routing_key=k", x,
		"{[{X X-rest  true} {X-rest X-t  false}] [{exchange_log X.log X} {topic X-t binding}] []}")
	expectRoute(t, guest(), "exchange=amq.default&routing_key=X-q", x, "{[] [{queue X-q name}] []}")
	expectRoute(t, guest(), "exchange=amq.default&routing_key=X-missing", x, "{[] [] []}")

	trivium(t, 0, "explain k -H n=1 --exchange "+x, x+"-q", "exchange_log")
	guest().Expect(t, http.StatusNotFound, "GET", "route-test/%2F?exchange=missing", "")
	guest().Expect(t, http.StatusBadRequest, "GET", "route-test/%2F?mqtt_topic=a/%23", "")
	guest().Expect(t, http.StatusNotFound, "GET", "queues/%2F/"+x+"-missing", "")

	for _, topic := range []string{"-q", "-t", ".log"} {
		if got := harness.Get[struct{ Messages int }](t, guest(), "topics/%2F/"+x+topic); got.Messages != 0 {
			t.Errorf("messages in %s: got %d, want 0", x+topic, got.Messages)
		}
	}
}

func TestRouteTestListsOnlyVisibleSubscriptions(t *testing.T) {
	t.Parallel()
	owner, user := addUser(t, ".*")
	x := harness.Name("x")
	offline := shared.DialMQTT(t, x+"-a", persistent, func(o *mqtt.ClientOptions) { o.SetUsername(user).SetPassword("secret") })
	harness.WaitToken(t, offline.SubscribeMultiple(map[string]byte{x + "/+": 1, x + "/other": 1}, nil))
	offline.Disconnect(1000)

	awaitEvent(t, owner, "client_id="+x+"-a", "mqtt", "disconnected", "closed by the client")
	harness.WaitToken(t, shared.DialMQTT(t, x+"-b").Subscribe(x+"/#", 0, nil))
	harness.WaitToken(t, shared.DialMQTT(t, x+"-c").Subscribe("$share/g/"+x+"/#", 1, nil))

	const share = "{[] [{share $share/g/X/# filter}] "
	expectRoute(t, guest(), "mqtt_topic=X/cmd", x, share+"[{X-a X/+ session false} {X-b X/# memory true}]}")
	expectRoute(t, guest(), "exchange=amq.topic&routing_key=X.cmd&client_id=X-b", x, share+"[{X-b X/# memory true}]}")
	expectRoute(t, owner, "mqtt_topic=X/cmd", x, share+"[{X-a X/+ session false}]}")
	stranger, _ := addUser(t, ".*")
	expectRoute(t, stranger, "mqtt_topic=X/cmd", x, share+"[]}")
}

func TestClientEventsOfAllProtocols(t *testing.T) {
	t.Parallel()
	owner, user := addUser(t, "^$")
	id := harness.Name("client")
	query := "client_id=" + id

	if _, _, err := shared.OpenMQTT(id, func(o *mqtt.ClientOptions) {
		o.SetUsername(user).SetPassword("wrong").SetProtocolVersion(4)
	}); err == nil {
		t.Fatal("MQTT login with a wrong password: got success, want a refusal")
	}

	device := shared.DialMQTT(t, id, func(o *mqtt.ClientOptions) { o.SetUsername(user).SetPassword("secret") })
	device.Subscribe("a/b", 1, nil).Wait()
	device.Publish("a/c", 0, false, "").Wait()
	awaitEvent(t, owner, query, "mqtt", "publish_refused", "a/c")
	device.Disconnect(1000)

	dial := func(password string) (*amqp.Connection, error) {
		return amqp.DialConfig("amqp://"+user+":"+password+"@"+shared.AMQP, amqp.Config{
			Properties: amqp.Table{"connection_name": id},
		})
	}

	if _, err := dial("wrong"); err == nil {
		t.Fatal("AMQP login with a wrong password: got success, want a refusal")
	}

	conn, err := dial("secret")
	harness.Must(t, err)
	ch, err := conn.Channel()
	harness.Must(t, err)
	if _, err := ch.Consume("q", "", true, false, false, false, nil); err == nil {
		t.Fatal("consume without permission: got success, want a refusal")
	}

	ch, err = conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Publish("amq.direct", "", false, false, amqp.Publishing{}))
	awaitEvent(t, owner, query, "amqp", "publish_refused", "amq.direct")
	harness.Must(t, conn.Close())

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	kafka := func(password string) *kgo.Client {
		return shared.DialKafka(t, kgo.ClientID(id), kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()))
	}
	if err := kafka("wrong").Ping(ctx); err == nil {
		t.Fatal("Kafka login with a wrong password: got success, want a refusal")
	}
	guest().Expect(t, http.StatusCreated, "PUT", "topics/%2F/"+id, "")
	guest().Expect(t, http.StatusNoContent, "PUT", "permissions/%2F/"+user, `{"configure":".*","write":"^$","read":"^$"}`)

	producer := kafka("secret")
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: id}).FirstErr(); err == nil {
		t.Fatal("produce without permission: got success, want a refusal")
	}
	producer.Close()

	awaitEvent(t, owner, query, "mqtt", "subscribe_refused", "a/b")
	awaitEvent(t, owner, query, "amqp", "subscribe_refused", "ACCESS_REFUSED")
	awaitEvent(t, owner, query, "kafka", "publish_refused", id)

	for _, protocol := range []string{"amqp", "mqtt", "kafka"} {
		awaitEvent(t, owner, query, protocol, "login_refused", "password")
		awaitEvent(t, guest(), "user="+user, protocol, "connected", "")
		awaitEvent(t, guest(), query+"&address=127.0.0.1", protocol, "disconnected", "closed by the client")
	}

	trivium(t, 0, "connection events "+id, "subscribe_refused", user)
	stranger, _ := addUser(t, ".*")
	for _, query := range []string{query, "user=" + user, "search=" + id} {
		if got := harness.Get[[]clientEvent](t, stranger, "client-events?"+query); len(got) > 0 {
			t.Errorf("events that another user sees for %s: got %v, want none", query, got)
		}
	}
}

func TestDiagnosisCoversOtherNodes(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Must(t, c.WaitHealthy(harness.Timeout))
	harness.WaitToken(t, c.Nodes[0].DialMQTT(t, "X-a", persistent).Subscribe("X/+", 1, nil))
	harness.WaitToken(t, c.Nodes[1].DialMQTT(t, "X-b").Subscribe("X/#", 1, nil))
	for _, n := range c.Nodes {
		api := basic(n.HTTP, "guest", "guest")
		expectRoute(t, api, "mqtt_topic=X/cmd", "X", "{[] [] [{X-a X/+ session true} {X-b X/# memory true}]}")
		awaitEvent(t, api, "client_id=X-b", "mqtt", "connected", "")
	}
}

func TestQueueHistoryAndDescription(t *testing.T) {
	t.Parallel()
	queue := harness.Name("q")
	publish := []string{"pub", queue, "m", "--server", shared.AMQP}
	harness.ExpectOutput(t, 0, publish, "No client has declared the queue")
	harness.ExpectOutput(t, 0, publish, "No client has declared the queue")

	declared := harness.Name("q")
	guest().Must(t, "PUT", "queues/%2F/"+declared, `{"durable":true}`)
	if out := harness.ExpectOutput(t, 0, []string{"pub", declared, "m", "--server", shared.AMQP}); out != "" {
		t.Errorf("publish to a declared queue: got the output %q, want none", out)
	}

	points := harness.Get[[]struct {
		Ready int `json:"messages_ready"`
	}](t, guest(), "queues/%2F/"+queue+"/history")
	if len(points) == 0 || points[len(points)-1].Ready != 2 {
		t.Errorf("history: got %v, want it to end with 2 ready messages", points)
	}

	conn, err := amqp.DialConfig("amqp://guest:guest@"+shared.AMQP, amqp.Config{
		Properties: amqp.Table{"connection_name": "billing-7"},
	})
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	_, err = ch.Consume(queue, "worker", false, false, false, false, nil)
	harness.Must(t, err)
	trivium(t, 0, "queue describe "+queue, "Oldest message", "Size", "worker", "billing-7")
}

func TestTopicAlter(t *testing.T) {
	t.Parallel()
	topic := harness.Name("t")
	trivium(t, 0, "topic create "+topic)
	trivium(t, 0, "topic alter "+topic+" --partitions 3 --retention 1h --config cleanup.policy=compact,delete")
	trivium(t, 1, "topic alter "+topic+" --partitions 2 --retention 1s", "can only increase")
	trivium(t, 1, "topic alter "+topic+" --partitions 4 --config missing=1", "unknown topic setting")
	check := func(want string) {
		t.Helper()
		if got := guest().Expect(t, http.StatusOK, "GET", "topics/%2F/"+topic+"?columns=compacted,partitions,retention_ms",
			""); strings.TrimSpace(got) != want {
			t.Errorf("topic: got %s, want %s", got, want)
		}
	}

	check(`{"compacted":true,"partitions":3,"retention_ms":3600000}`)
	trivium(t, 0, "topic alter "+topic+" --delete-config cleanup.policy")
	check(`{"compacted":false,"partitions":3,"retention_ms":3600000}`)

	stranger, _ := addUser(t, "^$")
	stranger.Expect(t, http.StatusUnauthorized, "PUT", "topics/%2F/"+topic+"/config", `{"config":{"retention.ms":1}}`)
}
