package tiered

import (
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Uploaded segments are not rewritten, so the stuck message keeps them.
func TestStatusNamesTheMessageThatKeepsUploadedHistory(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 16 * perMiB
	b := harness.Start(t, evictAtOnce(s3server.Start(t))...)
	_, ch := b.DialAMQP(t)
	_, err := ch.QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-retention-bytes": 1 << 20})
	harness.Must(t, err)
	newProducer(t, b.Addresses, "jobs").write(t, n)
	awaitEvicted(t, b.Addresses, 12)

	deliveries, err := ch.Consume("jobs", "", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
	for range n - 1 {
		harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	}

	wait.For(wait.Within(t, patience), "a problem that names the message", func() bool {
		list, _ := b.API().Problems() // an error gives no problems
		return slices.ContainsFunc(list, func(p harness.Problem) bool {
			return p.Kind == "kept_history" && strings.Contains(p.Message, "offset 0") && strings.Contains(p.Message, "object store")
		})
	})

	harness.Must(t, ch.Close())
	_, ch = b.DialAMQP(t)
	deliveries, err = ch.Consume("jobs", "", false, false, false, false, nil)
	harness.Must(t, err)
	checkMessage(t, "the queue", 0, harness.Receive(t, deliveries).Body)
}
