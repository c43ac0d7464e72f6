package exchangelog

import (
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestEveryExchangeTypeIsLoggedWithOrWithoutRoute(t *testing.T) {
	for _, kind := range []string{"direct", "fanout", "topic", "headers", "x-consistent-hash", "x-modulus-hash", "x-random"} {
		t.Run(kind, func(t *testing.T) {
			a, ch := guest(t, shared), channel(t, shared)
			x := a.logged(kind, nil)
			publish(t, ch, x, "1", "unrouted")
			queue := boundQueue(t, ch, x, "1", nil)
			publish(t, ch, x, "1", "routed")
			expectMessage(t, ch, queue, "routed")
			a.expectLog(x+".log", "1=unrouted", "1=routed")
		})
	}
}

func TestMandatoryMessageIsReturnedAndLoggedBeforeItsConfirm(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := a.logged("direct", nil)
	returns := ch.NotifyReturn(make(chan amqp.Return, 1))
	for i := range 20 {
		confirm, err := ch.PublishWithDeferredConfirm(x, "k", true, false, amqp.Publishing{})
		harness.Must(t, err)
		acked := confirm.Wait()
		if _, total := a.ends(x + ".log"); !acked || len(returns) != 1 || total != i+1 {
			t.Fatalf("publish %d: got ack %v after %d returns and %d records, want an ack after 1 and %d",
				i, acked, len(returns), total, i+1)
		}
		<-returns
	}

	response := a.Must(t, "POST", "exchanges/%2F/"+x+"/publish",
		object{"routing_key": "k", "payload": "", "payload_encoding": "string", "properties": object{}})
	if _, total := a.ends(x + ".log"); !strings.Contains(response, "false") || total != 21 {
		t.Fatalf("HTTP publish: got %s and %d records, want unrouted and 21", response, total)
	}
}

func TestAlternateAndBoundExchangesAreLoggedOnce(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	bound := a.logged("fanout", nil)
	alternate := a.logged("fanout", nil)
	x := a.logged("direct", object{"alternate-exchange": alternate})
	a.Must(t, "PUT", logPath(bound), object{"topic": x + ".log"})
	harness.Must(t, ch.ExchangeBind(bound, "", alternate, false, nil))
	harness.Must(t, ch.QueueBind(alternate+".log", "", bound, false, nil))
	queue := boundQueue(t, ch, bound, "", nil)
	publish(t, ch, x, "k", "a")
	publish(t, ch, bound, "k", "b")

	expectMessage(t, ch, queue, "a")
	a.expectLog(x+".log", "k=a", "k=b")
	a.expectLog(alternate+".log", "k=a", "k=b")
}

func TestDeadLetterIsLoggedOnceAcrossRetries(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := a.logged("fanout", nil)
	source := boundQueue(t, ch, "amq.direct", harness.Name("key"), amqp.Table{
		"x-queue-type":              "quorum",
		"x-message-ttl":             1,
		"x-dead-letter-exchange":    x,
		"x-dead-letter-routing-key": "dead",
		"x-dead-letter-strategy":    "at-least-once",
		"x-overflow":                "reject-publish",
	})

	publish(t, ch, "", source, "a")
	a.expectLog(x+".log", "dead=a")
	expectMessage(t, ch, boundQueue(t, ch, x, "", nil), "a")
	a.expectLog(x+".log", "dead=a")
}

func TestDelayedMessageIsLoggedOnceAtPublish(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := a.logged("x-delayed-message", object{"x-delayed-type": "fanout"})
	next := a.logged("fanout", nil)
	harness.Must(t, ch.ExchangeBind(next, "", x, false, nil))
	queue := boundQueue(t, ch, next, "", nil)
	harness.PublishConfirmed(t, ch, x, "k", amqp.Publishing{Body: []byte("late"), Headers: amqp.Table{"x-delay": 3_600_000}})
	harness.PublishConfirmed(t, ch, x, "k", amqp.Publishing{Body: []byte("soon"), Headers: amqp.Table{"x-delay": 50}})

	expectMessage(t, ch, queue, "soon")
	a.expectLog(x+".log", "k=late", "k=soon")
	a.expectLog(next+".log", "k=soon")
}

func TestMQTTPublishIsLoggedWithinTheUsersTopicPermissions(t *testing.T) {
	a := guest(t, shared)
	user := a.addUser(".*", ".*", ".*")
	a.Must(t, "PUT", "topic-permissions/%2F/"+user.User,
		object{"exchange": "amq.topic", "write": ".*", "read": `^(open\.|\$SYS)`})
	user.Must(t, "PUT", logPath("amq.topic"), nil)
	defer a.Must(t, "DELETE", "topics/%2F/amq.topic.log", nil)

	socket, err := net.Dial("tcp", shared.MQTT)
	harness.Must(t, err)
	defer socket.Close()
	c := paho.NewClient(paho.ClientConfig{Conn: socket})
	_, err = c.Connect(t.Context(), &paho.Connect{ClientID: harness.Name("device"), CleanStart: true})
	harness.Must(t, err)
	before := a.withheld()
	for i, topic := range []string{"open/a", "secret/a", "open.a/b", "open/b"} {
		ack, err := c.Publish(t.Context(), &paho.Publish{Topic: topic, QoS: 1, Payload: []byte("v")})
		harness.Must(t, err)
		if _, total := a.ends("amq.topic.log"); ack.ReasonCode != 0x10 || total != 1+i/3 {
			t.Fatalf("%s: got PUBACK %#x after %d records, want 0x10 after %d", topic, ack.ReasonCode, total, 1+i/3)
		}
	}

	a.expectLog("amq.topic.log", "open/a=v", "open/b=v")
	if got := a.withheld() - before; got != 2 {
		t.Fatalf("withheld messages: got %d, want 2", got)
	}
}

func TestSubscribersToTheTopicNameGetMessagesButAreNoRoute(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := a.logged("direct", nil)
	messages := make(chan mqtt.Message, 8)
	for i, filter := range []string{x + ".log", x + ".log", "$share/g/" + x + ".log"} {
		c := shared.DialMQTT(t, harness.Name("device"), func(o *mqtt.ClientOptions) {
			o.SetCleanSession(i == 0).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { messages <- m })
		})
		harness.WaitToken(t, c.Subscribe(filter, 1, nil))
	}

	returns := ch.NotifyReturn(make(chan amqp.Return, 1))
	harness.Must(t, ch.Publish(x, "k", true, false, amqp.Publishing{Body: []byte("a")}))
	harness.Receive(t, returns)
	for range 3 {
		if m := harness.Receive(t, messages); string(m.Payload()) != "a" {
			t.Fatalf("payload: got %q, want a", m.Payload())
		}
	}
	a.expectLog(x+".log", "k=a")
}

func TestEmptyRoutingKeyUsesSeveralPartitions(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := a.logged("fanout", nil)
	a.Must(t, "PUT", logPath(x), object{"partitions": 3})
	body := make([]byte, 20_000)
	for range 60 {
		harness.Must(t, ch.Publish(x, "", false, false, amqp.Publishing{Body: body}))
	}
	for range 10 {
		harness.PublishConfirmed(t, ch, x, "", amqp.Publishing{Body: body, Headers: amqp.Table{"x-deduplication-id": "same"}})
	}

	if ends, total := a.ends(x + ".log"); total != 61 || len(ends) != 3 || slices.Contains(ends, 0) {
		t.Fatalf("records per partition: got %v, want 61 in all three", ends)
	}
}

func TestPermissionsAndNames(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := harness.Name("x")
	a.Must(t, "PUT", "exchanges/%2F/"+x, object{"type": "fanout"})
	for _, p := range [][3]string{{"", ".*", ".*"}, {".*", "", ".*"}, {".*", ".*", `\.log$`}} {
		a.addUser(p[0], p[1], p[2]).Expect(t, http.StatusUnauthorized, "PUT", logPath(x), nil)
	}

	a.Expect(t, http.StatusUnauthorized, "PUT", logPath("amq.default"), nil)
	a.Expect(t, http.StatusNotFound, "PUT", logPath("missing"), nil)
	a.Expect(t, http.StatusBadRequest, "PUT", logPath(x), object{"topic": boundQueue(t, ch, x, "", nil)})

	provisional := harness.Name("q")
	publish(t, ch, "", provisional, "")
	a.Expect(t, http.StatusBadRequest, "PUT", logPath(x), object{"topic": provisional})

	owner := a.addUser(`\.log$`, `\.log$`, "^"+x+"$")
	owner.Expect(t, http.StatusCreated, "PUT", logPath(x), nil)
	other := a.addUser("^other$", "^other$", ".*")
	other.Expect(t, http.StatusUnauthorized, "PUT", logPath(x), object{"topic": "other"})
	other.Expect(t, http.StatusUnauthorized, "DELETE", logPath(x), nil)

	publish(t, ch, x, "k", "a")
	a.Must(t, "DELETE", "users/"+owner.User, nil)
	publish(t, ch, x, "k", "withheld")
	if info := string(a.Must(t, "GET", logPath(x), nil)); !strings.Contains(info, `"blocked"`) {
		t.Fatalf("log of a deleted user: got %s, want the state blocked", info)
	}
	a.Expect(t, http.StatusNoContent, "PUT", logPath(x), nil)

	publish(t, ch, x, "k", "b")
	a.expectLog(x+".log", "k=a", "k=b")
}

func TestQueueOnTheTopicAndDeletions(t *testing.T) {
	a, ch := guest(t, shared), channel(t, shared)
	x := a.logged("fanout", nil)
	publish(t, ch, x, "k", "a")
	harness.Declare(t, ch, x+".log")
	expectMessage(t, ch, x+".log", "a")
	a.Must(t, "DELETE", "queues/%2F/"+x+".log", nil)
	publish(t, ch, x, "k", "b")
	a.Must(t, "DELETE", "exchanges/%2F/"+x+"?if-unused=true", nil)

	harness.Must(t, ch.ExchangeDeclare(x, "fanout", true, true, false, false, nil))
	publish(t, ch, x, "k", "not logged")
	a.expectLog(x+".log", "k=a", "k=b")
	a.Expect(t, http.StatusCreated, "PUT", logPath(x), nil)
	a.Must(t, "DELETE", "topics/%2F/"+x+".log", nil)
	a.Expect(t, http.StatusNotFound, "GET", logPath(x), nil)

	a.Expect(t, http.StatusCreated, "PUT", logPath(x), nil)
	harness.Must(t, ch.QueueUnbind(boundQueue(t, ch, x, "", nil), "", x, nil))
	a.Expect(t, http.StatusNotFound, "GET", "exchanges/%2F/"+x, nil)
}

func TestCommandLineDefinitionsAndRestart(t *testing.T) {
	a := guest(t, shared)
	vhost := harness.Name("vhost")
	a.Must(t, "PUT", "vhosts/"+vhost, nil)
	a.Must(t, "PUT", "permissions/"+vhost+"/guest", object{"configure": ".*", "write": ".*", "read": ".*"})
	command := []string{"exchange", "log", "amq.fanout", "--url", "http://" + shared.HTTP, "-t", vhost}
	harness.ExpectOutput(t, 0,
		append(command, "--topic", "history", "--partitions", "2", "--retention", "1h"), "history", "3600000")

	a.Must(t, "PUT", "queues/"+vhost+"/history", object{"durable": true})
	definitions := json.RawMessage(a.Must(t, "GET", "definitions/"+vhost, nil))
	harness.ExpectOutput(t, 0, append(command, "--off"))
	harness.ExpectOutput(t, 1, append(command, "--off"), "has no log")

	b := harness.Start(t)
	imported := guest(t, b.Addresses)
	imported.Must(t, "POST", "definitions/%2F", definitions)
	b.Stop()
	b.Run()
	publish(t, channel(t, b.Addresses), "amq.fanout", "k", "a")

	imported.expectLog("history", "k=a")
	if ends, _ := imported.ends("history"); len(ends) != 2 {
		t.Fatalf("partitions: got %d, want 2", len(ends))
	}
}
