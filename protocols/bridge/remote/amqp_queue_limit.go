package remote

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"strconv"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

const (
	argumentMaxBytes = "x-max-length-bytes"
	// A target caches a queue's limit for limitLifetime, or only for refusalLifetime if the limit is about to make it
	// refuse a message. The cache matters because the broker logs an error for each lookup.
	limitLifetime   = time.Minute
	refusalLifetime = time.Second
	// maxDifferences limits the queue declarations that one call of maxBytes sends.
	maxDifferences = 16
)

// queueLimit is the x-max-length-bytes of a queue at another broker.
type queueLimit struct {
	queue string
	bytes int64 // math.MaxInt64 if the queue has no limit, or the broker does not tell
	asked time.Time
}

// rejection returns the outcome of a message that the broker has nacked. The outcome is a shovel.Refusal if the message
// would not fit even into the empty queue, and errNack otherwise.
func (t *amqpTarget) rejection(m *shovel.Message) error {
	if m.Exchange != kernel.ExchangeDefault {
		return errNack
	}
	size, age := int64(len(m.View.Value)), time.Since(t.limit.asked)
	if t.limit.queue != m.Key || age > limitLifetime || (size > t.limit.bytes && age > refusalLifetime) {
		t.limit = queueLimit{queue: m.Key, bytes: t.conn.maxBytes(m.Key), asked: time.Now()}
	}
	if size <= t.limit.bytes {
		return errNack
	}
	return shovel.Refusal(fmt.Errorf("the message has %d bytes, and queue '%s' has an %s of %d",
		size, m.Key, argumentMaxBytes, t.limit.bytes))
}

// difference matches the name, the value and, if it is stated, the type of a queue's setting in the refusal
// of a declaration.
var difference = regexp.MustCompile(`inequivalent arg '([^']+)' .* but current is (?:the value )?'(.*?)'(?: of type '(\w+)')?$`)

// maxBytes returns the x-max-length-bytes of a queue, or math.MaxInt64 if it finds none. AMQP cannot read the settings
// of a queue, but the error for a mismatched declaration names the first setting that differs and its value. maxBytes
// therefore declares the queue repeatedly, each time adding the setting from the last error.
func (c *amqpConn) maxBytes(queue string) int64 {
	durable, autoDelete, arguments := true, false, amqp091.Table{}
	for range maxDifferences {
		refusal, ok := errors.AsType[*amqp091.Error](c.redeclare(queue, durable, autoDelete, arguments))
		if !ok {
			break
		}

		match := difference.FindStringSubmatch(refusal.Reason)
		if match == nil {
			break
		}

		name, value, kind := match[1], match[2], match[3]
		number, err := strconv.ParseInt(value, 10, 64)
		switch isNumber := err == nil && kind != "longstr"; {
		case name == argumentMaxBytes && isNumber:
			return number
		case name == "durable":
			durable = value == "true"
		case name == "auto_delete":
			autoDelete = value == "true"
		case isNumber:
			arguments[name] = number
		case kind == "bool":
			arguments[name] = value == "true"
		default:
			arguments[name] = value
		}
	}
	return math.MaxInt64
}

// redeclare declares an existing queue again, so that the broker compares the settings. It fails if the queue is
// missing.
func (c *amqpConn) redeclare(queue string, durable, autoDelete bool, arguments amqp091.Table) error {
	return c.withChannel(func(ch *amqp091.Channel) error {
		if _, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil); err != nil {
			return err
		}
		_, err := ch.QueueDeclare(queue, durable, autoDelete, false, false, maps.Clone(arguments))
		return err
	})
}
