package shovels

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// faultyEndpoint answers 502 to the bodies that begin with "bad" until it is repaired, and accepts the others.
type faultyEndpoint struct {
	*hookEndpoint
	repaired atomic.Bool
	accepted inbox
}

func startFaultyEndpoint(t *testing.T) *faultyEndpoint {
	e := new(faultyEndpoint)
	e.hookEndpoint = startEndpoint(t, func(w http.ResponseWriter, r hookRequest, _ int) {
		if strings.HasPrefix(r.body, "bad") && !e.repaired.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else {
			e.accepted.add([]byte(r.body))
		}
	})
	return e
}

// await waits until the bodies have been accepted. Those with the same prefix before a slash must come in order.
func (e *faultyEndpoint) await(t *testing.T, bodies ...string) {
	t.Helper()
	byKey := func(list []string) map[string][]string {
		lists := map[string][]string{}
		for _, body := range list {
			key, _, _ := strings.Cut(body, "/")
			lists[key] = append(lists[key], body)
		}
		return lists
	}

	wait.NoError(t, "the accepted requests", func() error {
		got := byKey(e.accepted.all())
		for key, want := range byKey(bodies) {
			if err := checkOrder(got[key], want); err != nil {
				return fmt.Errorf("key %s: %w", key, err)
			}
		}
		return nil
	})
}

// readings returns rounds of bodies of the form DEVICE/ROUND.
func readings(rounds int, devices ...string) (bodies []string) {
	for round := range rounds {
		for _, device := range devices {
			bodies = append(bodies, fmt.Sprintf("%s/%d", device, round))
		}
	}
	return bodies
}

// keyedSource is a source, and the query that publishes to it once the name of a device is added as the key.
type keyedSource struct {
	settings object
	query    string
}

// keyedSources creates one source of each kind. The remote ones are at a node.
func keyedSources(t *testing.T, node harness.Addresses) map[string]keyedSource {
	a, c := guest(t, node), dial(t, node)
	queue := func(uri string, arguments amqp.Table, more object) keyedSource {
		name := c.queue(arguments)
		return keyedSource{with(object{"src-uri": uri, "src-queue": name}, more), "queue=" + name + "&key="}
	}

	topic := func(uri string) keyedSource {
		name := harness.Name("topic")
		a.Must(t, "PUT", "topics/%2F/"+name, object{"partitions": 2})
		return keyedSource{object{"src-uri": uri, "src-topic": name}, "kafka_topic=" + name + "&key="}
	}

	filter := func(uri string) keyedSource {
		name := harness.Name("devices")
		return keyedSource{object{"src-uri": uri, "src-topic": name + "/#"}, "mqtt_topic=" + name + "/"}
	}

	limited := amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 3}
	return map[string]keyedSource{
		"queue":        queue("amqp://", limited, nil),
		"topic":        topic("kafka://"),
		"filter":       filter("mqtt://"),
		"remote queue": queue(amqpURI(node), limited, nil),
		"remote stream": queue(amqpURI(node), amqp.Table{"x-queue-type": "stream"}, object{
			"src-consumer-args": object{"x-stream-offset": "first"},
		}),
		"remote topic":    topic("kafka://guest:guest@" + node.Kafka),
		"remote filter":   filter("mqtt://guest:guest@" + node.MQTT),
		"remote filter 3": filter("mqtt://guest:guest@" + node.MQTT + "?version=3.1.1"),
	}
}

func (s keyedSource) publish(a api, bodies ...string) {
	a.t.Helper()
	for _, body := range bodies {
		device, _, _ := strings.Cut(body, "/")
		a.Must(a.t, "POST", "publish/%2F?"+s.query+device, body)
	}
}

// The shovel is restarted while the failing key is behind all others. No position or acknowledgement may have
// passed it, its retries must not have used up the delivery limit, and what is repeated must keep its ID.
func TestFailingKeyHoldsUpOnlyItselfAndIsNotLost(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for kind, source := range keyedSources(t, shared) {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a, e := guest(t, shared), startFaultyEndpoint(t)
			name := a.webhook(with(source.settings, object{"dest-uri": e.URL, "dest-concurrency": 4}))
			a.awaitState(name, "running")

			source.publish(a, readings(3, "bad", "a", "b", "c")...)
			e.await(t, readings(3, "a", "b", "c")...)
			wait.Above(t, "attempts of the failing message", 4, func() int { return e.attempts("bad/0") })
			if got := e.attempts("bad/1"); got > 0 {
				t.Errorf("got %d attempts of the second message of the failing key, want none", got)
			}

			a.Must(t, "POST", statusPath(name)+"/stop", nil)
			a.awaitState(name, "stopped")
			a.Must(t, "POST", statusPath(name)+"/start", nil)
			e.repaired.Store(true)
			e.await(t, readings(3, "bad", "a", "b", "c")...)
			e.expectOneIDEach(t)
		})
	}
}

// attempts counts the requests with a body.
func (e *hookEndpoint) attempts(body string) int {
	return len(slices.DeleteFunc(e.received(), func(r hookRequest) bool { return r.body != body }))
}

func TestStatusNamesAFailingKeyAndTheOneThatFillsTheWindow(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	const window = 10
	a, e, source := guest(t, shared), startFaultyEndpoint(t), keyedSources(t, shared)["filter"]
	name := a.webhook(with(source.settings, object{"dest-uri": e.URL, "dest-concurrency": 4, "src-prefetch-count": window}))
	bad, good := readings(3*window, "bad"), readings(3*window, "good")

	source.publish(a, bad[0])
	a.awaitState(name, "blocked")
	source.publish(a, good...)
	e.await(t, good...)
	a.await(name, "running, with the key", func(s status) bool {
		return s.State == "running" && strings.Contains(s.Reason, `/bad"`)
	})
	if problem, _ := a.problemOf(name); problem.Severity != "warning" || !strings.Contains(problem.Message, `/bad"`) {
		t.Errorf("got the problem %+v, want a warning with the key", problem)
	}

	source.publish(a, bad[1:]...)
	a.await(name, "blocked, with the key", func(s status) bool {
		return s.State == "blocked" && strings.Contains(s.Reason, `/bad"`)
	})
	e.repaired.Store(true)
	e.await(t, bad...)
	a.await(name, "no dead letter", func(s status) bool { return s.idle() && s.Reason == "" && s.DeadLettered == 0 })
}

func TestBoundedShovelEndsOnlyAfterAMessageThatWasOvertaken(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	bodies := readings(2, "bad", "a", "b", "c")
	for _, c := range []struct {
		kind  string
		until any
	}{
		{"queue", "queue-length"},
		{"queue", "empty"},
		{"queue", len(bodies)},
		{"remote queue", "queue-length"},
		{"remote topic", "empty"},
		{"remote topic", len(bodies)},
	} {
		t.Run(fmt.Sprint(c.kind, " until ", c.until), func(t *testing.T) {
			t.Parallel()
			a, e, source := guest(t, shared), startFaultyEndpoint(t), keyedSources(t, shared)[c.kind]
			source.publish(a, bodies...)
			name := a.shovel(with(source.settings, object{"dest-uri": e.URL, "dest-concurrency": 4, "src-delete-after": c.until}))

			e.await(t, readings(2, "a", "b", "c")...)
			wait.Above(t, "attempts of the failing message", 4, func() int { return e.attempts("bad/0") })
			a.Must(t, "DELETE", statusPath(name)+"/restart", nil)
			e.repaired.Store(true)

			wait.Equal(t, "the status of the shovel", http.StatusNotFound, func() int {
				return a.Status(t, "GET", statusPath(name))
			})
			e.await(t, bodies...)
		})
	}
}

// The source delivers the first messages again. They must not count twice towards the length of the queue.
func TestBoundedShovelEndsOnlyAfterItsLastMessageIfAcknowledgementsAreLost(t *testing.T) {
	t.Parallel()
	const prefetch = 5
	a, c, e, l := guest(t, shared), dial(t, shared), startFaultyEndpoint(t), link.Start(t)
	l.ForwardTo(shared.AMQP)
	queue, bodies := c.queue(nil), readings(3*prefetch, "bad")
	c.publish("", queue, bodies...)
	name := a.shovel(object{
		"src-uri":            "amqp://guest:guest@" + l.Address,
		"src-queue":          queue,
		"src-prefetch-count": prefetch,
		"src-delete-after":   "queue-length",
		"dest-uri":           e.URL,
	})
	wait.Above(t, "attempts of the first message", 1, func() int { return e.attempts(bodies[0]) })

	l.Swallow()
	e.repaired.Store(true)
	wait.Above(t, "the accepted requests", 0, func() int { return len(e.accepted.all()) })
	l.Repair()
	l.Cut(false)
	l.Repair()

	wait.Equal(t, "the status of the shovel", http.StatusNotFound, func() int { return a.Status(t, "GET", statusPath(name)) })
	e.await(t, bodies...)
}

func TestEditsWithABacklogGiveEachMessageOneID(t *testing.T) {
	t.Parallel()
	for name, filters := range map[string][]string{
		"widened":              {"/+", "/#", "/#"},
		"widened and narrowed": {"/+", "/#", "/+", "/+"},
		"to and fro":           {"/+", "/#", "/+", "/#", "/+"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const perEdit = 5
			a, e := guest(t, shared), startFaultyEndpoint(t)
			shovel, root := harness.Name("shovel"), harness.Name("devices")
			source := keyedSource{query: "mqtt_topic=" + root + "/"}
			bodies := readings(perEdit*len(filters), "bad", "good")

			for i, part := range slices.Collect(slices.Chunk(bodies, 2*perEdit)) {
				a.Must(t, "PUT", "parameters/shovel/%2F/"+shovel, object{"value": object{
					"src-protocol":     "mqtt",
					"src-topic":        root + filters[i],
					"dest-uri":         e.URL,
					"dest-concurrency": 4,
					"dest-timeout":     fmt.Sprint(30+i, "s"),
				}})
				source.publish(a, part...)
			}
			defer a.Must(t, "DELETE", statusPath(shovel), nil)
			e.repaired.Store(true)

			e.await(t, bodies...)
			source.publish(a, "bad/last", "good/last")
			e.await(t, append(bodies, "bad/last", "good/last")...)
			e.expectOneIDEach(t)
		})
	}
}

// expectOneIDEach checks that two requests have the same ID if, and only if, they have the same body.
func (e *hookEndpoint) expectOneIDEach(t *testing.T) {
	t.Helper()
	ids, bodies := map[string]string{}, map[string]string{}
	for _, r := range e.received() {
		if id, seen := ids[r.body]; seen && id != r.id() {
			t.Errorf("message %s: got the IDs %s and %s, want one", r.body, id, r.id())
		}
		if body, seen := bodies[r.id()]; seen && body != r.body {
			t.Errorf("ID %s: got the messages %s and %s, want one", r.id(), body, r.body)
		}
		ids[r.body], bodies[r.id()] = r.id(), r.body
	}
}
