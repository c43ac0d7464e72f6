package differential

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// The objects of a sequence. On the broker each name has the sequence's prefix.
const (
	workQueue    = "work"
	deadQueue    = "dead"
	workExchange = "in"  // topic exchange bound to workQueue
	deadExchange = "dlx" // fanout exchange bound to deadQueue
)

// sequenceTimeout ends a sequence on a broker that has stopped replying.
const sequenceTimeout = 5 * time.Minute

// A client is one sequence's connection to one broker. It is not safe for
// concurrent use.
type client struct {
	at       harness.Addresses
	prefix   string
	conn     *amqp.Connection
	watchdog *time.Timer

	// The work queue, as far as exclusions.go needs to know it.
	quorum       bool
	arguments    amqp.Table
	policies     map[string]amqp.Table // definitions by kind of policy
	hadTTLPolicy bool
	ready        int         // messages, after the previous step
	lastRequeued int         // highest message number requeued since the queue was empty
	requeues     map[int]int // by message number

	ch          *amqp.Channel
	returns     chan amqp.Return
	consumer    <-chan amqp.Delivery // nil if there is none
	consumerTag string
	unacked     []delivery // in order of their tags
	workers     workers
	events      []string // what the consumer received during this step
}

// A delivery is a message that the client has not settled yet.
type delivery struct {
	tag      uint64
	number   int // in order of publishing
	queue    string
	consumer string // empty for basic.get
	expires  bool   // has an expiration property
}

func newDelivery(queue string, d amqp.Delivery) delivery {
	number, _ := strconv.Atoi(strings.Trim(string(d.Body), "m_"))
	return delivery{d.DeliveryTag, number, queue, d.ConsumerTag, d.Expiration != ""}
}

func (d delivery) String() string { return fmt.Sprint("m", d.number) }

// An action uses a client and describes the result as text to be compared.
type action func(*client) (string, error)

// skipped is the result of an action that sent nothing to the broker.
const skipped = "skipped"

func dial(at harness.Addresses, prefix string) (*client, error) {
	conn, _, socket, err := at.OpenAMQP()
	if err != nil {
		return nil, err
	}
	return &client{
		at:       at,
		prefix:   prefix,
		conn:     conn,
		policies: map[string]amqp.Table{},
		watchdog: time.AfterFunc(sequenceTimeout, func() { _ = socket.Close() }),
	}, nil
}

// close deletes the sequence's objects, so that they do not slow down later sequences.
func (c *client) close() {
	if c.ensureChannel() == nil {
		_, _ = c.ch.QueueDelete(c.prefix+workQueue, false, false, false)
		_, _ = c.ch.QueueDelete(c.prefix+deadQueue, false, false, false)
		_ = c.ch.ExchangeDelete(c.prefix+workExchange, false, false)
		_ = c.ch.ExchangeDelete(c.prefix+deadExchange, false, false)
	}
	for kind := range c.policies {
		_, _ = c.setPolicy(kind, nil)
	}
	_ = c.conn.Close()
	c.watchdog.Stop()
}

// ensureChannel opens a channel in confirm mode unless one is open.
func (c *client) ensureChannel() error {
	if c.ch != nil && !c.ch.IsClosed() {
		return nil
	}
	ch, err := c.conn.Channel()
	if err != nil {
		return err
	}
	c.ch = ch
	c.consumer = nil
	c.unacked = nil
	c.returns = ch.NotifyReturn(make(chan amqp.Return, 1))
	return ch.Confirm(false)
}

// run returns the result of an action. Channel errors compare by reply code. Other
// errors include the broker's address, so that they never compare equal.
func (c *client) run(a action) string {
	result, err := "", c.ensureChannel()
	if err == nil {
		result, err = a(c)
	}
	if e, ok := errors.AsType[*amqp.Error](err); ok && e.Server {
		return fmt.Sprint("error ", e.Code)
	}
	if err != nil {
		return fmt.Sprintf("%s: %v", c.at.AMQP, err)
	}
	return strings.ReplaceAll(result, c.prefix, "")
}

// consume starts the consumer. Its deliveries are buffered, because the library's
// unbuffered channel yields only one to a receiver that does not block.
func (c *client) consume(tag string) error {
	deliveries, err := c.ch.Consume(c.prefix+workQueue, tag, false, false, false, false, nil)
	if err != nil {
		return err
	}
	buffered := make(chan amqp.Delivery, bursts*stepsPerBurst)
	go func() {
		defer close(buffered)
		for d := range deliveries {
			buffered <- d
		}
	}()
	c.consumer, c.consumerTag = buffered, tag
	return nil
}

// state describes both queues and the consumer's new deliveries.
func (c *client) state() (string, error) {
	var queues []string
	for _, name := range []string{workQueue, deadQueue} {
		q, err := c.ch.QueueDeclarePassive(c.prefix+name, true, false, false, false, nil)
		if err != nil {
			return "", err
		}
		if name == workQueue {
			c.ready = q.Messages
		}
		if name == workQueue && c.countsDiffer() {
			continue
		}
		if c.consumerCountDiffers() {
			q.Consumers = 0
		}
		queues = append(queues, fmt.Sprintf("%s ready=%d consumers=%d", name, q.Messages, q.Consumers))
	}
	queues = append(queues, c.workers.state()...)
	for {
		select {
		case d, ok := <-c.consumer:
			if !ok {
				c.consumer, c.events = nil, append(c.events, "cancelled")
				continue
			}
			c.unacked, c.events = append(c.unacked, newDelivery(workQueue, d)), append(c.events, describe(d))
		default:
			return strings.Join(append(queues, c.events...), "; "), nil
		}
	}
}

// values returns what the work queue's arguments and policies give for a setting.
func (c *client) values(key string) (values []any) {
	if v, ok := c.arguments["x-"+key]; ok {
		values = append(values, v)
	}
	for _, definition := range c.policies {
		if v, ok := definition[key]; ok {
			values = append(values, v)
		}
	}
	return values
}

func (c *client) has(key string) bool { return len(c.values(key)) > 0 }

func (c *client) noteRequeued(deliveries ...delivery) {
	if c.requeues == nil {
		c.requeues = make(map[int]int)
	}
	for _, d := range deliveries {
		c.lastRequeued = max(c.lastRequeued, d.number)
		if d.queue == workQueue {
			c.requeues[d.number]++
		}
	}
}

// setPolicy sets the work queue's policy of a kind ("policies" or
// "operator-policies"), or deletes it if definition is nil.
func (c *client) setPolicy(kind string, definition amqp.Table) (string, error) {
	c.policies[kind] = definition
	c.hadTTLPolicy = c.hadTTLPolicy || definition["message-ttl"] != nil
	method := http.MethodDelete
	var policy any
	if definition != nil {
		method = http.MethodPut
		policy = map[string]any{"pattern": "^" + c.prefix + workQueue, "apply-to": "queues", "definition": definition}
	}
	api := c.at.API()
	api.Timeout = sequenceTimeout
	resp, err := api.Send(method, kind+"/%2F/"+c.prefix+"policy", policy)
	return http.StatusText(resp.Status), err
}

// describe formats a delivery without the wall-clock times in x-death.
func describe(d amqp.Delivery) string {
	excludeHeaders(d.Headers)
	deaths, _ := d.Headers["x-death"].([]any)
	for _, death := range deaths {
		if table, ok := death.(amqp.Table); ok && table["time"] != nil {
			table["time"] = "set"
		}
	}
	return fmt.Sprintf("%s tag=%d via=%s/%s redelivered=%t mode=%d priority=%d id=%s expiration=%s %v",
		d.Body, d.DeliveryTag, d.Exchange, d.RoutingKey, d.Redelivered,
		d.DeliveryMode, d.Priority, d.MessageId, d.Expiration, d.Headers)
}
