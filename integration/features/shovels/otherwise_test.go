package shovels

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	good      = `{"value":1}`
	asText    = `{"value":"2"}`
	truncated = `{"value":95,"unit":`
)

// selecting returns the settings of a shovel with a condition and an otherwise queue.
func selecting(source object, where, otherwise string) object {
	return with(object{"src-filter": object{"where": where}, "otherwise-queue": otherwise}, source)
}

func (a api) set(name string, value object) {
	a.t.Helper()
	a.Must(a.t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
}

func (a api) hasProblem(title, object string) bool {
	list, err := a.Problems()
	harness.Must(a.t, err)
	return slices.ContainsFunc(list, func(p harness.Problem) bool { return p.Title == title && p.Object == object })
}

func TestOtherwiseKeepsTheRestOfEveryKindOfSource(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	exchange, queue, remote, topic, site := c.fanout(), c.queue(nil), c.queue(nil), harness.Name("topic"), harness.Name("site")
	a.Must(t, "PUT", "topics/%2F/"+topic, object{"partitions": 1})

	for _, way := range []struct {
		destination, exchange, key string
		source                     object
	}{
		{"exchange=" + exchange + "&routing_key=k", exchange, "k", object{"src-exchange": exchange}},
		{"queue=" + queue, "", queue, object{"src-queue": queue}},
		{"queue=" + remote, "", remote, object{"src-uri": amqpURI(shared), "src-queue": remote}},
		{"kafka_topic=" + topic, "", topic, object{"src-protocol": "kafka", "src-topic": topic}},
		{"mqtt_topic=" + site + "/v1.0", "amq.topic", site + ".v1.0", object{"src-protocol": "mqtt", "src-topic": site + "/+"}},
	} {
		name, target, rest := harness.Name("shovel"), c.queue(nil), harness.Name("rest")
		source := with(object{"dest-queue": target, "dest-keep-address": way.exchange != ""}, way.source)
		a.set(name, selecting(source, "value is number", rest))
		for _, body := range []string{asText, good, truncated} {
			a.Must(t, "POST", "publish/%2F?"+way.destination, body)
		}

		a.await(name, "all outcomes", func(s status) bool { return s.Forwarded == 1 && s.Filtered == 2 && s.DeadLettered == 0 })
		c.expect(target, good)
		a.run(rest, "redrive", object{}, 0, 2)

		// The corrected condition takes one of the two.
		a.set(name, selecting(source, "exists(value)", rest))
		left := a.run(rest, "redrive", object{}, 1, 1)
		if !strings.Contains(left.LastError, "exists(value)") {
			t.Errorf("%s: got the refusal %q, want the current condition", way.destination, left.LastError)
		}
		redriven, other := c.expect(target, asText)[0], c.expect(rest, truncated)[0]
		if redriven.Headers["x-shovel-error"] != nil || (way.exchange != "" && redriven.RoutingKey != way.key) {
			t.Errorf("%s: got the key %q and %v after the redrive, want its key and no error",
				way.destination, redriven.RoutingKey, redriven.Headers)
		}
		reason := other.Headers["x-shovel-error"]
		if other.Exchange != way.exchange || other.RoutingKey != way.key || reason != "the condition is not met: value is number" {
			t.Errorf("%s: got %q, %q and %q, want %q, %q and the condition",
				way.destination, other.Exchange, other.RoutingKey, reason, way.exchange, way.key)
		}
	}
}

// The header with the condition must not make a text match.
func TestRedriveToAWebhookLeavesWhatStillFails(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	endpoint := startEndpoint(t, nil)
	queue, rest := c.queue(nil), harness.Name("rest")
	trivium(t, shared, 0, "", "shovel", "set", queue, "src-queue="+queue, "dest-uri="+endpoint.URL, "dest-concurrency=4",
		"--text", "urgent", "--otherwise", rest)
	for _, body := range []string{"dull", "urgent"} {
		harness.PublishConfirmed(t, c.Channel, "", queue, amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"typed": 1}})
	}
	a.await(queue, "all outcomes", func(s status) bool { return s.Forwarded == 1 && s.Filtered == 1 })

	trivium(t, shared, 0, "which stay in the queue", "queue", "redrive", rest, "--dry-run")
	trivium(t, shared, 1, "left 1 message in the queue", "queue", "redrive", rest)

	got := bodiesOf(endpoint.received())
	if !slices.Equal(got, []string{"urgent"}) {
		t.Errorf("requests: got %q, want only the urgent one", got)
	}
	if !a.hasProblem("A shovel has set messages aside", queue) {
		t.Error("status does not report the otherwise queue, which has a message and no consumer")
	}
	c.expect(rest, "dull")
}

func TestFullOtherwiseQueueLosesNothingUnlessItDropsItsHead(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	const count = 20

	from, to := c.queue(nil), c.queue(nil)
	rejecting := c.queue(amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
	c.publish("", from, numbers(0, count)...)
	name := a.shovel(selecting(object{"src-queue": from, "dest-queue": to}, "payload < 0", rejecting))
	a.await(name, "a full otherwise queue", func(s status) bool {
		return s.State == "blocked" && strings.Contains(s.Reason, "otherwise queue")
	})
	c.expectSequence(rejecting, count, nil)

	from, dropping := c.queue(nil), c.queue(amqp.Table{"x-max-length": 1})
	c.publish("", from, numbers(0, count)...)
	c.publish("", from, "-1")
	a.shovel(selecting(object{"src-queue": from, "dest-queue": to}, "payload < 0", dropping))
	c.expect(to, "-1")
}

func TestOtherwiseQueueMayNotBeOrFeedTheSource(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	queue, site := c.queue(nil), harness.Name("site")
	fromQueue := object{"src-queue": queue, "dest-queue": "unused"}
	fromMQTT := object{"src-protocol": "mqtt", "src-topic": site + "/#", "dest-queue": site}
	refuse := func(what, want string, value object) {
		t.Helper()
		code, body := a.Call(t, "PUT", "parameters/shovel/%2F/"+harness.Name("refused"), object{"value": value})
		if code < 400 ||
			!strings.Contains(body, want) {
			t.Errorf("%s: got status %d and %s, want a refusal with %q", what, code, body, want)
		}
	}
	deadLettersTo := func(exchange string) string { return c.queue(amqp.Table{"x-dead-letter-exchange": exchange}) }
	readBy := func(target object) string {
		rest := c.queue(nil)
		a.shovel(with(object{"src-queue": rest}, target))
		return rest
	}
	routed := c.queue(nil)
	trivium(t, shared, 0, "", "route", "set", routed, routed, site+"/again")

	refuse("no condition", "without a condition", with(object{"otherwise-queue": "rest"}, fromQueue))
	refuse("the source", "are the same", selecting(fromQueue, "a = 1", queue))
	refuse("the target", "are the same", selecting(fromQueue, "a = 1", "unused"))
	refuse("another name", "would feed", selecting(object{"src-queue": "$queue/" + queue, "dest-queue": "unused"}, "a = 1", queue))
	refuse("default exchange", "would feed", selecting(fromQueue, "a = 1", deadLettersTo("")))
	refuse("bound exchange", "would feed", selecting(fromQueue, "a = 1", deadLettersTo(c.fanout(queue))))
	refuse("amq.topic", "would feed", selecting(fromMQTT, "a = 1", deadLettersTo("amq.topic")))
	refuse("two shovels", "would feed", selecting(fromQueue, "a = 1", readBy(object{"dest-queue": readBy(object{"dest-queue": queue})})))
	refuse("shovel to MQTT", "would feed", selecting(fromMQTT, "a = 1", readBy(object{"dest-uri": "mqtt://"})))
	refuse("route", "would feed", selecting(fromMQTT, "a = 1", routed))

	a.set(site, selecting(fromMQTT, "a = 1", readBy(object{"dest-uri": "mqtt://", "dest-topic-prefix": "bad/"})))
	rest := harness.Name("rest")
	a.set(site, selecting(fromMQTT, "a = 1", rest))
	refuse("a later shovel", "would feed", object{"src-queue": rest, "dest-exchange": "amq.topic"})
}

func TestLoopThroughALaterBindingEndsInTheDeadLetterQueue(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to, rest, exchange := c.queue(nil), c.queue(nil), c.queue(nil), c.fanout()
	name := a.shovel(selecting(object{"src-queue": from, "dest-queue": to}, "value is number", rest))
	a.shovel(object{"src-queue": rest, "dest-exchange": exchange, "prevent-loops": false})
	harness.Must(t, c.QueueBind(from, "", exchange, false, nil))

	c.publish("", from, truncated)

	s := a.await(name, "a dead letter", func(s status) bool { return s.DeadLettered == 1 })
	a.run(s.DeadLetterQueue, "redrive", object{}, 0, 1)
	c.expect(s.DeadLetterQueue, truncated)
	c.expect(to)
}

func TestOtherwiseQueueNeedsTheRightToWrite(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to, secret := c.queue(nil), c.queue(nil), c.queue(nil)
	user := a.addUser("policymaker", "^("+from+"|"+to+")$")

	value := selecting(object{"src-queue": from, "dest-queue": to}, "a = 1", secret)
	code, body := user.Call(t, "PUT", "parameters/shovel/%2F/"+from, object{"value": value})

	if code != http.StatusUnauthorized && code != http.StatusForbidden {
		t.Errorf("got status %d and %s, want a denial", code, body)
	}
	a.Expect(t, http.StatusNotFound, "GET", statusPath(from), nil)
}
