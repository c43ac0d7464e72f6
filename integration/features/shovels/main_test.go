// Package shovels tests shovels, moves and migration against the real binary and real peers.
package shovels

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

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

// addUser creates a user who may use the names that match pattern in the default virtual host.
func (a api) addUser(tags, pattern string) api {
	a.t.Helper()
	name := harness.Name("user")
	a.Must(a.t, "PUT", "users/"+name, object{"password": name, "tags": tags})
	a.grant(name, pattern)
	return a.as(name)
}

func (a api) grant(user, pattern string) {
	a.t.Helper()
	a.Must(a.t, "PUT", "permissions/%2F/"+user, object{"configure": pattern, "write": pattern, "read": pattern})
}

// shovel creates a shovel and returns its name. A missing URI is that of the default virtual host.
func (a api) shovel(value object) string {
	a.t.Helper()
	for _, key := range []string{"src-uri", "dest-uri"} {
		if value[key] == nil {
			value[key] = "amqp://"
		}
	}

	name := harness.Name("shovel")
	a.Must(a.t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
	return name
}

type status struct {
	State, Reason, Warning     string
	LastError                  string `json:"last_error"`
	Forwarded, Refused, Looped int
	Unroutable, Filtered       int
	Expired                    int
	DeadLettered               int    `json:"dead_lettered"`
	DeadLetterQueue            string `json:"dead_letter_queue"`
	Lag                        *int
	TargetFull                 bool `json:"target_full"`
}

func (s status) idle() bool { return s.State == "running" && s.Lag != nil && *s.Lag == 0 }

func statusPath(name string) string { return "shovels/vhost/%2F/" + name }

// await waits until the status of a shovel satisfies cond.
func (a api) await(name, what string, cond func(status) bool) (s status) {
	a.t.Helper()
	var raw string
	reached := false
	defer func() {
		if !reached {
			a.t.Logf("last status: %s", raw)
		}
	}()

	wait.For(a.t, "shovel "+name+": "+what, func() bool {
		s, raw = status{}, a.Must(a.t, "GET", statusPath(name), nil)
		harness.Must(a.t, json.Unmarshal([]byte(raw), &s))
		return cond(s)
	})

	reached = true
	return s
}

func (a api) awaitState(name, state string) status {
	a.t.Helper()
	return a.await(name, state, func(s status) bool { return s.State == state })
}

// start starts a move or a redrive and returns the name of its shovel.
func (a api) start(queue, verb string, body object) string {
	a.t.Helper()
	var started struct{ Name string }
	harness.Must(a.t, json.Unmarshal([]byte(a.Must(a.t, "POST", "queues/%2F/"+queue+"/"+verb, body)), &started))
	return started.Name
}

// run runs a move or a redrive, and checks how many messages it has moved and left behind.
func (a api) run(queue, verb string, body object, moved, refused int) status {
	a.t.Helper()
	s := a.awaitState(a.start(queue, verb, body), "finished")
	if s.Forwarded != moved || s.Refused != refused {
		a.t.Fatalf("%s: got %d moved and %d refused (%s), want %d and %d",
			verb, s.Forwarded, s.Refused, s.LastError, moved, refused)
	}
	return s
}

// client is an AMQP channel in confirm mode.
type client struct {
	t testing.TB
	*amqp.Channel
}

func dial(t testing.TB, at harness.Addresses) client {
	t.Helper()
	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	return client{t, ch}
}

// queue declares a durable queue and returns its name.
func (c client) queue(arguments amqp.Table) string {
	c.t.Helper()
	q, err := c.QueueDeclare(harness.Name("queue"), true, false, false, false, arguments)
	harness.Must(c.t, err)
	return q.Name
}

// fanout declares an exchange that is bound to some queues, and returns its name.
func (c client) fanout(queues ...string) string {
	c.t.Helper()
	name := harness.Name("exchange")
	harness.Must(c.t, c.ExchangeDeclare(name, "fanout", true, false, false, false, nil))
	for _, queue := range queues {
		harness.Must(c.t, c.QueueBind(queue, "", name, false, nil))
	}
	return name
}

func (c client) awaitNoConsumers(queue string) {
	c.t.Helper()
	wait.Equal(c.t, "no consumers of "+queue, 0, func() int {
		q, err := c.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(c.t, err)
		return q.Consumers
	})
}

// publish publishes persistent messages and waits for their confirms.
func (c client) publish(exchange, key string, bodies ...string) {
	c.t.Helper()
	var confirms []*amqp.DeferredConfirmation
	for _, body := range bodies {
		confirm, err := c.PublishWithDeferredConfirm(exchange, key, false, false, amqp.Publishing{
			Body:         []byte(body),
			DeliveryMode: amqp.Persistent,
		})
		harness.Must(c.t, err)
		confirms = append(confirms, confirm)
	}

	for _, confirm := range confirms {
		if !confirm.Wait() {
			c.t.Fatalf("publish to %s: got a nack, want an ack", key)
		}
	}
}

func (c client) length(queue string) int {
	c.t.Helper()
	q, err := c.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(c.t, err)
	return q.Messages
}

// next waits for a message, which it does not acknowledge.
func (c client) next(queue string) (d amqp.Delivery) {
	c.t.Helper()
	wait.For(c.t, "a message in "+queue, func() (ok bool) {
		var err error
		d, ok, err = c.Get(queue, false)
		harness.Must(c.t, err)
		return ok
	})
	return d
}

// expect takes exactly these messages from a queue.
func (c client) expect(queue string, want ...string) (list []amqp.Delivery) {
	c.t.Helper()
	var got []string
	for range want {
		d := c.next(queue)
		harness.Must(c.t, d.Ack(false))
		got, list = append(got, string(d.Body)), append(list, d)
	}

	if more := c.length(queue); !slices.Equal(got, want) || more > 0 {
		c.t.Fatalf("queue %s: got %.20q and %d more, want %.20q", queue, got, more, want)
	}
	return list
}

// numbers returns the decimal numbers from first up to end.
func numbers(first, end int) (list []string) {
	for n := first; n < end; n++ {
		list = append(list, strconv.Itoa(n))
	}
	return list
}

// expectSequence consumes until it has seen the numbers below end. They may repeat, but none may
// come before all smaller ones have.
func (c client) expectSequence(queue string, end int, arguments amqp.Table) {
	c.t.Helper()
	harness.Must(c.t, c.Qos(1000, 0, false))
	deliveries, err := c.Consume(queue, queue, false, false, false, false, arguments)
	harness.Must(c.t, err)
	repeated := 0
	for next := 0; next < end; {
		d := harness.Receive(c.t, deliveries)
		harness.Must(c.t, d.Ack(false))
		switch n, err := strconv.Atoi(string(d.Body)); {
		case err != nil || n > next:
			c.t.Fatalf("queue %s: got message %q, want %d or an earlier one", queue, d.Body, next)
		case n == next:
			next++
		default:
			repeated++
		}
	}

	harness.Must(c.t, c.Cancel(queue, false))
	c.t.Logf("queue %s: %d messages in order, %d repeated", queue, end, repeated)
}

func amqpURI(at harness.Addresses) string { return fmt.Sprintf("amqp://guest:guest@%s", at.AMQP) }

// trivium runs a command against a node, and checks its exit code and output.
func trivium(t testing.TB, at harness.Addresses, code int, want string, args ...string) string {
	t.Helper()
	return harness.ExpectOutput(t, code, append(args, "--url", "http://"+at.HTTP), want)
}
