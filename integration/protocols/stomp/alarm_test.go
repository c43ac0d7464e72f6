package stomp

import (
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The worker's results exceed amqp.blocked_buffer, so the alarm closes its connection at every attempt.
func TestWorkerThatAnAlarmDisconnectsDoesNotFailItsJob(t *testing.T) {
	slow.Skip(t)
	harness.SingleNode(t, "the alarm is raised by filling its volume")
	dir := t.TempDir()
	harness.MountVolume(t, dir, "400m")
	b := harness.StartSTOMP(t, "--data", filepath.Join(dir, "data"), "--amqp-blocked-buffer", "64KiB")
	result := strings.Repeat("x", 20<<10)

	_, setup := b.DialAMQP(t)
	harness.Declare(t, setup, "results")
	_, err := setup.QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1})
	harness.Must(t, err)
	dial(t, b.Addresses).publish("/amq/queue/jobs", "job")
	harness.FillVolume(t, filepath.Join(dir, "filler"), 60<<20)
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })

	for range 3 {
		conn, ch := b.DialAMQP(t)
		closed := conn.NotifyClose(make(chan *amqp.Error, 1))
		jobs, err := ch.Consume("jobs", "", false, false, false, false, nil)
		harness.Must(t, err)
		want(t, "failed deliveries over AMQP", harness.Receive(t, jobs).Headers["x-delivery-count"], nil)
		for range 10 {
			_ = ch.Publish("", "results", false, false, amqp.Publishing{Body: []byte(result)}) // fails after the close
		}
		want(t, "reply code", harness.Receive(t, closed).Code, amqp.ResourceError)

		worker := dial(t, b.Addresses)
		worker.subscribe("/amq/queue/jobs", "ack", "client-individual")
		want(t, "failed deliveries over STOMP", worker.expect("MESSAGE").Headers["x-delivery-count"], "")
		worker.write(strings.Repeat(stomptest.Encode("SEND", result, "destination", "/amq/queue/results"), 10))
		_ = worker.expect("ERROR")
	}

	awaitReady(t, b.Addresses, "jobs", 1)
}
