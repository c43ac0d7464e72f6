// Package pubsub tests `trivium pub` and `trivium sub` against the real binary.
package pubsub

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

var protocols = []string{"amqp", "amqp10", "mqtt", "kafka"}

// arguments returns the arguments of a pub or sub command for the shared broker.
func arguments(verb, protocol string, args ...string) []string {
	server := map[string]string{"amqp": shared.AMQP, "amqp10": shared.AMQP, "mqtt": shared.MQTT, "kafka": shared.Kafka}[protocol]
	return append([]string{verb, "-p", protocol, "-s", server}, args...)
}

func manage(t *testing.T, args ...string) string {
	t.Helper()
	return harness.ExpectOutput(t, 0, append(args, "--url", "http://"+shared.HTTP))
}

func publishLines(t *testing.T, input string, args []string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), args...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// subscribe starts a sub command and waits until it has subscribed. The returned function
// waits for its end and returns its output.
func subscribe(t *testing.T, args []string) func() string {
	t.Helper()
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), append(args, "-v", "--timeout", "30s")...)
	cmd.Stdout = &out
	stderr, err := cmd.StderrPipe()
	harness.Must(t, err)
	harness.Must(t, cmd.Start())

	if line, _ := bufio.NewReader(stderr).ReadString('\n'); !strings.HasPrefix(line, "subscribed to") {
		t.Fatalf("%v: got %q, want the subscription notice", args, line)
	}

	return func() string {
		harness.Must(t, cmd.Wait())
		return out.String()
	}
}

func numbers(from, to int) (lines string) {
	for i := from; i <= to; i++ {
		lines += fmt.Sprintln(i)
	}
	return lines
}

// TestEveryPair publishes to a queue over each protocol and reads it over each.
func TestEveryPair(t *testing.T) {
	t.Parallel()
	for _, in := range protocols {
		for _, out := range protocols {
			name := harness.Name(in + "-" + out)
			manage(t, "queue", "declare", name)
			publishLines(t, numbers(1, 150), arguments("pub", in, name, "-H", "origin=test"))
			source := map[string][]string{
				"amqp":   {name},
				"amqp10": {name},
				"mqtt":   {"$queue/" + name},
				"kafka":  {name, "--from-beginning"},
			}[out]

			got := harness.ExpectOutput(t, 0, arguments("sub", out, append(source, "-n", "150", "-o", "json")...))
			lines := strings.Split(strings.TrimSpace(got), "\n")
			for i, line := range lines {
				if len(lines) != 150 || !strings.Contains(line, fmt.Sprintf(`"payload":"%d"`, i+1)) ||
					!strings.Contains(line, `"origin":"test"`) {
					t.Fatalf("%s to %s: line %d of %d is %s, want 150 messages in order with their header",
						in, out, i+1, len(lines), line)
				}
			}
		}
	}
}

// TestCountLeavesTheRest checks that --count acknowledges exactly the printed messages,
// and that over AMQP later ones do not count as redelivered.
func TestCountLeavesTheRest(t *testing.T) {
	t.Parallel()
	for _, protocol := range protocols {
		name := harness.Name(protocol)
		manage(t, "queue", "declare", name)
		publishLines(t, numbers(1, 300), arguments("pub", "amqp", name))
		source := map[string][]string{
			"amqp":   {name},
			"amqp10": {name},
			"mqtt":   {"$queue/" + name},
			"kafka":  {name, "-g", name + "-group", "--from-beginning"},
		}[protocol]

		for _, part := range [][2]int{{1, 3}, {4, 133}, {134, 134}} {
			args := arguments("sub", protocol, append(source, "-n", fmt.Sprint(part[1]-part[0]+1))...)
			if got, want := harness.ExpectOutput(t, 0, args), numbers(part[0], part[1]); got != want {
				t.Fatalf("%v: got %q, want %q", args, got, want)
			}
		}

		_, ch := shared.DialAMQP(t)
		d, _, err := ch.Get(name, true)
		if want := map[bool]string{true: "1", false: "135"}[protocol == "kafka"]; err != nil ||
			string(d.Body) != want || d.Redelivered && protocol == "amqp" {
			t.Errorf("after sub over %s: got message %q, redelivered %t, error %v; want %s",
				protocol, d.Body, d.Redelivered, err, want)
		}
	}
}

func TestLiveSubscriptions(t *testing.T) {
	t.Parallel()
	name := harness.Name("live")
	manage(t, "queue", "declare", name)
	manage(t, "binding", "create", "amq.topic", name, "--key", name+".#")
	harness.ExpectOutput(t, 0, arguments("pub", "amqp", name, "earlier"))

	waits := map[string]func() string{
		name + ".a hello\n": subscribe(t, arguments("sub", "amqp", name+".*", "-e", "amq.topic", "-n", "1")),
		name + "/a hello\n": subscribe(t, arguments("sub", "mqtt", name+"/#", "-n", "1", "-q", "2")),
		name + " hello\n":   subscribe(t, arguments("sub", "kafka", name, "-n", "1")),
	}

	harness.ExpectOutput(t, 0, arguments("pub", "mqtt", name+"/a", "hello", "-q", "2"))
	for want, wait := range waits {
		if got := wait(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTenantsAndTLS(t *testing.T) {
	t.Parallel()
	ca := harness.NewAuthority(t)
	b, at := harness.StartSecure(t, ca)

	for _, args := range [][]string{{"tenant", "add", "shop"}, {"queue", "declare", "orders", "-t", "shop"}} {
		harness.ExpectOutput(t, 0, append(args, "--url", "http://"+b.HTTP))
	}
	for protocol, server := range map[string]string{"amqp": at.AMQP, "mqtt": at.MQTT, "kafka": at.Kafka} {
		harness.ExpectOutput(t, 0, []string{
			"pub", "-p", protocol, "-s", server, "--ca-file", ca.CA, "-t", "shop", "orders", "\xff" + protocol,
		})
		harness.ExpectOutput(t, 0, []string{
			"sub", "-s", b.AMQP, "-t", "shop", "orders", "-n", "1", "-o", "json",
		}, `"payload_encoding":"base64"`)
	}
}

func TestClientCertificateLogsIn(t *testing.T) {
	t.Parallel()
	ca := harness.NewAuthority(t)
	b, at := harness.StartSecure(t, ca, "--tls-client-auth", "require")

	api := b.API()
	api.Must(t, "PUT", "users/device", `{"password":"unused","tags":""}`)
	api.Must(t, "PUT", "permissions/%2F/device", `{"configure":".*","write":".*","read":".*"}`)
	api.Must(t, "PUT", "queues/%2F/orders", `{"durable":true}`)
	cert, key := ca.ClientFiles("device")
	unknownCert, unknownKey := ca.ClientFiles("unknown")

	for protocol, server := range map[string]string{
		"amqp":   at.AMQP,
		"amqp10": at.AMQP,
		"mqtt":   at.MQTT,
		"kafka":  at.Kafka,
		"http":   at.HTTP,
	} {
		pub := []string{"pub", "-p", protocol, "-s", server, "--ca-file", ca.CA, "orders", protocol}
		harness.ExpectOutput(t, 0, append(pub, "--cert-file", cert, "--key-file", key))
		harness.ExpectOutput(t, 0, []string{
			"sub", "-s", at.AMQP, "--ca-file", ca.CA, "--cert-file", cert, "--key-file", key, "orders", "-n", "1",
		}, protocol)

		if protocol != "kafka" { // whose client retries for ten seconds
			harness.ExpectOutput(t, 1, append(pub, "--cert-file", unknownCert, "--key-file", unknownKey))
		}
	}
}

func TestKafkaReadsSinceATime(t *testing.T) {
	t.Parallel()
	topic := harness.Name("since")
	harness.ExpectOutput(t, 0, arguments("pub", "kafka", topic, "before"))
	since := time.Now().Add(time.Millisecond) // timestamps have whole milliseconds
	wait.For(t, "the next millisecond", func() bool { return time.Now().After(since) })
	harness.ExpectOutput(t, 0, arguments("pub", "kafka", topic, "after"))

	for value, want := range map[string]string{since.Format(time.RFC3339Nano): "after\n", "1h": "before\n"} {
		if got := harness.ExpectOutput(t, 0, arguments("sub", "kafka", topic, "--since", value, "-n", "1")); got != want {
			t.Errorf("the first message since %s: got %q, want %q", value, got, want)
		}
	}
	harness.ExpectOutput(t, 2, arguments("sub", "kafka", topic, "--since", "1h", "--group", "g"), "no effect")
}

func TestFailures(t *testing.T) {
	t.Parallel()
	closed := ports.Address(t)
	full := harness.Name("full")
	manage(t, "queue", "declare", full, "--argument", "x-max-length=0", "--argument", "x-overflow=reject-publish")
	for _, protocol := range protocols {
		harness.ExpectOutput(t, 3, []string{"pub", "-p", protocol, "-s", closed, "q", "m"}, "connection refused")
	}
	for _, c := range []struct {
		code int
		args []string
		want string
	}{
		{1, arguments("pub", "amqp", "nowhere", "m", "-e", "amq.direct"), "no queue is bound"},
		{1, arguments("pub", "amqp", "key", "m", "-e", "missing"), "NOT_FOUND"},
		{1, arguments("pub", "amqp", full, "m"), "rejected"},
		{1, arguments("pub", "mqtt", full, "m"), "a full queue (0x97)"},
		{1, arguments("pub", "mqtt", full, "m", "-q", "2"), "the broker says: rejected by a full queue"},
		{1, arguments("pub", "mqtt", strings.Repeat("a/", 200)+"a", "m"), "a limit"},
		{1, arguments("sub", "amqp", "missing"), "NOT_FOUND"},
		{1, arguments("sub", "kafka", "missing"), "UNKNOWN_TOPIC"},
		{1, arguments("sub", "mqtt", "$queue/missing"), "subscribe:"},
		{1, arguments("sub", "amqp", full, "-n", "1", "--timeout", "50ms"), "received 0 of 1"},
		{0, arguments("sub", "amqp", full, "--timeout", "50ms"), ""},
		{2, arguments("pub", "amqp", "q", "m", "--retain"), "--retain needs --protocol mqtt"},
		{2, []string{"sub", "-p", "stomp", "q"}, "--protocol must be"},
	} {
		harness.ExpectOutput(t, c.code, c.args, c.want)
	}
}

func TestWrongPassword(t *testing.T) {
	t.Parallel()
	b := harness.Start(t, "--access-max-delay", "100ms") // failed logins delay later ones
	for protocol, server := range map[string]string{"amqp": b.AMQP, "mqtt": b.MQTT, "kafka": b.Kafka} {
		out := harness.ExpectOutput(t, 1, []string{
			"pub", "-p", protocol, "-s", server, "--user", "guest", "--password", "wrong", "q", "m",
		})
		out = strings.ToLower(out)
		if !strings.Contains(out, "log in") && !strings.Contains(out, "authentication") {
			t.Errorf("%s: got %q, want a login error", protocol, out)
		}
	}
}

func TestSubReceivesMQTTMessagesOfEveryQoS(t *testing.T) {
	t.Parallel()
	for _, qos := range []string{"0", "1", "2"} {
		name := harness.Name("qos")
		output := subscribe(t, arguments("sub", "mqtt", name, "--qos", qos, "-n", "3"))
		publishLines(t, numbers(1, 3), arguments("pub", "mqtt", name, "--qos", qos))

		if got := output(); strings.Count(got, "\n") != 3 {
			t.Errorf("sub with QoS %s: got %q, want 3 messages", qos, got)
		}
	}
}
