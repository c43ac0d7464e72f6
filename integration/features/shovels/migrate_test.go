package shovels

import (
	"flag"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var rabbitMQPrefix = flag.String("rabbitmq", "", "conda environment with RabbitMQ; see `make test-migration`")

// startSource starts a real RabbitMQ if one is given. Otherwise a second node, which has the same
// management API, stands in for it.
func startSource(t *testing.T, plugins ...string) harness.Addresses {
	if *rabbitMQPrefix == "" {
		return harness.Start(t).Addresses
	}

	config := harness.RabbitMQConfig{Prefix: *rabbitMQPrefix, Nodes: 1, Management: true, Plugins: plugins}
	source := harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses
	awaitRabbitMQ(t, source)
	return source
}

// awaitRabbitMQ waits until RabbitMQ has booted. It accepts connections before, but lists its ports only then.
func awaitRabbitMQ(t *testing.T, at harness.Addresses) {
	_, port, err := net.SplitHostPort(at.AMQP)
	harness.Must(t, err)

	wait.Equal(wait.Within(t, 3*harness.Timeout), "the status of RabbitMQ's check for its AMQP port", http.StatusOK, func() int {
		return guest(t, at).Status(t, "GET", "health/checks/port-listener/"+port)
	})
}

func TestMigrationAcrossAKill(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const backlog = 10000
	source := startSource(t)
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
	migrate = slices.Clip(append(migrate, "--pull", "classic", "--pull", "quorum", "--pull", "limited"))
	harness.ExpectOutput(t, 0, append(migrate, "--dry-run"), "would import", "'classic' in tenant '/': would pull 10000 messages",
		"'busy' in tenant '/': left for --finish",
		"'retry' in tenant '/': left for --finish", "skipped: it is an MQTT subscription")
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
			confirm, err := live.PublishWithDeferredConfirm("orders", "order.new", false, false, amqp.Publishing{
				Body:         []byte(strconv.Itoa(n)),
				DeliveryMode: amqp.Persistent,
			})
			if err != nil || !confirm.Wait() {
				return
			}
		}
	}()

	old.publish("", "retry", "later")
	old.publish("", "limited", "1", "2", "3")
	first := exec.CommandContext(t.Context(), harness.Binary(t), migrate...)
	harness.Must(t, first.Start())
	wait.For(wait.Within(t, 2*time.Minute), "the migration has begun", func() bool {
		code, response := a.Call(t, "GET", statusPath("migrate.quorum")+"?columns=forwarded", nil)
		return code == http.StatusOK && response != `{"forwarded":0}`
	})

	node.Kill()
	_ = first.Process.Kill() // it may have ended
	_ = first.Wait()
	t.Logf("killed with %d messages left in the quorum queue", old.length("quorum"))
	node.Run()
	c := dial(t, node.Addresses)

	wait.Equal(t, "the limited queue is full", 3, func() int { return c.length("limited") })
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
	if shovels := string(a.Must(t, "GET", "shovels?columns=name,state", nil)); strings.Count(shovels, "migrate.") != 1 ||
		strings.Count(shovels, `"stopped"`) != strings.Count(shovels, `"name"`)-1 {
		t.Errorf("shovels: got %s, want the redrive and stopped ones: that of the stream, and those from the definitions",
			shovels)
	}
}

func TestMigrationLeavesNothingBehind(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)

	a, old, c := guest(t, node.Addresses), dial(t, source), dial(t, node.Addresses)
	declare := func(name string, autoDelete bool, arguments amqp.Table, bodies ...string) {
		_, err := old.QueueDeclare(name, true, autoDelete, false, false, arguments)
		harness.Must(t, err)
		old.publish("", name, bodies...)
	}

	withTTL := deadLetterTo("dead")
	withTTL["x-message-ttl"] = 3600000
	declare("dead", false, nil)
	declare("work", false, withTTL, five...)
	declare("retry", false, withTTL, "later")
	declare("auto", true, nil, five...)
	declare("stream", false, amqp.Table{"x-queue-type": "stream"}, five...)
	declare("mqtt-subscription-xqos1", false, nil, "unread")
	declare("limited", false, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}, five...)
	declare("expiring", false, nil, five...)
	worker := dial(t, source)
	harness.Must(t, worker.Qos(1, 0, false))
	deliveries, err := worker.Consume("work", "", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
	a.Must(t, "PUT", "policies/%2F/limited", object{"pattern": "^limited$", "definition": object{"max-length": 2}})
	migrate := []string{"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + node.HTTP}
	run := func(code int, flags []string, want ...string) {
		t.Helper()
		out, got := harness.Command(t, 5*time.Minute, append(migrate, flags...)...)
		for _, text := range want {
			if got != code || !strings.Contains(out, text) || code != 0 && strings.Contains(out, "can be stopped") {
				t.Fatalf("migrate %v: got exit code %d and\n%s\nwant %d and %q", flags, got, out, code, text)
			}
		}
	}
	finish := []string{"--finish"}

	run(0, []string{"--pull", "limited"}, "Clients can switch",
		"'work' in tenant '/': left for --finish: it has a message TTL", "'retry' in tenant '/': left for --finish")
	_, err = c.QueueDeclare("witness", true, false, false, false, nil)
	harness.Must(t, err)
	a.Must(t, "PUT", "policies/%2F/expires", object{"pattern": "^(expiring|witness)$", "definition": object{"expires": 100}})
	wait.Equal(t, "an unused queue to expire", http.StatusNotFound, func() int {
		return a.Status(t, "GET", "queues/%2F/witness")
	})
	a.Must(t, "DELETE", "policies/%2F/expires", nil)

	for range 3 {
		a.awaitState("migrate.limited", "blocked")
		a.Must(t, "DELETE", statusPath("migrate.limited")+"/restart", nil)
	}

	declare("late", false, nil, five...)
	exchange := old.fanout("late")

	run(1, finish, "left behind: queue 'mqtt-subscription-xqos1' in tenant '/': it holds 1 message",
		"left behind: queue 'work' in tenant '/': it still has consumers",
		"left behind: queue 'limited' in tenant '/': its shovel is blocked")
	c.expectSequence("limited", len(five), nil)

	harness.Must(t, worker.Close())
	old.expect("mqtt-subscription-xqos1", "unread")
	run(0, finish, "RabbitMQ can be stopped")
	old.publish("", "stream", "5")
	run(0, finish, "RabbitMQ can be stopped")

	c.publish(exchange, "", "5")
	c.expect("late", numbers(0, 6)...)
	c.expect("work", "1", "2", "3", "4", "0")
	c.expect("retry", "later")
	c.expect("auto", five...)
	old.expect("auto")
	c.expect("expiring", five...)
	if n := c.length("stream"); n != 6 {
		t.Errorf("messages in the stream after three runs with --finish: got %d, want 6", n)
	}
}

// A worker that polls, as Symfony's does, is no consumer that RabbitMQ could report.
func TestMigrationLeavesJobsToAPollingWorker(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)

	a, old, c := guest(t, node.Addresses), dial(t, source), dial(t, node.Addresses)
	expiring := amqp.Table{"x-expires": 3000}
	for name, arguments := range map[string]amqp.Table{"work": nil, "events": expiring} {
		_, err := old.QueueDeclare(name, true, false, false, false, arguments)
		harness.Must(t, err)
	}

	harness.Must(t, old.QueueBind("events", "", "amq.fanout", false, nil))
	listener := dial(t, source)
	_, err := listener.Consume("events", "", false, false, false, false, nil)
	harness.Must(t, err)
	migrate := []string{"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + node.HTTP}

	old.publish("", "work", five...)
	harness.ExpectOutput(t, 0, migrate, "'work' in tenant '/': left for --finish", "Clients can switch")
	old.expect("work", five...)

	c.publish("amq.fanout", "", five...)
	_, err = c.QueueDeclare("witness", true, false, false, false, amqp.Table{"x-expires": 4000})
	harness.Must(t, err)
	wait.For(t, "an unused queue to expire", func() bool {
		return a.Status(t, "GET", "queues/%2F/witness") == http.StatusNotFound
	})
	old.publish("", "work", "polled")
	old.expect("work", "polled")

	old.publish("", "work", "last")
	dial(t, source).renew("events", expiring) // on a busy machine, the command may take longer to start than the queue to expire
	harness.Must(t, listener.Close())
	harness.ExpectOutput(t, 0, append(migrate, "--finish"), "The migration is complete")
	c.expect("events", five...)
	c.expect("work", "last")
}

// renew declares a durable queue again and again until the test ends, which restarts its x-expires timer.
func (c client) renew(queue string, arguments amqp.Table) {
	ticker := time.NewTicker(200 * time.Millisecond)
	ended := c.t.Context().Done()

	go func() {
		defer ticker.Stop()
		for {
			if _, err := c.QueueDeclare(queue, true, false, false, false, arguments); err != nil {
				return
			}
			select {
			case <-ticker.C:
			case <-ended:
				return
			}
		}
	}()
}

func TestMigrationNamesAQueueThatTheSourceHasDeleted(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)
	old := dial(t, source)

	_, err := old.QueueDeclare("auto", true, true, false, false, nil)
	harness.Must(t, err)
	old.publish("", "auto", five...)
	migrate := []string{"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + node.HTTP}
	harness.ExpectOutput(t, 0, migrate, "Clients can switch")

	_, err = old.QueueDelete("auto", false, false, false)
	harness.Must(t, err)
	for range 2 { // a failed run must not forget it
		harness.ExpectOutput(t, 1, append(migrate, "--finish"),
			"left behind: queue 'auto' in tenant '/': RabbitMQ has deleted it", "RABBITMQ", "no queue")
	}
	harness.ExpectOutput(t, 0, append(migrate, "--finish", "--accept-deleted"),
		"queue 'auto' in tenant '/': RabbitMQ has deleted it", "the messages of the queues that RabbitMQ still has")
}

func TestMigrationBringsBackNoLengthLimit(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)

	a, old, c := guest(t, node.Addresses), dial(t, source), dial(t, node.Addresses)
	limit := func(queue string, length int) object {
		return object{"pattern": "^" + queue + "$", "definition": object{"max-length": length}}
	}
	queues := []string{"raised", "lifted"}
	for _, name := range queues {
		_, err := old.QueueDeclare(name, true, false, false, false, nil)
		harness.Must(t, err)
		guest(t, source).Must(t, "PUT", "policies/%2F/"+name, limit(name, 2))
	}

	migrate := []string{"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + node.HTTP}
	harness.ExpectOutput(t, 0, migrate, "Clients can switch")

	a.Must(t, "PUT", "policies/%2F/raised", limit("raised", 1000))
	a.Must(t, "DELETE", "policies/%2F/lifted", nil)
	for _, name := range queues {
		c.publish("", name, five...)
	}
	harness.ExpectOutput(t, 0, migrate, "difference: policy 'raised' in tenant '/' differs",
		"could discard messages of queue 'lifted'")

	for _, name := range queues {
		c.expect(name, five...)
	}

	harness.ExpectOutput(t, 0, append(migrate, "--overwrite"), "Clients can switch")
	for _, name := range queues {
		if policy := a.Must(t, "GET", "policies/%2F/"+name, nil); !strings.Contains(policy, `"max-length":2`) {
			t.Errorf("policy after --overwrite: got %s, want RabbitMQ's limit of 2", policy)
		}
	}
}

// The settings of the bridge are those of the guide.
func TestMosquittoGuideCopiesAllRetainedMessages(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "mosquitto")
	t.Parallel()

	const count = 3000
	node := harness.Start(t)

	// The bridge connects when the node is back, and then finds the messages retained.
	node.Stop()
	peer := harness.StartMosquitto(t, bridgeOfGuide(t, node.MQTT), "sys_interval 1")
	publisher := peer.DialMQTT(t, "publisher")
	for _, n := range numbers(0, count) {
		harness.WaitToken(t, publisher.Publish("config/"+n, 1, true, n))
	}
	compare := func(at harness.Addresses) []string {
		return []string{"migrate", "mosquitto", "--compare", "mqtt://" + peer.MQTT, "--url", "http://" + at.HTTP}
	}

	harness.ExpectOutput(t, 1, compare(shared), "config/0: missing in Trivium",
		"3000 of Mosquitto's 3000 retained messages are left behind")
	node.Run()
	wait.For(wait.Within(t, 2*time.Minute), "all retained messages", func() bool {
		out, code := harness.Command(t, harness.Timeout, compare(node.Addresses)...)
		return code == 0 && strings.Contains(out, "retained messages: 3000")
	})
}

func TestBridgeOfTheGuideLeavesOutAnImageThatIsTooLarge(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	node := harness.Start(t)
	node.Stop()
	peer := harness.StartMosquitto(t, bridgeOfGuide(t, node.MQTT), "sys_interval 1")
	publisher := peer.DialMQTT(t, "publisher")
	harness.WaitToken(t, publisher.Publish("firmware/v2", 1, true, make([]byte, 20_000_000)))
	harness.WaitToken(t, publisher.Publish("lamps/1", 1, true, "on"))

	node.Run()

	wait.Contains(t, "the retained messages", "lamps/1", func() string {
		out, _ := harness.Command(t, harness.Timeout, "retained", "list", "--url", "http://"+node.HTTP)
		return out
	})
	trivium(t, node.Addresses, 1, "firmware/v2: too large, with 20000000 bytes", "migrate", "mosquitto", "--compare", "mqtt://"+peer.MQTT)
}

// bridgeOfGuide returns the lines that the guide adds to Mosquitto's configuration, for a node at address.
func bridgeOfGuide(t *testing.T, address string) string {
	t.Helper()
	guide, err := os.ReadFile("../../../docs/guides/migrate-from-mosquitto.md")
	harness.Must(t, err)
	_, bridge, _ := strings.Cut(string(guide), "cat >> mosquitto.conf <<'END'\n")
	bridge, _, _ = strings.Cut(bridge, "END")
	return strings.Replace(bridge, "127.0.0.1:1883", address, 1) + "restart_timeout 1"
}

// Mosquitto's ACL accepts every subscription, and then withholds the messages.
func TestComparisonWithMosquittoNeedsEvidenceThatNothingIsHidden(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	for name, c := range map[string]struct {
		readable string
		code     int
		want     string
	}{
		"nothing is readable":           {"", 1, "sends no statistics"},
		"the statistics are unreadable": {"pattern read #", 1, "sends no statistics"},
		"one message is hidden":         {"pattern read $SYS/#\npattern read compared/1", 1, "it counts 2, and has sent 1"},
		"everything is readable":        {"pattern read $SYS/#\npattern read #", 0, "retained messages: 2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			acl := filepath.Join(t.TempDir(), "acl")
			harness.Must(t, os.WriteFile(acl, []byte("pattern write compared/#\n"+c.readable+"\n"), 0o600))
			peer := harness.StartMosquitto(t, "acl_file "+acl, "sys_interval 1")
			node := harness.Start(t)
			for _, at := range []harness.Addresses{peer.Addresses, node.Addresses} {
				publisher := at.DialMQTT(t, "publisher")
				harness.WaitToken(t, publisher.Publish("compared/1", 1, true, "a"))
				harness.WaitToken(t, publisher.Publish("compared/2", 1, true, "b"))
			}

			trivium(t, node.Addresses, c.code, c.want, "migrate", "mosquitto", "--compare", "mqtt://"+peer.MQTT)
		})
	}
}
