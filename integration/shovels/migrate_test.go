package shovels

import (
	"flag"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
)

var rabbitMQPrefix = flag.String("rabbitmq", "", "conda environment with RabbitMQ; see `make test-migration`")

// TestMigrationAcrossAKill migrates a real RabbitMQ if one is given. Otherwise a second node, which
// has the same management API, stands in for it.
func TestMigrationAcrossAKill(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	const backlog = 10000
	var source harness.Addresses
	if *rabbitMQPrefix != "" {
		source = harness.StartRabbitMQ(t, *rabbitMQPrefix)
	} else {
		source = harness.Start(t).Addresses
	}
	node := harness.Start(t)
	a, old := guest(t, node.Addresses), dial(t, source)
	declare := func(name string, arguments amqp.Table) {
		_, err := old.QueueDeclare(name, true, false, false, false, arguments)
		harness.Must(t, err)
	}
	types := []string{"classic", "quorum", "stream"}
	harness.Must(t, old.ExchangeDeclare("orders", "topic", true, false, false, false, nil))
	for _, name := range types {
		declare(name, amqp.Table{"x-queue-type": name})
		harness.Must(t, old.QueueBind(name, "order.#", "orders", false, nil))
	}
	old.publish("orders", "order.new", numbers(0, backlog)...)

	for _, name := range []string{"full", "busy", "retried", "dead", "mqtt-subscription-xqos1"} {
		declare(name, nil)
	}
	declare("limited", amqp.Table{"x-max-length": 3})
	declare("failing", deadLetterTo("dead"))
	retry := deadLetterTo("retried")
	retry["x-message-ttl"] = 5000
	declare("retry", retry)
	_, err := old.QueueDeclare("private", false, false, true, false, nil)
	harness.Must(t, err)
	harness.Must(t, old.QueueBind("full", "full.key", "orders", false, nil))
	harness.PublishConfirmed(t, old.Channel, "orders", "full.key", fullMessage())
	old.publish("", "failing", "failed")
	old.reject("failing", "dead")
	old.publish("", "busy", "held")
	consumer := dial(t, source)
	_, err = consumer.Consume("busy", "", false, false, false, false, nil)
	harness.Must(t, err)
	if *rabbitMQPrefix == "" { // RabbitMQ has the plugin turned off
		guest(t, source).shovel(object{"src-queue": "full", "dest-queue": "busy", "src-uri": "amqp://elsewhere.invalid"})
	}

	migrate := []string{"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + node.HTTP}
	harness.ExpectOutput(t, 0, append(migrate, "--dry-run"), "would import", "'classic' in vhost '/': would pull 10000 messages",
		"'busy' in vhost '/': left to its consumers", "'retry' in vhost '/': left to drain", "skipped: it is an MQTT subscription")
	a.Expect(t, http.StatusNotFound, "GET", "queues/%2F/classic", nil)

	stop, published := make(chan struct{}), make(chan int, 1)
	live := dial(t, source)
	go func() {
		n := backlog
		defer func() { published <- n }()
		for ; ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(10 * time.Millisecond):
			}
			confirm, err := live.PublishWithDeferredConfirm("orders", "order.new", false, false, amqp.Publishing{Body: []byte(strconv.Itoa(n)), DeliveryMode: amqp.Persistent})
			if err != nil || !confirm.Wait() {
				return
			}
		}
	}()
	old.publish("", "retry", "later")
	old.publish("", "limited", "1", "2", "3")
	first := exec.CommandContext(t.Context(), harness.Binary(t), migrate...)
	harness.Must(t, first.Start())
	harness.Wait(t, 2*time.Minute, "the migration has begun", func() bool {
		code, response := a.Call(t, "GET", statusPath("migrate.quorum")+"?columns=forwarded", nil)
		return code == http.StatusOK && response != `{"forwarded":0}`
	})
	node.Kill()
	_ = first.Process.Kill() // it may have ended
	_ = first.Wait()
	t.Logf("killed with %d messages left in the quorum queue", old.length("quorum"))
	node.Run()
	c := dial(t, node.Addresses)
	harness.Wait(t, harness.Timeout, "the limited queue is full", func() bool { return c.length("limited") == 3 })
	old.publish("", "limited", "4")
	out, code := harness.Command(t, 5*time.Minute, migrate...)
	t.Log(out)
	if code != 0 || !strings.Contains(out, "resuming") || !strings.Contains(out, "Clients can switch") {
		t.Fatalf("resumed migration: got exit code %d, want it to say that clients can switch", code)
	}
	a.await("migrate.limited", "paused", func(s status) bool { return strings.Contains(s.Reason, "length limit") })
	for seen := ""; seen != "1234"; { // the kill may repeat some
		d := c.next("limited")
		harness.Must(t, d.Ack(false))
		if !strings.Contains(seen, string(d.Body)) {
			seen += string(d.Body)
		}
	}
	harness.Must(t, c.QueueBind("dead", "unused", "orders", false, nil)) // the exchange was imported

	close(stop)
	total := <-published
	harness.Must(t, consumer.Close())
	out, code = harness.Command(t, 5*time.Minute, append(migrate, "--finish")...)
	t.Log(out)
	if code != 0 || !strings.Contains(out, "The migration is complete") {
		t.Fatalf("--finish: got exit code %d, want a complete migration", code)
	}
	for _, name := range types[:2] {
		c.expectSequence(name, total, nil)
		old.expect(name)
	}
	c.expectSequence("stream", total, amqp.Table{"x-stream-offset": "first"})
	d := c.next("full")
	expectFullMessage(t, d)
	if d.Exchange != "orders" || d.RoutingKey != "full.key" {
		t.Errorf("address: got %q and %q, want orders and full.key", d.Exchange, d.RoutingKey)
	}
	a.awaitState(a.start("dead", "redrive", object{}), "finished")
	for queue, want := range map[string]string{"busy": "held", "retried": "later", "failing": "failed"} {
		if got := c.next(queue).Body; string(got) != want {
			t.Errorf("queue %s: got %q, want %q", queue, got, want)
		}
	}
	a.Expect(t, http.StatusNotFound, "GET", "queues/%2F/mqtt-subscription-xqos1", nil)
	if shovels := string(a.Must(t, "GET", "shovels?columns=name,state", nil)); strings.Contains(shovels, "migrate.") || *rabbitMQPrefix == "" && !strings.Contains(shovels, "stopped") {
		t.Errorf("shovels: got %s, want only stopped ones from the definitions", shovels)
	}
}
