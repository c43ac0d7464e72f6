package shovels

import (
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var streamArguments = amqp.Table{"x-queue-type": "stream"}

func TestCopyOfAStreamHasRecordsWhoseExpirationHasPassed(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from := c.queue(streamArguments)
	for _, body := range five {
		harness.PublishConfirmed(t, c.Channel, "", from, amqp.Publishing{Body: []byte(body), Expiration: "1"})
	}
	published := time.Now()

	wait.Above(t, "the end of the TTL", 2*time.Millisecond, func() time.Duration { return time.Since(published) })
	for _, until := range []string{"never", "queue-length"} {
		to := c.queue(streamArguments)
		a.shovel(object{"src-queue": from, "dest-queue": to, "src-delete-after": until, "src-consumer-args": fromFirst})
		dial(t, shared).expectSequence(to, len(five), amqp.Table{"x-stream-offset": "first"})
	}

	to, route := c.queue(streamArguments), "routes/%2F/"+from
	a.Must(t, "PUT", route, object{"topic": from, "exchange": c.fanout(to), "template": "key", "from_beginning": true})
	defer a.Must(t, "DELETE", route, nil)
	c.expectSequence(to, len(five), amqp.Table{"x-stream-offset": "first"})
}

func TestPolicyForQueuesDoesNotShortenTheCopyOfAStream(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(streamArguments), c.queue(nil)
	policy := "policies/%2F/" + from
	a.Must(t, "PUT", policy, object{
		"pattern":    from + "$",
		"apply-to":   "queues",
		"definition": object{"message-ttl": 1, "max-length": 1},
	})
	defer a.Must(t, "DELETE", policy, nil)
	name := a.shovel(object{"src-queue": from, "dest-queue": to})
	a.Must(t, "POST", statusPath(name)+"/stop", nil)

	c.awaitNoConsumers("$share/shovel." + name + "/" + from)
	c.publish("", from, five...)
	a.Must(t, "POST", statusPath(name)+"/start", nil)
	c.expectSequence(to, len(five), nil)
}

func TestShovelReportsRecordsThatARemoteTopicHasDeleted(t *testing.T) {
	t.Parallel()
	a, c, producer := guest(t, shared), dial(t, shared), shared.DialKafka(t)
	from, to, admin := harness.Name("topic"), c.queue(nil), kadm.NewClient(producer)
	_, err := admin.CreateTopic(t.Context(), 1, -1, nil, from)
	harness.Must(t, err)
	produce := func(values ...string) {
		for _, value := range values {
			harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: from, Value: []byte(value)}).FirstErr())
		}
	}

	produce("0")
	name := a.shovel(object{"src-uri": "kafka://guest:guest@" + shared.Kafka, "src-topic": from, "dest-queue": to})
	defer a.Must(t, "DELETE", statusPath(name), nil)
	a.await(name, "the first record", func(s status) bool { return s.Forwarded == 1 })
	a.Must(t, "POST", statusPath(name)+"/stop", nil)
	a.await(name, "the end of the connection", func(s status) bool { return s.Lag == nil })

	produce("1", "2", "3")
	var below kadm.Offsets
	below.AddOffset(from, 0, 3, -1)
	deleted, err := admin.DeleteRecords(t.Context(), below)
	harness.Must(t, err)
	harness.Must(t, deleted.Error())
	a.Must(t, "POST", statusPath(name)+"/start", nil)

	a.await(name, "the loss", func(s status) bool { return strings.Contains(s.LastError, "deleted 2 offsets below 3") })
	c.expect(to, "0", "3")
}
