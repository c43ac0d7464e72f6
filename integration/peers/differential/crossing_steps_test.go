package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

const (
	crossingRounds = 3
	stepsPerRound  = 30
)

// The objects of a crossing. On the broker, all but mqttExchange have the crossing's prefix.
const (
	durableQueue    = "durable-queue"
	nonDurableQueue = "non-durable-queue"
	autoDeleteQueue = "auto-delete-queue"
	exclusiveQueue  = "exclusive-queue"

	mqttExchange       = "amq.topic"
	durableExchange    = "durable-exchange"
	nonDurableExchange = "non-durable-exchange"
)

var (
	crossingQueues    = []string{durableQueue, nonDurableQueue, autoDeleteQueue, exclusiveQueue}
	crossingExchanges = []string{mqttExchange, durableExchange, nonDurableExchange}
	crossingTopics    = []string{"a", "a/x", "a/y", "b/x"}
	crossingFilters   = []string{"#", "a/#", "a/+", "+/x", "a/x"}
)

// A crossing is a sequence that crosses protocols and restarts, as it runs on one broker. Its steps depend only on the seed,
// never on the broker's answers, so every broker gets the same steps.
type crossing struct {
	t       *testing.T
	seed    uint64
	random  *rand.Rand
	prefix  string
	devices []*device

	round    int
	backend  *backend
	bindings []queueBinding

	steps    []string
	messages []crossingMessage
	receipts map[receipt]int // the round of the first delivery
}

type queueBinding struct {
	queue    string
	exchange string
	key      string
}

type crossingMessage struct {
	body         string // unique in its crossing
	round        int
	isPersistent bool
	offlineQoS0  map[string]bool // the devices that were offline, and would have received it with QoS 0
}

// A receipt says that a device or queue has received a message.
type receipt struct {
	receiver string
	body     string
}

func newCrossing(t *testing.T, seed uint64) *crossing {
	c := &crossing{
		t:        t,
		seed:     seed,
		random:   rand.New(rand.NewPCG(seed, 0)),
		prefix:   fmt.Sprint("s", seed),
		receipts: map[receipt]int{},
	}

	for _, session := range []string{"clean", "persistent"} {
		for qos := range byte(2) {
			version := draw[byte](c, wire.V311, wire.V5)
			name := fmt.Sprintf("%s-qos%d-level%d", session, qos, version)
			c.devices = append(c.devices, &device{
				name:         name,
				id:           c.qualify(name),
				version:      version,
				qos:          qos,
				isPersistent: session == "persistent",
			})
		}
	}
	return c
}

func draw[T any](c *crossing, from ...T) T { return from[c.random.IntN(len(from))] }

func (c *crossing) drawFilter() string { return c.prefix + "/" + draw(c, crossingFilters...) }

// qualify returns the name that an object has on the broker.
func (c *crossing) qualify(name string) string {
	if name == mqttExchange {
		return name
	}
	return c.prefix + "-" + name
}

func (c *crossing) receivers() []string {
	names := slices.Clone(crossingQueues)
	for _, d := range c.devices {
		names = append(names, d.name)
	}
	return names
}

// isDurable reports whether a receiver survives a restart of both brokers.
func (c *crossing) isDurable(name string) bool {
	isPersistentSession := func(d *device) bool { return d.name == name && d.isPersistent }
	return name == durableQueue || slices.ContainsFunc(c.devices, isPersistentSession)
}

func (c *crossing) logf(format string, args ...any) {
	c.steps = append(c.steps, fmt.Sprintf(format, args...))
}

// runRound takes the steps between two restarts.
func (c *crossing) runRound(round int, b *backend) {
	defer func() {
		if c.t.Failed() {
			c.t.Logf("seed %d has failed after the steps %q", c.seed, c.steps)
		}
	}()

	c.round = round
	c.backend = b
	c.logf("start the broker")
	c.declare()
	for _, d := range c.devices {
		d.conn = nil
	}

	if round == 0 {
		for range 4 {
			c.subscribe()
			c.bindQueue()
		}
	}

	steps := slices.Concat(
		slices.Repeat([]func(){c.publish}, 10),
		slices.Repeat([]func(){c.subscribe, c.connectOrDisconnect, c.bindQueue}, 2),
		[]func(){c.unsubscribe, c.unbindQueue, c.bindExchange, func() { c.readQueue(draw(c, crossingQueues...)) }},
	)
	for range stepsPerRound {
		draw(c, steps...)()
	}

	// Queues and offline sessions keep their backlog for the restart.
	isLast := round == crossingRounds-1
	for _, d := range c.devices {
		if d.conn != nil || isLast {
			c.readDevice(d)
		}
	}
	if isLast {
		for _, queue := range crossingQueues {
			c.readQueue(queue)
		}
	}
}

// declare declares all objects, as applications do when they connect. It repeats only the bindings of the non-durable queue,
// which RabbitMQ deletes at a restart and Trivium keeps.
func (c *crossing) declare() {
	ch := c.backend.channel
	for _, name := range []string{durableExchange, nonDurableExchange} {
		harness.Must(c.t, ch.ExchangeDeclare(c.qualify(name), "topic", name == durableExchange, false, false, false, nil))
	}

	for _, name := range crossingQueues {
		durable, autoDelete, exclusive := name == durableQueue, name == autoDeleteQueue, name == exclusiveQueue
		_, err := ch.QueueDeclare(c.qualify(name), durable, autoDelete, exclusive, false, nil)
		harness.Must(c.t, err)
	}

	for _, b := range c.bindings {
		if b.queue == nonDurableQueue {
			c.bind(b)
		}
	}
}

func (c *crossing) bind(b queueBinding) {
	c.logf("bind %s to %s with %s", b.queue, b.exchange, b.key)
	harness.Must(c.t, c.backend.channel.QueueBind(c.qualify(b.queue), b.key, c.qualify(b.exchange), false, nil))
}

func (c *crossing) bindQueue() {
	b := queueBinding{
		queue:    draw(c, crossingQueues...),
		exchange: draw(c, crossingExchanges...),
		key:      routingKey(c.drawFilter()),
	}
	c.bindings = append(c.bindings, b)
	c.bind(b)
}

func (c *crossing) unbindQueue() {
	if len(c.bindings) == 0 {
		return
	}

	b := draw(c, c.bindings...)
	c.bindings = slices.DeleteFunc(c.bindings, func(other queueBinding) bool { return other == b })
	c.logf("unbind %s from %s with %s", b.queue, b.exchange, b.key)
	harness.Must(c.t, c.backend.channel.QueueUnbind(c.qualify(b.queue), b.key, c.qualify(b.exchange), nil))
}

func (c *crossing) bindExchange() {
	order := c.random.Perm(len(crossingExchanges))
	source, destination := crossingExchanges[order[0]], crossingExchanges[order[1]]
	key := routingKey(c.drawFilter())

	c.logf("bind %s to %s with %s", destination, source, key)
	harness.Must(c.t, c.backend.channel.ExchangeBind(c.qualify(destination), key, c.qualify(source), false, nil))
}

func (c *crossing) subscribe() {
	d, filter := draw(c, c.devices...), c.drawFilter()
	c.readDevice(d)
	c.logf("%s subscribes to %s", d.name, filter)
	d.subscribe(filter)
}

func (c *crossing) unsubscribe() {
	d, filter := draw(c, c.devices...), c.drawFilter()
	c.readDevice(d)
	c.logf("%s unsubscribes from %s", d.name, filter)
	d.conn.Unsubscribe(filter)
}

func (c *crossing) connectOrDisconnect() {
	d := draw(c, c.devices...)
	wasOnline := d.conn != nil
	c.readDevice(d)

	if wasOnline {
		c.logf("%s disconnects", d.name)
		d.disconnect(c.backend)
	}
}

func (c *crossing) publish() {
	m := crossingMessage{round: c.round, offlineQoS0: map[string]bool{}}
	topic := c.prefix + "/" + draw(c, crossingTopics...)
	qos := byte(1)

	if protocol := draw(c, "MQTT", "AMQP 0-9-1", "AMQP 1.0"); protocol == "MQTT" {
		qos = draw[byte](c, 0, 1)
		m.isPersistent = qos == 1
		m.body = fmt.Sprintf("message %d, MQTT with QoS %d to %s", len(c.messages), qos, topic)
		c.backend.publishMQTT(topic, m.body, qos)
	} else {
		mode := draw(c, 0, amqp.Transient, amqp.Persistent)
		exchange := draw(c, mqttExchange, mqttExchange, durableExchange, nonDurableExchange)
		m.isPersistent = mode == amqp.Persistent
		m.body = fmt.Sprintf("message %d, %s with mode %d to %s, %s",
			len(c.messages), protocol, mode, exchange, routingKey(topic))

		send := c.backend.publishAMQP091
		if protocol == "AMQP 1.0" {
			send = c.backend.publishAMQP10
		}
		send(c.qualify(exchange), topic, m.body, mode)
	}

	for _, d := range c.devices {
		m.offlineQoS0[d.name] = d.conn == nil && min(qos, d.qos) == 0
	}
	c.messages = append(c.messages, m)
	c.logf("publish %s", m.body)
}

// readDevice connects a device if it is offline, and records what it has received.
func (c *crossing) readDevice(d *device) {
	if d.conn == nil {
		c.logf("%s connects", d.name)
		d.connect(c.backend)
	}

	for _, body := range d.read(c.backend) {
		c.record(d.name, body)
	}
}

func (c *crossing) readQueue(name string) {
	c.logf("read %s", name)
	for {
		m, ok, err := c.backend.channel.Get(c.qualify(name), true)
		harness.Must(c.t, err)
		if !ok {
			return
		}
		c.record(name, string(m.Body))
	}
}

// record ignores repeats, which MQTT allows for overlapping subscriptions and for QoS 1.
func (c *crossing) record(receiver, body string) {
	r := receipt{receiver: receiver, body: body}
	if _, isRepeat := c.receipts[r]; !isRepeat {
		c.receipts[r] = c.round
	}
}
