// Package exchangelog tests exchange logs against the real binary.
package exchangelog

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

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

func logPath(exchange string) string { return "exchanges/%2F/" + exchange + "/log" }

// logged declares an exchange with a log in the default topic.
func (a api) logged(kind string, arguments object) (exchange string) {
	a.t.Helper()
	exchange = harness.Name("x")
	a.Must(a.t, "PUT", "exchanges/%2F/"+exchange, object{"type": kind, "durable": true, "arguments": arguments})
	a.Expect(a.t, http.StatusCreated, "PUT", logPath(exchange), nil)
	return exchange
}

// addUser creates a management user with the given permissions.
func (a api) addUser(configure, write, read string) api {
	a.t.Helper()
	name := harness.Name("user")
	a.Must(a.t, "PUT", "users/"+name, object{"password": name, "tags": "management"})
	a.Must(a.t, "PUT", "permissions/%2F/"+name, object{"configure": configure, "write": write, "read": read})
	return a.as(name)
}

// ends returns the end offset of each partition of a topic.
func (a api) ends(topic string) (ends []int, total int) {
	a.t.Helper()
	var info struct {
		Partitions []struct {
			End int `json:"end_offset"`
		} `json:"partition_details"`
	}

	a.Get(a.t, "topics/%2F/"+topic, &info)
	for _, p := range info.Partitions {
		ends = append(ends, p.End)
		total += p.End
	}
	return ends, total
}

// expectLog checks that a Kafka consumer reads exactly these key=value records from a topic.
func (a api) expectLog(topic string, want ...string) {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), harness.Timeout)
	defer cancel()
	records, err := harness.Records(ctx, a.at.DialKafka(a.t, kgo.ConsumeTopics(topic)), len(want))
	harness.Must(a.t, err)
	var got []string
	for _, r := range records {
		got = append(got, string(r.Key)+"="+string(r.Value))
	}

	if _, total := a.ends(topic); !slices.Equal(got, want) || total != len(want) {
		a.t.Fatalf("topic %s: got %q of %d records, want %q", topic, got, total, want)
	}
}

func (a api) withheld() int {
	a.t.Helper()
	_, page := a.Call(a.t, "GET", "/metrics", nil)
	for line := range strings.Lines(string(page)) {
		if text, ok := strings.CutPrefix(line, "trivium_exchange_log_withheld_total "); ok {
			n, err := strconv.Atoi(strings.TrimSpace(text))
			harness.Must(a.t, err)
			return n
		}
	}

	a.t.Fatal("the metric of withheld messages is missing")
	return 0
}

func channel(t testing.TB, at harness.Addresses) *amqp.Channel {
	t.Helper()
	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	return ch
}

func publish(t testing.TB, ch *amqp.Channel, exchange, key, body string) {
	t.Helper()
	harness.PublishConfirmed(t, ch, exchange, key, amqp.Publishing{Body: []byte(body)})
}

// boundQueue declares a queue and binds it to an exchange.
func boundQueue(t testing.TB, ch *amqp.Channel, exchange, key string, arguments amqp.Table) string {
	t.Helper()
	name := harness.Name("q")
	_, err := ch.QueueDeclare(name, true, false, false, false, arguments)
	harness.Must(t, err)
	harness.Must(t, ch.QueueBind(name, key, exchange, false, nil))
	return name
}

func expectMessage(t testing.TB, ch *amqp.Channel, queue, body string) {
	t.Helper()
	var d amqp.Delivery
	wait.For(t, "a message in "+queue, func() (ok bool) {
		var err error
		d, ok, err = ch.Get(queue, true)
		harness.Must(t, err)
		return ok
	})
	if string(d.Body) != body {
		t.Fatalf("queue %s: got %q, want %q", queue, d.Body, body)
	}
}
