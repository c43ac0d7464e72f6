package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// confirmTimeout is how long publishRaw waits for capacity and for its confirm. It is longer than a failover.
const confirmTimeout = 30 * time.Second

// BodyLimits are the sizes in bytes of the largest messages that the protocols accept. Zero leaves
// only the limit on all requests.
type BodyLimits struct {
	AMQP, MQTT int64
	Kafka      int64 // unless the topic has max.message.bytes
}

// publishRaw publishes the body as the payload of one message.
func publishRaw(c *caller, req *api.PublishRequest) (*api.Published, error) {
	routed, err := c.publishPayload(req)
	if err != nil {
		c.recordRefusedPublish(req.VHost, err)
		return nil, c.publishError(err)
	}
	return &api.Published{Routed: routed}, nil
}

// publishPayload publishes the body of the request, and reports whether anything has received it.
func (c *caller) publishPayload(req *api.PublishRequest) (routed bool, err error) {
	if err := c.BeginPublish(req.VHost); err != nil {
		return false, err
	}

	to, err := parseDestination(&req.Destination)
	if err != nil {
		return false, err
	}
	conn, err := c.connect(req.VHost)
	if err != nil {
		return false, err
	}
	defer conn.Close()

	limit, err := to.admit(conn, c.s.cfg.MaxBody)
	if err != nil {
		return false, err
	}
	if limit <= 0 || limit > publishLimit {
		limit = publishLimit
	}

	m := &rawMessage{id: c.dedupID(to, req.IdempotencyKey)}
	if m.headers, err = messageHeaders(req); err != nil {
		return false, err
	}
	if m.payload, err = c.ReadPayload(limit); err != nil {
		return false, err
	}

	if err := c.awaitTurn(conn, to.forQuota(), len(m.payload)); err != nil {
		return false, err
	}
	return confirm(c.ctx, conn, to, m)
}

// confirm publishes a message and waits for its outcome.
func confirm(ctx context.Context, conn *broker.Conn, to destination, m *rawMessage) (routed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, conn.BeginClose)() // ends a wait for room

	out := make(publishResult, 1)
	p := conn.Publisher(out).FailFast()
	defer p.Close()

	return to.publish(p, m, func() kernel.Result { return out.receive(ctx) })
}

// rawMessage is a message as a request gives it.
type rawMessage struct {
	payload []byte
	headers []kernel.Header
	id      kernel.DedupID // may be zero
}

// messageHeaders returns the headers of a request that become those of its message.
func messageHeaders(req *api.PublishRequest) (list []kernel.Header, err error) {
	for _, header := range [][2]string{
		{kernel.HeaderContentType, req.ContentType},
		{kernel.HeaderContentEncoding, strings.Join(req.ContentEncoding, ", ")}, // each line may name some of the codings
		{"traceparent", req.TraceParent},
		{"tracestate", req.TraceState},
		{kernel.HeaderDeliveryTime, req.DeliveryTime},
	} {
		name, value := header[0], header[1]
		if value == "" {
			continue
		}

		// Every protocol must be able to deliver the header.
		isProperty := name == kernel.HeaderContentType || name == kernel.HeaderContentEncoding
		if !utf8.ValidString(value) || (isProperty && len(value) > kernel.MaxName) {
			return nil, rest.BadRequest("the header " + name + " is too long, or is not UTF-8")
		}
		list = append(list, kernel.Header{Key: name, Value: []byte(value)})
	}
	return list, nil
}

// dedupID returns the deduplication ID of a request with an Idempotency-Key. It uses the half of the SHA-256 hash that
// kernel.NewDedupID does not use, so no other user can suppress the message with an x-deduplication-id.
func (c *caller) dedupID(to destination, key string) kernel.DedupID {
	if key == "" {
		return kernel.DedupID{}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", c.user.Name, to.address(), key))
	return kernel.DedupID(sum[sha256.Size/2:])
}

// publishError gives an error the status that HTTP clients expect, such as 403 or 429, where RabbitMQ's API would use
// another status.
func (c *caller) publishError(err error) error {
	switch code := kernel.CodeOf(err); {
	case code == kernel.CodeAccessRefused:
		return rest.NewError(http.StatusForbidden, "forbidden", err.Error())
	case code == kernel.CodeLimit && !errors.Is(err, kernel.ErrBusy):
		c.Header().Set("Retry-After", "1")
		return rest.NewError(http.StatusTooManyRequests, "limit_exceeded", err.Error())
	case code == kernel.CodeLimit, code == kernel.CodePressure, code == kernel.CodeUnavailable:
		c.Header().Set("Retry-After", "1")
		return rest.Unavailable(err.Error())
	}
	return err
}

// refusalCodes classifies the refusals that the API makes itself.
var refusalCodes = map[int]kernel.Code{
	http.StatusBadRequest:            kernel.CodeInvalid,
	http.StatusRequestTimeout:        kernel.CodeInvalid,
	http.StatusRequestEntityTooLarge: kernel.CodeTooLarge,
	http.StatusTooManyRequests:       kernel.CodeLimit,
	http.StatusServiceUnavailable:    kernel.CodeUnavailable,
}

// recordRefusedPublish adds the error of a publish, which may be nil, to the client events and with them to
// the list of problems.
func (c *caller) recordRefusedPublish(tenant string, err error) {
	if err == nil {
		return
	}
	if !c.hasAccess(tenant) { // a user without access must not add to the tenant's problems
		tenant = ""
	}
	if e, ok := errors.AsType[*rest.Error](err); ok {
		err = kernel.NewError(refusalCodes[e.Status], "%s", e.Reason)
	}

	c.refusalRecorded = true
	who := clientevent.Client{Protocol: protocol, Tenant: tenant, User: c.user.Name}
	c.s.broker.ClientEvents().AddWithCause(who, c.Remote, clientevent.PublishRefused, err.Error(), err)
}
