package pressure

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// A worker publishes a result before it acknowledges its job. A large result finds the node's memory for input
// taken by another publisher, and a small one waits.
func TestAlarmDoesNotUseUpTheDeliveryLimit(t *testing.T) {
	slow.Skip(t)
	const queue = "$share/workers/jobs/#"
	dir := smallVolume(t, "400m")
	b := harness.Start(t, "--data", dir, "--disk-low", "192MiB", "--memory-limit", "120MiB")
	p := newProducer(t, b.Addresses)
	t.Cleanup(b.Kill)
	_, err := p.ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1})
	harness.Must(t, err)
	job := amqp.Publishing{Body: []byte("job"), DeliveryMode: amqp.Persistent}
	harness.PublishConfirmed(t, p.ch, "amq.topic", "jobs.resize", job)
	empty := fill(t, dir, 150<<20)
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })
	result := func(size int) string {
		return wiretest.Packet(0x32, wiretest.Text("results")+"\x00\x01"+strings.Repeat("x", size))
	}
	large := result(15 << 20)
	camera := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V311, Clean: true})
	camera.SendRaw(large)
	camera.Ping()
	work := func(packet string) *wiretest.Client {
		c := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V311, Clean: true})
		c.Subscribe(wire.Filter{Name: queue, QoS: 1})
		c.WantMessages(false, "job")
		c.SendRaw(packet)
		return c
	}

	for range 5 {
		work(large[:4<<10]).WantEnd(0) // the node reads no more than this
	}
	worker := work(result(1))
	worker.Ping()
	empty()

	worker.Want(wire.Puback)
}
