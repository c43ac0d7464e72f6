package backup

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/storage/vfs"
)

type queueState struct{ Messages, Consumers int }

func queueOf(t *testing.T, b *harness.Broker, name string) queueState {
	t.Helper()
	return harness.Get[queueState](t, b.API(), "queues/%2F/"+name)
}

func TestRestoredCopyLeavesTheRemoteQueueOfAShovelAlone(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, production := harness.Start(t), harness.Start(t)

	shovel := func(at *harness.Broker, args ...string) string {
		t.Helper()
		return expectOutput(t, 0, append([]string{"shovel", "--url", "http://" + at.HTTP}, args...))
	}

	_, ch := source.DialAMQP(t)
	must(t, ch.Confirm(false))
	harness.Declare(t, ch, "orders")
	shovel(production, "set", "pull", "src-uri=amqp://guest:guest@"+source.AMQP, "src-queue=orders", "dest-queue=orders")
	shovel(production, "set", "local", "src-queue=a", "dest-queue=b")
	wait.Equal(t, "the shovel consumes", 1, func() int { return queueOf(t, source, "orders").Consumers })

	dir := t.TempDir()
	expectOutput(t, 0, []string{
		"restore", "--from", backupOf(t, production.HTTP), "--data", dir,
	}, "trivium shovel start pull --tenant=/")

	drill := harness.Start(t, "--data", dir)
	wait.Contains(t, "the local shovel runs", "running", func() string { return shovel(drill, "describe", "local") })
	if got := shovel(drill, "describe", "pull"); !strings.Contains(got, "stopped") {
		t.Errorf("the restored shovel is %q, want it stopped", got)
	}

	for range 100 {
		harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{})
	}
	wait.Equal(t, "all messages are in production", 100, func() int { return queueOf(t, production, "orders").Messages })

	production.Stop()
	harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{})
	shovel(drill, "start", "--tenant", "/", "--", "pull")
	wait.Above(t, "the started shovel moves a message", 0, func() int { return queueOf(t, drill, "orders").Messages })
}

func TestRestoreAsRootKeepsTheOwnerOfTheDirectory(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	t.Parallel()

	const user = 4321
	from := backupOf(t, harness.Start(t).HTTP)
	for _, sub := range []string{".", "new/data"} {
		dir := t.TempDir()
		must(t, os.Chown(dir, user, user))
		expectOutput(t, 0, []string{"restore", "--from", from, "--data", filepath.Join(dir, sub)})

		must(t, filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
			if err == nil && info.Sys().(*syscall.Stat_t).Uid != user {
				t.Errorf("%s belongs to user %d, want %d", name, info.Sys().(*syscall.Stat_t).Uid, user)
			}
			return err
		}))
	}
}

// backUpBeforeExpiry backs up one message under each rule that deletes by age or for lack of use.
func backUpBeforeExpiry(t *testing.T, age time.Duration, flags []string) (dir string) {
	b := harness.Start(t, flags...)
	defer b.Kill()
	_, ch := b.DialAMQP(t)

	must(t, ch.Confirm(false))
	for name, arguments := range map[string]amqp.Table{
		"ttl":        {"x-message-ttl": age.Milliseconds()},
		"expiration": nil,
		"stream": {
			"x-queue-type": "stream",
			"x-max-age":    fmt.Sprint(age.Seconds(), "s"),
		},
		"expires":     nil,
		"auto-delete": nil,
	} {
		p := amqp.Publishing{DeliveryMode: amqp.Persistent}
		if name == "expiration" {
			p.Expiration = fmt.Sprint(age.Milliseconds())
		}
		_, err := ch.QueueDeclare(name, true, name == "auto-delete", false, false, arguments)
		must(t, err)
		harness.PublishConfirmed(t, ch, "", name, p)
		if name == "expires" || name == "auto-delete" {
			_, err = ch.Consume(name, name, false, false, false, false, nil)
			must(t, err)
		}
	}

	b.API().Must(t, "PUT", "policies/%2F/expires", `{"pattern": "^expires$", "definition": {"expires": 1}}`)
	device := b.DialMQTT(t, "device", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, device.Subscribe("device/#", 1, nil))
	device.Disconnect(1000)
	harness.WaitToken(t, b.DialMQTT(t, "publisher").Publish("device/1", 1, false, "m"))
	return backupOf(t, b.HTTP)
}

func TestRestoreOfAnOldBackupDeletesNothing(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	var from string
	var flags []string
	for age := 2 * time.Second; from == ""; age *= 2 {
		flags = []string{"--mqtt-max-backlog-age", age.String(), "--mqtt-max-session-expiry", age.String()}
		start := time.Now()
		if dir := backUpBeforeExpiry(t, age, flags); time.Since(start) < age {
			from = dir
			wait.Above(wait.Within(t, 3*age), "the backup is older than the limits", 2*age, func() time.Duration {
				return time.Since(start)
			})
		}
	}

	// The restore ends in the future, so the messages have not aged however slow the rest is.
	to := backup.Target{FS: vfs.OS(), Dir: t.TempDir(), NodeID: "1", Now: func() time.Time { return time.Now().Add(time.Hour) }}
	_, _, err := backup.Restore(t.Context(), backup.FromPath(vfs.OS(), from), to)
	must(t, err)
	b := harness.Start(t, append(flags, "--data", to.Dir)...)
	_, ch := b.DialAMQP(t)

	// the other rules are applied every second
	_, err = ch.QueueDeclare("new", true, false, false, false, amqp.Table{"x-expires": 2500})
	must(t, err)
	wait.Equal(t, "a new queue expires", 404, func() int { return b.API().Status(t, "GET", "queues/%2F/new") })

	for _, name := range []string{"ttl", "expiration", "stream", "expires", "auto-delete"} {
		if got := queueOf(t, b, name).Messages; got != 1 {
			t.Errorf("queue %s has %d messages, want 1", name, got)
		}
	}

	expectOutput(t, 0, []string{"queue", "move", "expiration", "ttl", "--url", "http://" + b.HTTP}, "moved 1 message")
	received := make(chan mqtt.Message, 1)
	b.DialMQTT(t, "device", func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { received <- m })
	})
	harness.Receive(t, received)
}
