package scheduling

import (
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// limitedQueue declares a queue with a length limit, and the queue of its dead letters.
func (c client) limitedQueue(length int, overflow string) (queue, dead string) {
	dead = c.quorumQueue()
	queue = c.declare(harness.Name("limited"), "quorum", amqp.Table{
		"x-max-length":              length,
		"x-overflow":                overflow,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": dead,
	})
	return queue, dead
}

func TestDueMessagesExceedTheLengthLimit(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, overflow := range []string{"reject-publish", "reject-publish-dlx"} {
		t.Run(overflow, func(t *testing.T) {
			t.Parallel()
			c := dial(t, shared)
			queue, _ := c.limitedQueue(20, overflow)
			ready := func() int { return c.ready(queue) }

			job := amqp.Publishing{Headers: amqp.Table{deliveryTime: after(10 * time.Second).UnixMilli()}}
			jobs := 0
			for range 300 {
				confirm, err := c.PublishWithDeferredConfirm("", queue, false, false, job)
				harness.Must(t, err)
				if confirm.Wait() { // on a slow machine, the last ones find the queue full
					jobs++
				}
			}
			wait.Equal(wait.Within(t, time.Minute), "scheduled messages in the queue", jobs, ready)

			want(t, "PUBACK", dialMQTT(t, shared, wire.V5).Publish("$delayed/1/"+queue, "by topic"), wire.Success)
			wait.Equal(t, "messages with the one from $delayed", jobs+1, ready)
		})
	}
}

func TestFullQueueRefusesAScheduledPublish(t *testing.T) {
	t.Parallel()
	for overflow, deadLetters := range map[string]int{"reject-publish": 0, "reject-publish-dlx": 3} {
		t.Run(overflow, func(t *testing.T) {
			t.Parallel()
			c := dial(t, shared)
			full, dead := c.limitedQueue(1, overflow)
			other := c.quorumQueue()
			c.schedule("", full, "first", 0)

			due := after(500 * time.Millisecond)
			headers := amqp.Table{deliveryTime: due.UnixMilli(), "CC": []any{other}}
			confirm, err := c.PublishWithDeferredConfirm("", full, false, false, amqp.Publishing{Body: []byte("job"), Headers: headers})
			harness.Must(t, err)

			want(t, "confirmed", confirm.Wait(), false)
			expect(t, c.consume(other), "job", due)
			want(t, "messages in the full queue", c.ready(full), 1)

			device, later := dialMQTT(t, shared, wire.V5), wire.AppendUser(nil, deliveryTime, millis(after(time.Hour)))
			for qos, answer := range map[byte]byte{1: wire.Puback, 2: wire.Pubrec} {
				sendFrame(device, wire.Frame{Topic: []byte(full), QoS: qos, ID: 1, Properties: later})
				_, code, err := wire.ParseAck(answer, wire.V5, device.Want(answer))
				harness.Must(t, err)
				want(t, fmt.Sprint("reason code with QoS ", qos), code, wire.QuotaExceeded)
			}
			wait.Equal(t, "dead letters", deadLetters, func() int { return c.ready(dead) })
		})
	}
}
