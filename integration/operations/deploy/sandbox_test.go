package deploy

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
)

var inSandbox = flag.Bool("sandbox", false, "the tests run in sandbox/sandbox.sh, and may install software")

const (
	// patience limits each command and each wait.
	patience = 6 * time.Minute
	// ledgerTimeout bounds each wait of a ledger. It exceeds the 30 s for which the broker waits.
	ledgerTimeout = time.Minute
)

func needSandbox(t *testing.T) {
	t.Helper()
	if !*inSandbox {
		t.Skip("needs systemd, Podman and Kubernetes; run make test-deploy")
	}
}

// try runs a shell command and returns its trimmed output.
func try(format string, args ...any) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", fmt.Sprintf(format, args...))
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", fmt.Sprintf(format, args...), err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// sh is try for a command that must succeed.
func sh(t *testing.T, format string, args ...any) string {
	t.Helper()
	out, err := try(format, args...)
	harness.Must(t, err)
	return out
}

// wantOutput runs a command that must succeed and print want.
func wantOutput(t *testing.T, want, format string, args ...any) {
	t.Helper()
	if out := sh(t, format, args...); !strings.Contains(out, want) {
		t.Fatalf("%s: got %q, want %q", fmt.Sprintf(format, args...), out, want)
	}
}

// wantFailure runs a command that must fail and print want.
func wantFailure(t *testing.T, want, format string, args ...any) {
	t.Helper()
	if out, err := try(format, args...); err == nil || !strings.Contains(out, want) {
		t.Fatalf("%s: got %q and error %v, want a failure with %q", fmt.Sprintf(format, args...), out, err, want)
	}
}

// await repeats a command until it succeeds.
func await(t *testing.T, format string, args ...any) {
	t.Helper()
	for deadline := time.Now().Add(patience); ; <-time.After(time.Second) {
		_, err := try(format, args...)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("after %v: %v", patience, err)
		}
	}
}

// cleanUp runs a command when the test ends. If the test has failed, it first logs the output of another.
func cleanUp(t *testing.T, diagnose, remove string) {
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := try("set +e; %s", diagnose)
			t.Log(out)
		}
		if _, err := try("%s", remove); err != nil {
			t.Error(err)
		}
	})
}

var buildImage = sync.OnceValues(func() (string, error) { return try("sandbox/image.sh") })

func needImage(t *testing.T) {
	t.Helper()
	needSandbox(t)
	_, err := buildImage()
	harness.Must(t, err)
}

// standardPorts returns the addresses of a node on host.
func standardPorts(host string) harness.Addresses {
	return harness.Addresses{AMQP: host + ":5672", MQTT: host + ":1883", Kafka: host + ":9092", HTTP: host + ":15672"}
}

// underLedger runs change while clients of every kind use the given nodes, which must stay up. Any
// error, gap or repeat fails the test.
func underLedger(t *testing.T, name string, nodes []harness.Addresses, change func(*testing.T)) {
	t.Helper()
	passed := t.Run(name, func(t *testing.T) {
		l := ledger.Start(t, ledger.Config{Nodes: nodes, Timeout: ledgerTimeout})
		change(t)
		var longest time.Duration
		for _, r := range l.Finish() {
			longest = max(longest, r.Longest)
			if len(r.Errors) > 0 || r.Repeats > 0 || r.TimedOut {
				t.Errorf("%s: got errors %v, %d repeats, timed out: %t; want none", r.Kind, r.Errors, r.Repeats, r.TimedOut)
			}
		}
		t.Logf("longest wait %v", longest.Round(100*time.Millisecond))
	})
	if !passed {
		t.FailNow()
	}
}

// A backlog is one message in each of enough queues to be in every data group.
const backlogQueues = 10

func withChannel(t *testing.T, at harness.Addresses, use func(ch *amqp.Channel, queue string)) {
	t.Helper()
	conn, err := amqp.Dial(fmt.Sprintf("amqp://%s:%s@%s/", harness.ClusterUser, harness.ClusterPassword, at.AMQP))
	harness.Must(t, err)
	defer conn.Close() // which requeues

	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	for i := range backlogQueues {
		use(ch, strconv.Itoa(i))
	}
}

func storeBacklog(t *testing.T, at harness.Addresses, name string) {
	t.Helper()
	withChannel(t, at, func(ch *amqp.Channel, queue string) {
		harness.Declare(t, ch, name+queue)
		harness.PublishConfirmed(t, ch, "", name+queue, amqp.Publishing{Body: []byte(queue), DeliveryMode: amqp.Persistent})
	})
}

func checkBacklog(t *testing.T, at harness.Addresses, name string) {
	t.Helper()
	withChannel(t, at, func(ch *amqp.Channel, queue string) {
		if d, _, err := ch.Get(name+queue, false); err != nil || string(d.Body) != queue {
			t.Fatalf("message in queue %s%s: got %q, %v; want %s", name, queue, d.Body, err, queue)
		}
	})
}
