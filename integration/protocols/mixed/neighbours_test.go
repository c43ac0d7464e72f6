package mixed

import (
	"bufio"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// onOneNodeAndThree runs a test whose clients use one node, and whose viewer uses another if there is one.
func onOneNodeAndThree(t *testing.T, test func(t *testing.T, clients, viewer harness.Addresses)) {
	t.Run("one node", func(t *testing.T) {
		b := harness.Start(t)
		test(t, b.Addresses, b.Addresses)
	})
	t.Run("three nodes", func(t *testing.T) {
		slow.Skip(t)
		c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
		test(t, c.Nodes[1].Addresses, c.Nodes[2].Addresses)
	})
}

// publishOverHTTP reports whether the message was routed.
func publishOverHTTP(t *testing.T, at harness.Addresses, exchange, key, payload string, headers map[string]any) bool {
	t.Helper()
	message := map[string]any{
		"routing_key":      key,
		"payload":          payload,
		"payload_encoding": "string",
		"properties":       map[string]any{"headers": headers},
	}
	return strings.Contains(at.API().Must(t, "POST", "exchanges/%2F/"+exchange+"/publish", message), "true")
}

func TestOnlyTheOwnGroupOfAQueueRefusesPublishes(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, at, _ harness.Addresses) {
		for _, name := range []string{"$share/mine/ledger", "$share/mine/sensors/#"} {
			for _, overflow := range []string{"reject-publish", "reject-publish-dlx"} {
				for _, limit := range []string{"x-max-length", "x-max-length-bytes"} {
					declaration := map[string]any{"durable": true, "arguments": map[string]any{limit: 1, "x-overflow": overflow}}
					if got := at.API().Expect(t, 400, "PUT", "queues/%2F/"+url.PathEscape(name),
						declaration); !strings.Contains(got, "x-overflow") {
						t.Errorf("%s with %s and %s: got %s, want the argument named", name, limit, overflow, got)
					}
				}
			}
		}

		_, ch := at.DialAMQP(t)
		harness.Declare(t, ch, "ledger")
		readers := []string{"$share/idle/ledger", "$share/idle/sensors/#"}
		for _, name := range readers {
			harness.Declare(t, ch, name)
		}
		at.API().Must(t, "PUT", "policies/%2F/all",
			`{"pattern": ".*", "definition": {"max-length": 3, "overflow": "reject-publish"}}`)

		const rounds = 10
		device, producer := at.DialMQTT(t, "device"), at.DialKafka(t)
		for i := range rounds {
			harness.WaitToken(t, device.Publish("sensors/1", 1, false, "21.5"))
			harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "ledger", Value: []byte("x")}).FirstErr())
			wait.For(t, fmt.Sprint("message ", i, " is taken from the queue"), func() bool {
				_, ok, err := ch.Get("ledger", true)
				return ok && err == nil
			})
		}

		type queue struct {
			Messages int
			Ignored  bool `json:"length_limit_ignored"`
		}

		for _, name := range readers {
			wait.Equal(t, "the idle group "+name, queue{rounds, true}, func() queue {
				return harness.Get[queue](t, at.API(), "queues/%2F/"+url.PathEscape(name))
			})
		}

		message := `{"routing_key": "ledger", "payload": "x", "payload_encoding": "string", "properties": {}}`
		for range 4 {
			status, response := at.API().Call(t, "POST", "exchanges/%2F/amq.default/publish", message)
			if status != http.StatusOK && strings.Contains(response, "queue 'ledger'") {
				return
			}
		}
		t.Error("four publishes to a queue with a limit of three: got no error that names it")
	})
}

func TestTopicTreeIsNoDestination(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, at, viewer harness.Addresses) {
		tree, err := viewer.API().Open("GET", "mqtt/topics/%2F?seconds=45", nil)
		harness.Must(t, err)
		defer tree.Body.Close()
		events := bufio.NewScanner(tree.Body)
		events.Scan() // the watch has begun

		_, ch := at.DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		returned := ch.NotifyReturn(make(chan amqp.Return, 1))
		harness.Must(t, ch.Publish("amq.topic", "dev.1.cmd", true, false, amqp.Publishing{Body: []byte("mandatory")}))
		harness.Receive(t, returned)

		if publishOverHTTP(t, at, "amq.topic", "dev.2.cmd", "http", amqp.Table{}) {
			t.Error("an HTTP publish that only the tree sees: got routed, want not routed")
		}
		harness.PublishConfirmed(t, ch, "amq.topic", "dev.3.cmd", amqp.Publishing{Body: []byte("plain")})
		harness.WaitToken(t, at.DialMQTT(t, "device").Publish("dev/4/cmd", 1, false, "mqtt"))
		if got := at.Discards(t); got["unroutable"] != 1 || got["no_subscribers"] != 1 {
			t.Errorf("discards: got %v, want one unroutable and one without subscribers", got)
		}

		for unseen := []string{"dev/1/cmd", "dev/2/cmd", "dev/3/cmd", "dev/4/cmd"}; len(unseen) > 0; {
			if !events.Scan() {
				t.Fatalf("the tree has ended without showing %q", unseen)
			}
			unseen = slices.DeleteFunc(unseen, func(topic string) bool { return strings.Contains(events.Text(), topic) })
		}

		harness.Declare(t, ch, "commands")
		at.API().Must(t, "PUT", "parameters/shovel/%2F/down",
			`{"value": {"src-uri": "amqp://", "src-queue": "commands", "dest-uri": "mqtt://", "dest-protocol": "mqtt", "dest-topic": "dev/9/cmd"}}`)
		harness.PublishConfirmed(t, ch, "", "commands", amqp.Publishing{Body: []byte("reboot")})
		wait.For(t, "the shovel has kept the command as a dead letter", func() bool {
			_, response := at.API().Call(t, "GET", "queues/%2F/shovel-dead-letters.down", nil)
			return strings.Contains(response, `"messages":1,`)
		})
	})
}

func TestPublishesAddressedToTheTopicExchangeAreRetained(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, at, other harness.Addresses) {
		flag := amqp.Table{"x-mqtt-retain": true}
		if !publishOverHTTP(t, at, "amq.topic", "state/http", "1", flag) {
			t.Error("a retained HTTP publish without subscribers: got not routed, want routed")
		}

		_, ch := at.DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		returned := ch.NotifyReturn(make(chan amqp.Return, 1))
		confirm, err := ch.PublishWithDeferredConfirm("amq.topic", "state.mandatory", true, false,
			amqp.Publishing{Body: []byte("1"), Headers: flag})
		harness.Must(t, err)

		if !confirm.Wait() || len(returned) > 0 {
			t.Error("a retained mandatory publish without subscribers: got a nack or a return, want a confirm")
		}

		// The flag reaches one shovel as a header, and the other as that of an MQTT publish.
		for queue, key := range map[string]string{"by-header": "state.shovel-header", "by-flag": "state.shovel-flag"} {
			harness.Declare(t, ch, queue, "in."+queue)
			at.API().Must(t, "PUT", "parameters/shovel/%2F/"+queue, fmt.Sprintf(
				`{"value": {"src-uri": "amqp://", "src-queue": %q, "dest-uri": "amqp://", "dest-exchange": "amq.topic", "dest-exchange-key": %q}}`,
				queue,
				key,
			))
		}

		device := at.DialMQTT(t, "device")
		harness.PublishConfirmed(t, ch, "", "by-header", amqp.Publishing{Body: []byte("1"), Headers: flag})
		harness.WaitToken(t, device.Publish("in/by-flag", 1, true, "1"))

		// Neither a dead letter nor a binding retains.
		harness.Declare(t, ch, "witness", "state.dead", "state.bound")
		_, err = ch.QueueDeclare("expiring", true, false, false, false,
			amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": "state.dead"})
		harness.Must(t, err)
		harness.Must(t, ch.QueueBind("expiring", "in.dead", "amq.topic", false, nil))
		harness.Must(t, ch.ExchangeBind("amq.topic", "state.bound", "amq.direct", false, nil))
		harness.WaitToken(t, device.Publish("in/dead", 1, true, "1"))
		harness.PublishConfirmed(t, ch, "amq.direct", "state.bound", amqp.Publishing{Body: []byte("1"), Headers: flag})

		wait.Equal(t, "messages of the witness", 2, func() int {
			return harness.Get[struct{ Messages int }](t, at.API(), "queues/%2F/witness").Messages
		})

		wait.Equal(t, "retained topics", "state/http state/mandatory state/shovel-flag state/shovel-header", func() string {
			listing := other.API().Must(t, "GET", "mqtt/retained/%2F", nil)
			return strings.Join(slices.Sorted(slices.Values(regexp.MustCompile(`state/[a-z-]+`).FindAllString(listing, -1))), " ")
		})

		values := make(chan mqtt.Message, 1)
		harness.WaitToken(t, other.DialMQTT(t, "dashboard").Subscribe("state/http", 1, func(_ mqtt.Client, m mqtt.Message) {
			values <- m
		}))
		if m := harness.Receive(t, values); !m.Retained() || string(m.Payload()) != "1" {
			t.Errorf("a later subscriber: got %q with retain %t, want the retained value", m.Payload(), m.Retained())
		}
	})
}
