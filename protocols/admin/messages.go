package admin

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// publishTimeout is how long a publish waits for its confirmation.
const publishTimeout = 10 * time.Second

// publishBody is the body of a publish request. A nil field was missing from the request.
type publishBody struct {
	Key        *string            `json:"routing_key"`
	Payload    *string            `json:"payload"`
	Encoding   *string            `json:"payload_encoding"`
	Properties *fieldtable.Object `json:"properties"`
}

// body decodes the payload.
func (b *publishBody) body() ([]byte, error) {
	switch *b.Encoding {
	case "string":
		return []byte(*b.Payload), nil
	case "base64":
		raw, err := base64.StdEncoding.DecodeString(*b.Payload)
		if err != nil {
			return nil, badRequest("payload is not valid base64")
		}
		return raw, nil
	}
	return nil, badRequest(fmt.Sprintf("unsupported_encoding: %.40s", *b.Encoding))
}

// publishJSON is POST /api/exchanges/{vhost}/{name}/publish. An unroutable message is not
// stored, and the response has "routed": false.
func publishJSON(c *call) (err error) {
	conn, err := c.connect(c.args[0])
	if err != nil {
		return err
	}
	defer conn.Close()
	defer func() { c.recordRefusedPublish(c.args[0], err) }()

	if err := conn.AllowPublisher(definitions.ExchangeName(c.args[1])); err != nil {
		return err
	}
	raw, err := c.readBody(publishLimit, maxDecoded)
	if err != nil {
		return err
	}

	var b publishBody
	if err := c.decode(raw, maxDecoded, &b); err != nil {
		return err
	}

	err = definitions.RequireKeys("properties", b.Properties == nil, "routing_key", b.Key == nil, "payload", b.Payload == nil, "payload_encoding", b.Encoding == nil)
	if err != nil {
		return err
	}

	x, err := c.exchange()
	if err != nil {
		return badRequest(fmt.Sprintf("404 NOT_FOUND - no exchange '%s' in vhost '%s'", c.args[1], c.args[0]))
	}

	payload, err := b.body()
	if err != nil {
		return err
	}

	r, opt, err := amqpmessage.FromJSON(x.Name, *b.Key, *b.Properties, payload, c.bareName())
	if err != nil {
		return err
	}
	if err := c.awaitTurn(conn, quota.ToExchange(topology.ExchangePublish{Exchange: x.Name, Key: *b.Key, MoreKeys: opt.Keys}), len(raw)); err != nil {
		return err
	}

	opt.Mandatory = true
	out := make(publishResult, 1)
	p := conn.Publisher(out)
	defer p.Close()

	matched, err := p.ToExchange(x.Name, *b.Key, r, opt, 0)
	if err == nil && matched > 0 {
		err = out.wait(c)
	}
	if err != nil {
		return err
	}

	return c.writeJSON(struct {
		Routed bool `json:"routed"`
	}{matched > 0})
}

// publishResult receives the result of one publish.
type publishResult chan kernel.Result

// Completed implements kernel.Completion.
func (r publishResult) Completed(_ uint64, res kernel.Result) { r <- res }

// Flush implements kernel.Completion.
func (r publishResult) Flush() {}

// wait returns the error of the publish, for which it waits at most publishTimeout.
func (r publishResult) wait(c *call) error {
	ctx, cancel := context.WithTimeout(c.r.Context(), publishTimeout)
	defer cancel()
	return r.receive(ctx).Err
}

// receive returns the result, or CodeUnknown if ctx ends first.
func (r publishResult) receive(ctx context.Context) kernel.Result {
	select {
	case res := <-r:
		return res
	case <-ctx.Done():
	}
	return kernel.Result{Err: kernel.NewError(kernel.CodeUnknown, "timed out waiting for the publish to be confirmed; the message may have been stored")}
}

// ackModes maps the ackmode parameter to the outcome of the fetched messages.
var ackModes = map[string]struct {
	outcome kernel.Outcome
	requeue bool
}{
	"ack_requeue_true": {kernel.Release, true}, "reject_requeue_true": {kernel.Release, true},
	"ack_requeue_false": {kernel.Accept, false}, "reject_requeue_false": {kernel.Reject, false},
}

const (
	// maxGet limits the messages per request. maxGetBytes is a soft limit on their
	// size; further messages stay in the queue.
	maxGet      = 10_000
	maxGetBytes = 16 << 20
)

// getBody is the body of POST /api/queues/{vhost}/{name}/get.
type getBody struct {
	Count    *definitions.Int `json:"count"`
	AckMode  *string          `json:"ackmode"`
	Encoding *string          `json:"encoding"`
	Truncate *definitions.Int `json:"truncate"`
}

// message is a message fetched from a queue.
type message struct {
	Bytes       int             `json:"payload_bytes"`
	Redelivered bool            `json:"redelivered"`
	Exchange    string          `json:"exchange"`
	Key         string          `json:"routing_key"`
	Count       int64           `json:"message_count"`
	Properties  json.RawMessage `json:"properties"`
	Payload     string          `json:"-"` // see writeMessages
	Encoding    string          `json:"payload_encoding"`

	partition int32
	offset    int64
}

func (m message) payloadText() string { return m.Payload }

func (m message) memory() int { return messageBytes + len(m.Key) + len(m.Properties) + len(m.Payload) }

// getMessages is POST /api/queues/{vhost}/{name}/get.
func getMessages(c *call) error {
	var b getBody
	if err := c.read(&b); err != nil {
		return err
	}
	if err := definitions.RequireKeys("count", b.Count == nil, "ackmode", b.AckMode == nil, "encoding", b.Encoding == nil); err != nil {
		return err
	}

	mode, ok := ackModes[*b.AckMode]
	switch {
	case !ok:
		return badRequest(fmt.Sprintf("unknown ackmode: %.40s", *b.AckMode))
	case *b.Count < 0 || *b.Count > maxGet:
		return badRequest(fmt.Sprintf("count must be between 0 and %d", maxGet))
	case *b.Encoding != "auto" && *b.Encoding != "base64":
		return badRequest(fmt.Sprintf("unsupported_encoding: %.40s", *b.Encoding))
	case b.Truncate != nil && *b.Truncate < 0:
		return badRequest("truncate must not be negative")
	}

	auditOf(c.r).add(fields{"ackmode": *b.AckMode, "count": *b.Count})
	q, ok := c.s.status.Queue(c.args[0], c.args[1])
	if !ok {
		return &apiError{404, "not_found", fmt.Sprintf("NOT_FOUND - no queue '%s' in vhost '%s'", c.args[1], c.args[0])}
	}
	if metacache.QueueType(q.Topic, q.Spec) == kernel.Stream {
		return badRequest(fmt.Sprintf("540 NOT_IMPLEMENTED - basic.get not supported by stream queues queue '%s' in vhost '%s'", c.args[1], c.args[0]))
	}
	if err := c.reserve(messagesMemory); err != nil {
		return err
	}

	list := []message{}
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		consumer, err := conn.Join(c.r.Context(), q.Address, kernel.ConsumerOptions{Pull: true}, nil)
		if err != nil {
			return err
		}
		defer consumer.Leave()
		list, err = c.acquireMessages(consumer, &b, q.Address.Topic)
		for i := range list {
			consumer.Settle(mode.outcome, list[i].partition, list[i].offset, list[i].offset)
		}
		return err
	})
	if err != nil {
		return err
	}
	return writeMessages(c, list, nil)
}

// acquireMessages acquires messages one at a time, so that messages beyond the size limit
// are not marked as delivered.
func (c *call) acquireMessages(consumer *consume.Consumer, b *getBody, topic string) ([]message, error) {
	list, bytes := []message{}, 0
	for len(list) < int(*b.Count) && bytes < maxGetBytes {
		before := len(list)
		err := consumer.Acquire(1, func(batch []kernel.Delivery, ready int64) {
			for i := range batch {
				msg := c.s.message(&batch[i], ready, b, topic)
				bytes += msg.memory()
				list = append(list, msg)
			}
		})
		if err != nil {
			return list, err
		}
		if len(list) == before {
			break
		}
	}
	return list, nil
}

// message copies a delivery into its JSON form.
func (s *Server) message(d *kernel.Delivery, ready int64, b *getBody, topic string) message {
	payload := d.Record.Value
	msg := message{
		Bytes: len(payload), Redelivered: d.Redelivered, Count: ready, Encoding: "string", partition: d.Partition, offset: d.Offset,
	}
	msg.Exchange, msg.Key, msg.Properties = s.describeRecord(d.Record, topic)
	if b.Truncate != nil {
		payload = payload[:min(len(payload), int(*b.Truncate))]
	}
	if *b.Encoding == "base64" || !utf8.Valid(payload) {
		msg.Payload, msg.Encoding = base64.StdEncoding.EncodeToString(payload), "base64"
	} else {
		msg.Payload = string(payload)
	}
	return msg
}
