package shovels

import (
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestEditKeepsTheBacklog(t *testing.T) {
	t.Parallel()
	mqttURI := "mqtt://guest:guest@" + shared.MQTT
	exchange := func(uri, key string) object {
		return object{"src-uri": uri, "src-exchange": "amq.topic", "src-exchange-key": key}
	}
	filter := func(uri, key string) object { return object{"src-uri": uri, "src-topic": key} }
	for name, source := range map[string]func(before bool, key string) object{
		"binding":        func(_ bool, key string) object { return exchange("amqp://", key) },
		"remote binding": func(_ bool, key string) object { return exchange(amqpURI(shared), key) },
		"filter":         func(_ bool, key string) object { return filter("mqtt://", key) },
		"remote filter":  func(_ bool, key string) object { return filter(mqttURI, key) },
		"binding to filter": func(before bool, key string) object {
			if before {
				return exchange("amqp://", key)
			}
			return filter("mqtt://", key)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, c := guest(t, shared), dial(t, shared)
			to, open := a.fullQueue(c)
			shovel, first, second := harness.Name("shovel"), harness.Name("key"), harness.Name("key")
			set := func(value object) {
				value["dest-queue"] = to
				a.Must(t, "PUT", "parameters/shovel/%2F/"+shovel, object{"value": value})
			}

			set(source(true, first))
			a.awaitState(shovel, "running")
			c.publish("amq.topic", first, "a", "b", "c")
			a.awaitState(shovel, "blocked")

			set(source(false, second))
			a.awaitState(shovel, "blocked")
			open()
			c.expectBodies(to, []string{"a", "b", "c"})

			c.publish("amq.topic", second, "d")
			c.expectBodies(to, []string{"d"})
			c.publish("amq.topic", first, "no longer wanted")
			c.publish("amq.topic", second, "e")
			c.expect(to, "e")
			a.Must(t, "DELETE", statusPath(shovel), nil)
			if queues := a.Must(t, "GET", "queues?columns=name", nil); strings.Contains(queues, shovel+`"`) ||
				strings.Contains(queues, shovel+"/") {
				t.Errorf("queues after the deletion: got %s, want none of shovel %s", queues, shovel)
			}
		})
	}
}

func TestEditNamesTheBacklogThatItLeavesAtAnotherBroker(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	name, from, to := harness.Name("shovel"), c.fanout(), c.queue(nil)
	set := func(want string, source ...string) string {
		return trivium(t, shared, 0, want, append([]string{"shovel", "set", name, "dest-queue=" + to}, source...)...)
	}
	remote := []string{"src-uri=" + amqpURI(shared), "src-exchange=" + from}
	set("", remote...)
	defer a.Must(t, "DELETE", statusPath(name), nil)

	a.awaitState(name, "running")
	set("stay at amqp://guest:REDACTED@"+shared.AMQP, "src-queue="+c.queue(nil))
	a.awaitState(name, "running")

	c.publish(from, "", "1")
	if got := set("", remote...); strings.Contains(got, "warning") {
		t.Errorf("output of the return to the former source: got %q, want no warning", got)
	}
	c.expect(to, "1")
}

func TestEditOfTheClientIDWarnsOfTheBacklog(t *testing.T) {
	t.Parallel()
	name, to := harness.Name("shovel"), dial(t, shared).queue(nil)
	set := func(id, want string) {
		uri := "src-uri=mqtt://" + shared.MQTT + "?client_id=" + name + id
		trivium(t, shared, 0, want, "shovel", "set", name, uri, "src-topic="+name, "dest-queue="+to)
	}
	set("a", "")
	defer guest(t, shared).Must(t, "DELETE", statusPath(name), nil)

	set("b", "stay at mqtt://"+shared.MQTT+"?client_id="+name+"a")
}

func TestStoppedShovelKeepsItsAutoDeleteSource(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := harness.Name("queue"), c.queue(rejectsAfter2)
	_, err := c.QueueDeclare(from, true, true, false, false, nil)
	harness.Must(t, err)
	c.publish("", from, five...)
	name := a.shovel(object{"src-queue": from, "dest-queue": to})

	a.awaitState(name, "blocked")
	a.Must(t, "POST", statusPath(name)+"/stop", nil)
	c.awaitNoConsumers(from)
	a.Must(t, "POST", statusPath(name)+"/start", nil)
	c.expectSequence(to, len(five), nil)
	a.Must(t, "DELETE", statusPath(name), nil)
	wait.Equal(t, "the deletion of the queue", http.StatusNotFound, func() int { return a.Status(t, "GET", "queues/%2F/"+from) })
}

func TestShovelReadsAnExchangeThatIsDeclaredAgain(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	a, c := guest(t, shared), dial(t, shared)
	for _, uri := range uris() {
		from, to := c.fanout(), c.queue(nil)
		name := a.shovel(object{"src-uri": uri, "src-exchange": from, "dest-queue": to})
		a.awaitState(name, "running")

		harness.Must(t, c.ExchangeDelete(from, false, false))
		a.await(name, "the missing exchange", func(s status) bool {
			return s.State == "blocked" && strings.Contains(s.Reason, "no exchange")
		})

		harness.Must(t, c.ExchangeDeclare(from, "fanout", true, false, false, false, nil))
		a.awaitState(name, "running")
		c.publish(from, "", "1")
		c.expect(to, "1")
		a.Must(t, "DELETE", statusPath(name), nil)
	}
}

func TestShovelWithoutURIsIsInItsOwnTenant(t *testing.T) {
	t.Parallel()
	a := guest(t, shared)
	vhost := harness.Name("vhost")
	a.Must(t, "PUT", "vhosts/"+vhost, nil)
	a.Must(t, "PUT", "permissions/"+vhost+"/guest", object{"configure": ".*", "write": ".*", "read": ".*"})
	a.Must(t, "PUT", "parameters/shovel/"+vhost+"/s", object{"value": object{"src-queue": "from", "dest-queue": "to"}})
	wait.Equal(t, "the target", http.StatusOK, func() int { return a.Status(t, "GET", "queues/"+vhost+"/to") })
	a.Must(t, "GET", "queues/"+vhost+"/from", nil)
}

func TestOrderByKeySurvivesBinaryHeadersAndShovels(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	secondWaits := func(queue string) {
		t.Helper()
		wait.Equal(t, "three messages", 3, func() int { return c.length(queue) })
		if got := string(c.next(queue).Body) + string(c.next(queue).Body); got != "ac" {
			t.Errorf("queue %s: got %s, want ac, because b has the key of a", queue, got)
		}
	}

	for _, key := range []func(b byte) any{func(b byte) any {
		return []byte{b}
	}, func(b byte) any { return string([]byte{0xff, b}) }} {
		queue := c.queue(amqp.Table{"x-order-by": "header:id"})
		for i, body := range []string{"a", "b", "c"} {
			harness.PublishConfirmed(t, c.Channel, "", queue, amqp.Publishing{
				Body:    []byte(body),
				Headers: amqp.Table{"id": key(byte(i / 2))},
			})
		}
		secondWaits(queue)
	}

	for _, uri := range uris() {
		from, to := c.fanout(), c.queue(amqp.Table{"x-order-by": "key"})
		a.shovel(object{"src-exchange": from, "dest-uri": uri, "dest-queue": to})
		c.publish(from, "first", "a", "b")
		c.publish(from, "second", "c")
		secondWaits(to)
	}
}
