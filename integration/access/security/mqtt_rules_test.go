package security

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// rulesCommand runs `trivium rule` with the words of line.
func rulesCommand(t *testing.T, b *harness.Broker, line string, want ...string) {
	t.Helper()
	harness.ExpectOutput(t, 0, slices.Concat([]string{"rule", "--url", "http://" + b.HTTP}, strings.Fields(line)), want...)
}

func TestMQTTRulesApplyToOpenSessionsAndWills(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	g := guest(b.Addresses)
	addUser(t, g, "root", "", "%2F")
	rulesCommand(t, b, "allow --role device readwrite mqtt dev/{username}/# id/{client_id} done")
	g.Expect(t, 201, "PUT", "users/d1", `{"password":"secret-d1","tags":"","roles":["device"]}`)

	root := connectDevice(t, b.Addresses, "root", "root").subscribe("#")
	live := connectDevice(t, b.Addresses, "d1", "live").subscribe("dev/d1/#", "id/+", "done")
	stored := connectDevice(t, b.Addresses, "d1", "stored", persistent).subscribe("#", "#")

	root.publish("dev/d1/key", "1", false)
	root.publish("dev/d1.x/key", "1", false)
	root.publish("id/live", "1", false)
	root.publish("done", "1", false)
	live.expect("done 1", "dev/d1/key 1", "id/live 1")
	stored.expect("done 1", "dev/d1/key 1")
	root.until("done 1")

	rulesCommand(t, b, "deny d1 readwrite mqtt dev/+/key")
	root.publish("dev/d1/key", "2", false)
	for qos := range byte(3) {
		harness.WaitToken(t, live.Publish("dev/d1/key", qos, true, "denied"))
	}
	live.publish("$SYS/x", "denied", false)
	live.publish("done", "2", false)

	live.expect("done 2")
	stored.expect("done 2")
	root.expect("done 2", "dev/d1/key 2")
	if got := b.Discards(t); got["publish_denied"] != 4 || got["read_denied"] == 0 {
		t.Errorf("discards: got %v, want 4 publish_denied and some read_denied", got)
	}

	contains(t, "client events", g.Expect(t, 200, "GET", "client-events", ""), "dev/d1/key")
	rulesCommand(t, b, "test d1 mqtt dev/d1/key", "false", "deny readwrite mqtt dev/+/key")
	rulesCommand(t, b, "test d1 mqtt id/x --client-id x", "true", "of the role device")

	exported := g.Expect(t, 200, "GET", "definitions", "")
	rulesCommand(t, b, "clear d1")
	rulesCommand(t, b, "clear --role device")
	g.Expect(t, 204, "POST", "definitions", exported)
	b.Stop()
	b.Run()
	rulesCommand(t, b, "list", "dev/+/key", "id/{client_id}")
	g.Expect(t, 400, "PUT", "rules/%2F/d1", `{"mqtt":[{"effect":"deny","access":"read","filter":"a/{user}"}]}`)

	root = connectDevice(t, b.Addresses, "root", "root").subscribe("#")
	for _, topic := range []string{"later/will", "dev/d1/key"} {
		_, socket, err := b.OpenMQTT("will", as("d1", "secret-d1"), func(o *mqtt.ClientOptions) {
			o.SetWill(topic, "gone", 1, false)
		})
		harness.Must(t, err)

		rulesCommand(t, b, "allow d1 write mqtt later/#")
		harness.Must(t, socket.Close())
		if topic == "later/will" {
			root.expect("later/will gone")
		}
	}
	wait.Equal(t, "the denied will to be counted", 1, func() int { return b.Discards(t)["will_failed"] })
}

func TestDeniedPublishClosesAnMQTT3ConnectionOnRequest(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t, "--mqtt-close-on-denial")

	addUser(t, guest(b.Addresses), "d1", "", "%2F")
	rulesCommand(t, b, "allow d1 write mqtt own/#")
	rulesCommand(t, b, "deny d1 mqtt --others")
	for qos := range byte(3) {
		d := connectDevice(t, b.Addresses, "d1", "d1")
		d.Publish("other", qos, false, "x")
		wait.For(t, "the connection to close", func() bool { return !d.IsConnectionOpen() })
	}
}

func TestMQTTRulesHoldOnIndirectWays(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	g := guest(b.Addresses)
	addUser(t, g, "root", "", "%2F")
	api := addUser(t, g, "u", "policymaker", "%2F")
	rulesCommand(t, b, "allow u readwrite mqtt own/# id/{client_id}")
	rulesCommand(t, b, "deny u readwrite mqtt alarm")
	rulesCommand(t, b, "deny u mqtt --others")
	u, admin := connectAMQP(t, b.Addresses, "u"), connectAMQP(t, b.Addresses, "root")
	must := func(what string, got, want bool) {
		t.Helper()
		if got != want {
			t.Errorf("%s: got %t, want %t", what, got, want)
		}
	}

	holds := func(who amqpUser, queue string, want ...string) {
		t.Helper()
		if got := who.drain(queue); !slices.Equal(got, want) {
			t.Errorf("queue %s: got %q, want %q", queue, got, want)
		}
	}

	// Reading.
	for _, queue := range []string{"bound", "unrouted"} {
		u.declare(queue, nil)
	}
	for _, queue := range []string{"alarm", "orders", "secret/q"} {
		admin.declare(queue, nil)
	}
	for key, want := range map[string]bool{
		"own.#":    true,
		"#":        false,
		"*":        false,
		"own.#.x":  false,
		"own/x.#":  false,
		"id/+":     false,
		"secret/#": false,
	} {
		must("bind with "+key, u.bind("bound", "amq.topic", key), want)
	}
	must("share a wide filter", u.declare("$share/g/#", nil), false)
	u.bind("unrouted", "amq.fanout", "")
	api.Must(t, "PUT", "policies/%2F/ae",
		`{"pattern":"^amq\\.topic$","apply-to":"exchanges","definition":{"alternate-exchange":"amq.fanout"}}`)
	api.Must(t, "PUT", "exchanges/%2F/amq.topic/log", `{"topic":"log"}`)
	root := connectDevice(t, b.Addresses, "root", "root")

	for _, topic := range []string{"own/a", "own.x/a", "secret/q", "alarm"} {
		root.publish(topic, "from "+topic, true)
	}
	admin.publish("", "orders", "order")
	holds(u, "bound", "from own/a")
	holds(u, "unrouted")
	holds(u, "alarm")
	holds(u, "secret/q")
	holds(u, "orders", "order")
	for path, want := range map[string]int{
		"mqtt/retained/%2F":                                    1,
		"logs/%2F/log/messages":                                1,
		"logs/%2F/alarm/messages":                              0,
		"logs/%2F/" + url.PathEscape("secret/q") + "/messages": 0,
	} {
		status, body := api.Call(t, "GET", path, "")
		if got := strings.Count(body, `"from `); got != want || status == 404 {
			t.Errorf("GET %s: got %d messages (%d %s), want %d", path, got, status, body, want)
		}
	}
	must("unbind", u.try(func(ch *amqp.Channel) error { return ch.QueueUnbind("bound", "own.#", "amq.topic", nil) }), true)
	root.publish("own/b", "unbound", false)
	holds(u, "bound")
	holds(u, "unrouted", "unbound")

	// Writing.
	root.subscribe("+/w")
	admin.declare("watch", nil)
	admin.bind("watch", "amq.topic", "secret.w")
	must("publish with a client ID's rule", u.publish("amq.topic", "id.w", "direct"), false)
	u.try(func(ch *amqp.Channel) error { return ch.ExchangeBind("amq.topic", "", "amq.match", false, nil) })
	u.declare("dying", amqp.Table{
		"x-message-ttl":             0,
		"x-dead-letter-exchange":    "amq.topic",
		"x-dead-letter-routing-key": "secret.w",
	})

	u.publish("", "dying", "dead letter")
	wait.Above(t, "the denied dead letter", 0, func() float64 { return b.MetricOrZero(t, "trivium_dead_letters_denied_total") })
	api.Must(t, "PUT", "topics/%2F/commands", `{}`)
	api.Must(t, "PUT", "routes/%2F/r", `{"topic":"commands","template":"secret/w"}`)
	u.publish("", "commands", "route")
	wait.Contains(t, "the denied route", `"state":"blocked"`, func() string { return g.Must(t, "GET", "routes/%2F/r", "") })

	api.Must(t, "PUT", "parameters/shovel/%2F/s",
		`{"value":{"src-uri":"amqp://","src-exchange":"amq.topic","src-exchange-key":"own.in.#",
		"dest-uri":"amqp://","dest-exchange":"amq.topic","dest-exchange-key":"own.w"}}`)
	wait.Contains(t, "the shovel's binding", "own/in/#", func() string { return g.Must(t, "GET", "bindings", "") })

	root.publish("own.in/x", "too wide", false)
	root.publish("own/in/x", "shovel", false)
	root.expect("own/w shovel")

	for _, key := range []string{"secret.w", "own.w"} {
		u.publish("amq.match", key, "bound exchange")
	}
	root.expect("own/w bound exchange")
	holds(admin, "watch")

	// A policy does not bring another's shared subscription within reach.
	denied := b.Metric(t, "trivium_dead_letters_denied_total")
	admin.declare("$share/g/hidden/#", amqp.Table{"x-message-ttl": 0})
	api.Must(t, "DELETE", "policies/%2F/ae", "")
	api.Must(t, "PUT", "policies/%2F/dlx",
		`{"pattern":"hidden","apply-to":"queues","definition":{"dead-letter-exchange":"amq.fanout"}}`)

	wait.Above(t, "the withheld dead letter", denied, func() float64 {
		root.publish("hidden/x", "hidden", false)
		return b.Metric(t, "trivium_dead_letters_denied_total")
	})
	must("a dead letter was read", slices.Contains(u.drain("unrouted"), "hidden"), false)
}

func TestNewDenialNarrowsEarlierBindingsAndDeadLetters(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	g := guest(b.Addresses)
	addUser(t, g, "root", "", "%2F")
	addUser(t, g, "u", "", "%2F")
	u := connectAMQP(t, b.Addresses, "u")
	u.declare("filter", nil)
	u.bind("filter", "amq.topic", "dev/#")
	u.declare("key", nil)
	u.bind("key", "amq.topic", "dev.#")
	u.declare("indirect", nil)
	u.bind("indirect", "amq.fanout", "")
	u.try(func(ch *amqp.Channel) error { return ch.ExchangeBind("amq.fanout", "dev.#", "amq.topic", false, nil) })
	u.declare("dead", nil)
	u.bind("dead", "amq.direct", "dead")
	u.declare("$share/g/dev/key", amqp.Table{
		"x-message-ttl":             0,
		"x-dead-letter-exchange":    "amq.direct",
		"x-dead-letter-routing-key": "dead",
	})

	check := func(when string, want ...string) {
		t.Helper()
		root, admin := connectDevice(t, b.Addresses, "root", "root"), connectAMQP(t, b.Addresses, "root")

		root.publish("dev/key", "key", false)
		admin.publish("amq.topic", "dev.key", "key")
		root.publish("dev/state", "state", false)
		for _, queue := range []string{"filter", "key", "indirect"} {
			if got := admin.drain(queue); !slices.Equal(got, want) {
				t.Errorf("queue %s %s: got %q, want %q", queue, when, got, want)
			}
		}
	}

	rulesCommand(t, b, "allow u read mqtt dev/#")
	rulesCommand(t, b, "deny u read mqtt dev/key")
	check("after the denial", "state")
	wait.Above(t, "the withheld dead letter", 0, func() float64 { return b.MetricOrZero(t, "trivium_dead_letters_denied_total") })
	if got := u.drain("dead"); len(got) > 0 {
		t.Errorf("dead letters after the denial: got %q, want none", got)
	}

	b.Stop()
	b.Run()
	check("after a restart", "state")

	admin := connectAMQP(t, b.Addresses, "root")
	admin.bind("filter", "amq.topic", "dev/#")
	admin.bind("key", "amq.topic", "dev.#")
	admin.try(func(ch *amqp.Channel) error { return ch.ExchangeBind("amq.fanout", "dev.#", "amq.topic", false, nil) })
	check("after another user has bound it", "key", "key", "state")
}

func TestDeclaringAQueueOnATopicDoesNotLiftMQTTRules(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	g := guest(b.Addresses)
	addUser(t, g, "root", "", "%2F")
	api := addUser(t, g, "u", "management", "%2F")
	rulesCommand(t, b, "allow u readwrite mqtt own/#")
	rulesCommand(t, b, "deny u mqtt --others")
	connectDevice(t, b.Addresses, "root", "root", persistent).subscribe("$share/alarm/alarm")
	for _, topic := range []string{"secret%2Flog", "own%2Flog", "orders"} {
		g.Must(t, "PUT", "topics/%2F/"+topic, `{}`)
	}
	u := connectAMQP(t, b.Addresses, "u")

	if u.declare("alarm", nil) {
		t.Error("declare on the topic of a shared subscription: got success, want a refusal")
	}
	if status, body := api.Call(t, "PUT", "exchanges/%2F/amq.direct/log", `{"topic":"alarm"}`); status < 400 {
		t.Errorf("exchange log on the topic of a shared subscription: got %d %s, want a refusal", status, body)
	}

	for queue, want := range map[string]bool{"secret/log": false, "own/log": true, "orders": true} {
		if got := u.declare(queue, amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": "amq.fanout"}); got != want {
			t.Errorf("declare %s with a dead-letter exchange: got %t, want %t", queue, got, want)
		}
	}
}
