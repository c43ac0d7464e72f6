package problems

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startOnVolume starts a node on a volume of 600 MiB, where its alarm is raised below 150 MiB.
func startOnVolume(t *testing.T) (p patient, dir string) {
	slow.Skip(t)
	harness.SingleNode(t, "it fills the disk of one node")
	dir = t.TempDir()
	harness.MountVolume(t, dir, "600m")
	return patient{harness.Start(t, "--data", dir), t}, dir
}

// publishMiB publishes n messages of one MiB, which cannot be compressed.
func (p patient) publishMiB(exchange, key string, n int) {
	ch, body := p.channel(), make([]byte, 1<<20)
	for range n {
		_, _ = rand.Read(body) // it never fails
		harness.PublishConfirmed(p.t, ch, exchange, key, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})
	}
}

func TestAdvisedCommandsEndTheDiskAlarmOfAQueueThatKeepsHistory(t *testing.T) {
	p, dir := startOnVolume(t)
	p.run("topic create jobs --retention 7d", "queue create jobs")
	p.publishMiB("", "jobs", 240)
	harness.FillVolume(t, filepath.Join(dir, "filler"), 140<<20)

	p.follow(p.awaitAdvice("trivium queue purge jobs", nil))

	awaitNone(t, p.API())
}

func TestDiskAdviceNamesTheShovelAndSparesItsBuffer(t *testing.T) {
	p, dir := startOnVolume(t)
	p.run("shovel set pictures src-protocol=mqtt src-topic=camera dest-uri=mqtt://" + ports.Address(t))
	p.publishMiB("amq.topic", "camera", 160)

	harness.FillVolume(t, filepath.Join(dir, "filler"), 140<<20)

	p.awaitAdvice("Let the shovel reach its target", nil)
	list, err := p.API().Problems()
	harness.Must(t, err)
	for _, problem := range list {
		if problem.Kind == "backlog" && (problem.Object != "pictures" || strings.Contains(problem.Advice, "purge")) {
			t.Errorf("got %+v, want only the backlog of the shovel, without a purge", problem)
		}
	}
}

func TestAdvisedRestartLetsASessionBeDeletedFromAFullDisk(t *testing.T) {
	p, dir := startOnVolume(t)
	device := p.DialMQTT(t, "device", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, device.Subscribe("camera", 1, nil))
	device.Disconnect(uint(harness.Timeout.Milliseconds()))
	p.publishMiB("amq.topic", "camera", 12)
	harness.FillVolume(t, filepath.Join(dir, "filler"), 100<<20)
	advice := p.awaitAdvice("restart the node first", nil)
	harness.FillVolume(t, filepath.Join(dir, "rest"), 30<<20)

	p.Stop()
	p.Run()
	p.follow(advice)

	if got := run(t, p.Addresses, "session list"); strings.Contains(got, "device") {
		t.Errorf("session list: got %q, want no session", got)
	}
}

func TestAdviceForARefusedConnectionNamesItsLimit(t *testing.T) {
	t.Parallel()
	slow.Skip(t)
	harness.SingleNode(t, "it limits the files of one node")

	for want, c := range map[string]struct{ openFiles, maxConnections int }{
		"Raise the limit on open files":                 {128, 0},
		"raise connections.max or mqtt.max_connections": {256, 1},
	} {
		t.Run(want, func(t *testing.T) {
			b, err := harness.NewBroker(harness.Binary(t), t.TempDir(), "--mqtt-max-connections", fmt.Sprint(c.maxConnections))
			harness.Must(t, err)
			b.Argv = append([]string{"/bin/sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, c.openFiles)}, b.Argv...)
			b.KillOnCleanup(t)
			harness.Must(t, b.Start())

			clients := 0
			wait.For(t, "a refused connection", func() bool {
				clients++
				_, socket, err := b.OpenMQTT(fmt.Sprint(clients), func(o *mqtt.ClientOptions) { o.SetAutoReconnect(false) })
				if err == nil {
					t.Cleanup(func() { _ = socket.Close() })
				}
				return err != nil
			})

			await(t, b.API(), "refusals", "warning", "too many connections")
			patient{b, t}.awaitAdvice(want, nil)
		})
	}
}
