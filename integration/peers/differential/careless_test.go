package differential

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// These sequences send what an independent library might, without a client library in between: headers of every type
// tag as raw bytes, and properties and arguments that are zero or empty. They compare the bytes that are delivered.

const carelessSteps = 12

func TestCarelessClientsMatchRabbitMQ(t *testing.T) {
	rabbitMQ, trivium := startRabbitMQ(t), harness.Start(t).Addresses

	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			active <- struct{}{}
			defer func() { <-active }()

			name := harness.Name("careless")
			got, want := runCarelessClient(t, trivium, name, seed), runCarelessClient(t, rabbitMQ, name, seed)
			for i := range want {
				if got[i] != want[i] {
					t.Errorf("step %d differs\n Trivium: %s\nRabbitMQ: %s", i, got[i], want[i])
				}
			}
		})
	}
}

// carelessClient is one run of a sequence against one broker. Its choices depend only on the seed.
type carelessClient struct {
	*amqptest.Client
	rand        *rand.Rand
	queue, dead string
}

// runCarelessClient returns each step with its result.
func runCarelessClient(t *testing.T, at harness.Addresses, name string, seed uint64) (trace []string) {
	conn, err := net.Dial("tcp", at.AMQP)
	harness.Must(t, err)
	c := &carelessClient{
		Client: amqptest.New(t, conn, sequenceTimeout).Open(0),
		rand:   rand.New(rand.NewPCG(seed, 0)),
		queue:  name,
		dead:   name + ".dead",
	}

	c.call(&wire.QueueDeclare{Queue: c.dead, Durable: true})
	arguments := wire.Table{
		{Name: "x-queue-type", Value: choose(c, "classic", "classic", "quorum")},
		{Name: "x-dead-letter-exchange", Value: ""},
		{Name: "x-dead-letter-routing-key", Value: c.dead},
	}
	c.call(&wire.QueueDeclare{Queue: c.queue, Durable: true, Arguments: arguments})
	for range carelessSteps {
		trace = append(trace, choose(c, c.get, c.consume, c.deadLetter, c.publishUnroutable, c.declare, c.subscribe)())
	}
	c.call(&wire.QueueDelete{Queue: c.queue})
	c.call(&wire.QueueDelete{Queue: c.dead})
	return trace
}

func choose[T any](c *carelessClient, choices ...T) T { return choices[c.rand.IntN(len(choices))] }

// next returns the next method, and a description of its content if it has any. It opens a channel that was closed.
func (c *carelessClient) next() (m wire.Method, description string) {
	frame, err := c.Frames.Next()
	harness.Must(c.T, err)
	m, err = wire.ReadMethod(frame.Payload)
	harness.Must(c.T, err)

	if closed, ok := m.(*wire.ChannelClose); ok {
		c.Send(1, &wire.ChannelCloseOk{})
		c.call(&wire.ChannelOpen{})
		return m, fmt.Sprint("closed with ", closed.ReplyCode)
	}
	if !m.ID().HasContent() {
		return m, m.ID().String()
	}

	frame, err = c.Frames.Next()
	harness.Must(c.T, err)
	var p wire.Properties
	_, _, err = wire.ParseHeader(frame.Payload, &p) // the bodies are empty
	harness.Must(c.T, err)
	return m, describeProperties(p)
}

func (c *carelessClient) call(m wire.Method) string {
	c.Send(1, m)
	_, description := c.next()
	return description
}

// describeProperties shows the tags and bytes of the headers. It leaves out the order of a table, and what the brokers
// add, which the other sequences compare.
func describeProperties(p wire.Properties) string {
	var headers []string
	for w := fieldtable.WalkTable(p.Headers); w.Next(); {
		if !strings.HasPrefix(string(w.Name), "x-") {
			headers = append(headers, fmt.Sprintf("%s=%c%q", w.Name, w.Tag, w.Value))
		}
	}
	slices.Sort(headers)

	texts := [][]byte{p.ContentType, p.ContentEncoding, p.CorrelationID, p.ReplyTo, p.MessageID, p.Type, p.AppID, p.ClusterID}
	return fmt.Sprintf("flags=%016b mode=%d priority=%d time=%d %q %v",
		p.Flags&^wire.HasHeaders, p.DeliveryMode, p.Priority, p.Timestamp, texts, headers)
}

// valueSizes holds the bytes that follow each tag of a fixed size.
var valueSizes = map[byte]int{
	'V': 0,
	't': 1,
	'b': 1,
	'B': 1,
	's': 2,
	'u': 2,
	'I': 4,
	'i': 4,
	'f': 4,
	'D': 5,
	'l': 8,
	'L': 8,
	'd': 8,
	'T': 8,
}

// appendValue appends a random tag with a value that is often zero or empty.
func (c *carelessClient) appendValue(b []byte, depth int) []byte {
	tag := choose(c, []byte("VtbBsuIifDlLdTSxAF")...)
	size, isFixed := valueSizes[tag]
	if !isFixed {
		size = c.rand.IntN(4)
	}

	var value []byte
	switch {
	case tag == 'A' || tag == 'F':
		value = c.entries(tag, min(size, 3-depth), depth+1)
	case c.rand.IntN(3) == 0:
		value = make([]byte, size)
	default:
		for range size {
			value = append(value, byte(c.rand.Uint32()))
		}
	}

	if tag == 'f' || tag == 'd' {
		value[0] &^= 1 // a bit of the exponent: RabbitMQ closes the connection at NaN and infinity
	}

	b = append(b, tag)
	if !isFixed {
		b = binary.BigEndian.AppendUint32(b, uint32(len(value)))
	}
	return append(b, value...)
}

// entries returns the content of a table or an array.
func (c *carelessClient) entries(tag byte, count, depth int) (content []byte) {
	for i := range count {
		if tag == 'F' {
			content = fieldtable.AppendName(content, fmt.Sprint("h", i))
		}
		content = c.appendValue(content, depth)
	}
	return content
}

// publish sends random headers, and random properties that are present but zero or empty.
func (c *carelessClient) publish(key string) (sent string) {
	const mayBeZero = wire.HasContentType | wire.HasContentEncoding | wire.HasDeliveryMode | wire.HasPriority |
		wire.HasCorrelationID | wire.HasReplyTo | wire.HasMessageID | wire.HasTimestamp | wire.HasType | wire.HasAppID |
		wire.HasClusterID
	p := wire.Properties{
		Flags:        uint16(c.rand.Uint32()&c.rand.Uint32())&mayBeZero | wire.HasHeaders,
		DeliveryMode: choose[uint8](c, 0, 1, 2),
		Headers:      c.entries('F', c.rand.IntN(8), 0),
	}

	c.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: key, Mandatory: true}, &p, nil, amqptest.FrameMax))
	return describeProperties(p)
}

// take waits for a message of a queue with basic.get, and returns its delivery tag.
func (c *carelessClient) take(queue string, noAck bool) (tag uint64, description string) {
	for { // until the connection's deadline
		c.Send(1, &wire.BasicGet{Queue: queue, NoAck: noAck})
		switch m, description := c.next(); m := m.(type) {
		case *wire.BasicGetOk:
			return m.DeliveryTag, description
		case *wire.BasicGetEmpty:
		default:
			c.T.Fatalf("basic.get: got %s, want a message", description)
		}
	}
}

func (c *carelessClient) get() string {
	sent := c.publish(c.queue)
	_, got := c.take(c.queue, true)
	return fmt.Sprintf("get %s -> %s", sent, got)
}

func (c *carelessClient) consume() string {
	c.call(&wire.BasicConsume{Queue: c.queue, ConsumerTag: "c", NoAck: true})
	sent := c.publish(c.queue)
	_, got := c.next()
	c.call(&wire.BasicCancel{ConsumerTag: "c"})
	return fmt.Sprintf("consume %s -> %s", sent, got)
}

func (c *carelessClient) deadLetter() string {
	sent := c.publish(c.queue)
	tag, _ := c.take(c.queue, false)
	c.Send(1, &wire.BasicReject{DeliveryTag: tag})
	_, got := c.take(c.dead, true)
	return fmt.Sprintf("dead letter %s -> %s", sent, got)
}

func (c *carelessClient) publishUnroutable() string {
	sent := c.publish(c.queue + ".absent")
	_, got := c.next()
	return fmt.Sprintf("return %s -> %s", sent, got)
}

// unsetArgument returns one of the arguments with a value that a library might send for an option that is not set.
func (c *carelessClient) unsetArgument(names ...string) wire.Table {
	return wire.Table{{Name: choose(c, names...), Value: choose[any](c, nil, "", int8(0), int64(0), false)}}
}

func (c *carelessClient) declare() string {
	arguments := c.unsetArgument("x-queue-type", "x-message-ttl", "x-expires", "x-max-length", "x-max-length-bytes",
		"x-overflow", "x-max-priority", "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-single-active-consumer",
		"x-consumer-timeout", "x-queue-mode", "x-queue-version", "x-queue-leader-locator", "x-unknown")
	got := c.call(&wire.QueueDeclare{Queue: c.queue + ".new", Durable: true, Arguments: arguments})
	c.call(&wire.QueueDelete{Queue: c.queue + ".new"})
	return fmt.Sprintf("declare with %s=%#v -> %s", arguments[0].Name, arguments[0].Value, got)
}

func (c *carelessClient) subscribe() string {
	arguments := c.unsetArgument("x-priority", "x-consumer-timeout", "x-cancel-on-ha-failover", "x-unknown")
	got := c.call(&wire.BasicConsume{Queue: c.dead, ConsumerTag: "c", Arguments: arguments})
	c.call(&wire.BasicCancel{ConsumerTag: "c"})
	return fmt.Sprintf("consume with %s=%#v -> %s", arguments[0].Name, arguments[0].Value, got)
}
