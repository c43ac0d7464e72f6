package amqp

import (
	"bytes"
	"net"
	"reflect"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// checkLargeIntegers publishes integers with py-amqp's type tag L. amqp091-go closes its connection if it gets that tag.
func checkLargeIntegers(t *testing.T, publishAt, consumeAt harness.Addresses) {
	const large = int64(1_799_512_565_076)
	want := fieldtable.Encode(fieldtable.Table{
		{Name: "sent", Value: large},
		{Name: "path", Value: fieldtable.Array{fieldtable.Table{{Name: "at", Value: large}}}},
	})
	properties := &wire.Properties{Flags: wire.HasHeaders, Headers: bytes.ReplaceAll(want, []byte("l"), []byte("L"))}
	queue, dead := harness.Name("jobs"), harness.Name("dead")
	_, ch := consumeAt.DialAMQP(t)
	harness.Declare(t, ch, dead)
	deadLettering := args{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
	_, err := ch.QueueDeclare(queue, true, false, false, false, deadLettering)
	harness.Must(t, err)
	conn, err := net.Dial("tcp", publishAt.AMQP)
	harness.Must(t, err)
	publisher := amqptest.New(t, conn, harness.Timeout).Open(0)
	publisher.Send(1, &wire.QueueDeclare{Queue: queue, Passive: true})
	amqptest.Want[wire.QueueDeclareOk](publisher)

	for _, key := range []string{queue, queue + ".absent"} {
		publish := &wire.BasicPublish{RoutingKey: key, Mandatory: true}
		publisher.Write(amqptest.AppendPublish(nil, 1, publish, properties, nil, amqptest.FrameMax))
	}

	for _, from := range []string{queue, dead} {
		var d amqp091.Delivery
		wait.For(t, "a message is in "+from, func() (ok bool) {
			d, ok, err = ch.Get(from, false)
			harness.Must(t, err)
			return ok
		})
		if d.Headers["sent"] != large || !reflect.DeepEqual(d.Headers["path"], []any{amqp091.Table{"at": large}}) {
			t.Errorf("headers from %s: got %v, want %d at both depths", from, d.Headers, large)
		}
		harness.Must(t, d.Reject(false))
	}

	var returned wire.Frame
	for returned.Type != wire.FrameHeader {
		returned, err = publisher.Frames.Next()
		harness.Must(t, err)
	}
	if !bytes.HasSuffix(returned.Payload, want) {
		t.Errorf("content header of basic.return: got %q, want the table %q", returned.Payload, want)
	}
}

func TestLargeIntegersOfPyAMQPAreReadable(t *testing.T) {
	ownOnly(t)
	checkLargeIntegers(t, shared, shared)
}

func TestLargeIntegersOfPyAMQPAreReadableInACluster(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})

	for i, n := range c.Nodes {
		checkLargeIntegers(t, n.Addresses, c.Nodes[(i+1)%len(c.Nodes)].Addresses)
	}
}

func TestConsumerTimeoutOfNullIsNotSet(t *testing.T) {
	ch, queue := newChannel(t), harness.Name("jobs")
	unset := args{"x-consumer-timeout": nil}

	for _, arguments := range []args{unset, nil, unset} {
		_, err := ch.QueueDeclare(queue, true, false, false, false, arguments)
		harness.Must(t, err)
	}
	_, err := ch.Consume(queue, "", false, false, false, false, unset)
	harness.Must(t, err)
}
