package objects

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

const (
	// publishTimeout is how long a publish waits for its confirmation.
	publishTimeout = 10 * time.Second
	// publishLimit limits the body of a publish, in bytes.
	publishLimit = 32 << 20
)

func decodePayload(b *api.Publishing) ([]byte, error) {
	switch *b.Encoding {
	case "string":
		return []byte(*b.Payload), nil
	case "base64":
		raw, err := base64.StdEncoding.DecodeString(*b.Payload)
		if err != nil {
			return nil, rest.BadRequest("payload is not valid base64")
		}
		return raw, nil
	}
	return nil, rest.BadRequest(fmt.Sprintf("unsupported_encoding: %.40s", *b.Encoding))
}

// publishJSON publishes a message that is given in RabbitMQ's JSON format. An unroutable message is stored only by an
// exchange log, and the response then has "routed": false.
func publishJSON(c *request.Caller, req *api.PublishToExchangeRequest) (_ *api.Published, err error) {
	conn, err := c.Connect(req.VHost)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer func() { c.RecordRefusedPublish(req.VHost, err) }()

	// The caller is authorized before the body is read, so that a refused user cannot make the node hold it.
	if err := conn.AllowPublisher(definitions.ExchangeName(req.Name)); err != nil {
		return nil, err
	}
	raw, err := c.ReadText(publishLimit, rest.MaxDecoded)
	if err != nil {
		return nil, err
	}

	b := &req.Body
	if err := c.Decode(raw, rest.MaxDecoded, b); err != nil {
		return nil, err
	}

	err = definitions.RequireKeys("properties", b.Properties == nil, "routing_key",
		b.Key == nil, "payload", b.Payload == nil, "payload_encoding", b.Encoding == nil)
	if err != nil {
		return nil, err
	}

	x, err := exchange(c, req.VHost, req.Name)
	if err != nil {
		return nil, rest.BadRequest(fmt.Sprintf("404 NOT_FOUND - no exchange '%s' in vhost '%s'", req.Name, req.VHost))
	}

	payload, err := decodePayload(b)
	if err != nil {
		return nil, err
	}

	r, opt, err := amqpmessage.FromJSON(x.Name, *b.Key, *b.Properties, payload, c.BareName())
	if err != nil {
		return nil, err
	}
	if err := awaitTurn(c, conn,
		quota.ToExchange(topology.ExchangePublish{Exchange: x.Name, Key: *b.Key, MoreKeys: opt.Keys}), len(raw)); err != nil {
		return nil, err
	}

	// Only a mandatory publish finds out for certain whether the message is routed.
	opt.Mandatory = true
	var returned func() // is set if only an exchange log takes the message
	opt.Returned = &returned
	out := make(publishResult, 1)
	p := conn.Publisher(out)
	defer p.Close()

	matched, err := p.ToExchange(x.Name, *b.Key, r, opt, 0)
	isLogged := returned != nil
	if isLogged {
		returned()
	}
	// Any other unroutable message is returned at once, and has no outcome to wait for.
	if err == nil && (matched > 0 || isLogged) {
		err = out.wait(c)
	}
	if err != nil {
		return nil, err
	}

	return &api.Published{Routed: matched > 0, Logged: isLogged}, nil
}

// publishResult receives the result of one publish.
type publishResult chan kernel.Result

// Completed implements kernel.Completion.
func (r publishResult) Completed(_ uint64, res kernel.Result) { r <- res }

// Flush implements kernel.Completion.
func (r publishResult) Flush() {}

// wait returns the error of the publish, for which it waits at most publishTimeout.
func (r publishResult) wait(c *request.Caller) error {
	ctx, cancel := context.WithTimeout(c.Ctx, publishTimeout)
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
	return kernel.Result{
		Err: kernel.NewError(kernel.CodeUnknown,
			"timed out waiting for the publish to be confirmed; the message may have been stored"),
	}
}

// ackModes maps the ackmode parameter to the outcome of the fetched messages.
var ackModes = map[string]struct {
	outcome kernel.Outcome
	requeue bool
}{
	"ack_requeue_true":     {kernel.Release, true},
	"reject_requeue_true":  {kernel.Release, true},
	"ack_requeue_false":    {kernel.Accept, false},
	"reject_requeue_false": {kernel.Reject, false},
}

const (
	// maxGet limits the messages per request. maxGetBytes is a soft limit on their
	// size; further messages stay in the queue.
	maxGet      = 10_000
	maxGetBytes = 16 << 20
)

// fetched is a message that was taken from a queue and is not settled yet.
type fetched struct {
	api.Message
	partition int32
	offset    int64
}

func (m *fetched) memory() int { return messageBytes + len(m.Key) + len(m.Properties) + len(m.Payload) }

func getMessages(c *request.HTTPCaller, req *api.GetMessagesRequest) error {
	b := &req.Body
	if err := definitions.RequireKeys("count", b.Count == nil, "ackmode",
		b.AckMode == nil, "encoding", b.Encoding == nil); err != nil {
		return err
	}

	mode, ok := ackModes[*b.AckMode]
	switch {
	case !ok:
		return rest.BadRequest(fmt.Sprintf("unknown ackmode: %.40s", *b.AckMode))
	case *b.Count < 0 || *b.Count > maxGet:
		return rest.BadRequest(fmt.Sprintf("count must be between 0 and %d", maxGet))
	case *b.Encoding != "auto" && *b.Encoding != "base64":
		return rest.BadRequest(fmt.Sprintf("unsupported_encoding: %.40s", *b.Encoding))
	case b.Truncate != nil && *b.Truncate < 0:
		return rest.BadRequest("truncate must not be negative")
	}

	c.Audit(request.Fields{"ackmode": *b.AckMode, "count": *b.Count})
	q, ok := c.Status.Queue(req.VHost, req.Name)
	if !ok {
		return rest.NewError(http.StatusNotFound, "not_found",
			fmt.Sprintf("NOT_FOUND - no queue '%s' in vhost '%s'", req.Name, req.VHost))
	}
	if metacache.QueueType(q.Topic, q.Spec) == kernel.Stream {
		return rest.BadRequest(fmt.Sprintf(
			"540 NOT_IMPLEMENTED - basic.get not supported by stream queues queue '%s' in vhost '%s'", req.Name, req.VHost))
	}
	// The memory is reserved before any message is taken, so that a lack of memory changes nothing in the
	// queue.
	if err := c.Reserve(messagesMemory); err != nil {
		return err
	}

	list := []fetched{}
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		consumer, err := conn.Join(c.Ctx, q.Address, kernel.ConsumerOptions{Pull: true}, nil)
		if err != nil {
			return err
		}
		defer consumer.Leave()
		list, err = acquireMessages(c.Caller, consumer, b, q.Address.Topic)
		// The messages are settled only after all are acquired. Otherwise a requeued message would be fetched again.
		for i := range list {
			consumer.Settle(mode.outcome, list[i].partition, list[i].offset, list[i].offset)
		}
		return err
	})
	if err != nil {
		return err
	}
	return writeMessages(c, nil, list, (*fetched).memory, func(m *fetched) *string { return &m.Payload })
}

// acquireMessages acquires messages one at a time, so that messages beyond the size limit
// are not marked as delivered.
func acquireMessages(c *request.Caller, consumer *consume.Consumer, b *api.GetSettings, topic string) ([]fetched, error) {
	list, bytes := []fetched{}, 0
	for len(list) < int(*b.Count) && bytes < maxGetBytes {
		before := len(list)
		err := consumer.Acquire(1, func(batch []kernel.Delivery, ready int64) {
			for i := range batch {
				msg := message(c.Backend, &batch[i], ready, b, topic)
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
func message(s *request.Backend, d *kernel.Delivery, ready int64, b *api.GetSettings, topic string) fetched {
	payload := d.Record.Value
	msg := fetched{
		Message:   api.Message{Bytes: len(payload), Redelivered: d.Redelivered, Count: ready, Encoding: "string"},
		partition: d.Partition,
		offset:    d.Offset,
	}
	msg.Exchange, msg.Key, msg.Properties = describeRecord(s, d.Record, topic)
	if b.Truncate != nil {
		payload = payload[:min(len(payload), int(*b.Truncate))]
		msg.Truncated = len(payload) < msg.Bytes
	}
	if *b.Encoding == "base64" || !utf8.Valid(payload) {
		msg.Payload, msg.Encoding = base64.StdEncoding.EncodeToString(payload), "base64"
	} else {
		msg.Payload = string(payload)
	}
	return msg
}
