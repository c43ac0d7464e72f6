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
)

// confirmTimeout is how long publishRaw waits for capacity and for its confirm. It is longer than a failover.
const confirmTimeout = 30 * time.Second

// BodyLimits are the sizes in bytes of the largest messages that the protocols accept. Zero leaves
// only the limit on all requests.
type BodyLimits struct {
	AMQP, MQTT int64
	Kafka      int64 // unless the topic has max.message.bytes
}

// publishRaw is POST /api/publish/{tenant}. The body is the payload, and the query names its destination.
func publishRaw(c *call) error {
	routed, err := c.publishPayload()
	if err != nil {
		c.recordRefusedPublish(c.args[0], err)
		return c.publishError(err)
	}
	return c.writeJSON(fields{"routed": routed})
}

// publishPayload publishes the body of the request, and reports whether anything has received it.
func (c *call) publishPayload() (routed bool, err error) {
	// A small body needs no reservation, because http.max_connections bounds their sum. This one
	// only limits the requests of the user.
	if c.memory, err = c.s.memory.small.acquire(c.r.Context(), c.user.Name, "", 0); err != nil {
		return false, err
	}
	c.publishesTo = c.args[0]

	to, err := parseDestination(c.r.URL.RawQuery)
	if err != nil {
		return false, err
	}
	conn, err := c.connect(c.args[0])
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

	m := &rawMessage{id: c.dedupID(to)}
	if m.headers, err = messageHeaders(c.r.Header); err != nil {
		return false, err
	}
	m.payload, err = c.readBody(limit, 0)
	if err != nil {
		return false, err
	}
	c.memory.shrink(bodyCopies * int64(len(m.payload))) // a body of unknown length has reserved for the limit
	if m.payload == nil {
		m.payload = []byte{} // null would be a tombstone
	}

	if err := c.awaitTurn(conn, to.forQuota(), len(m.payload)); err != nil {
		return false, err
	}
	return confirm(c.r.Context(), conn, to, m)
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
func messageHeaders(h http.Header) (list []kernel.Header, err error) {
	for _, name := range []string{kernel.HeaderContentType, kernel.HeaderContentEncoding, "traceparent", "tracestate"} {
		value := h.Get(name)
		if name == kernel.HeaderContentEncoding { // each line may name some of the codings
			value = strings.Join(h.Values(name), ", ")
		}
		if value == "" {
			continue
		}

		// Every protocol must be able to deliver it.
		isProperty := name == kernel.HeaderContentType || name == kernel.HeaderContentEncoding
		if !utf8.ValidString(value) || (isProperty && len(value) > kernel.MaxName) {
			return nil, badRequest("the header " + name + " is too long, or is not UTF-8")
		}
		list = append(list, kernel.Header{Key: name, Value: []byte(value)})
	}
	return list, nil
}

// dedupID returns the deduplication ID of a request with an Idempotency-Key. It takes the half of the hash
// that kernel.NewDedupID does not, so no other user can suppress the message with an x-deduplication-id.
func (c *call) dedupID(to destination) kernel.DedupID {
	key := c.r.Header.Get("Idempotency-Key")
	if key == "" {
		return kernel.DedupID{}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", c.user.Name, to.address(), key))
	return kernel.DedupID(sum[sha256.Size/2:])
}

// publishError gives an error the status that HTTP clients expect, where that of RabbitMQ's API differs.
func (c *call) publishError(err error) error {
	switch code := kernel.CodeOf(err); {
	case code == kernel.CodeAccessRefused:
		return &apiError{http.StatusForbidden, "forbidden", err.Error()}
	case code == kernel.CodeLimit && !errors.Is(err, kernel.ErrBusy):
		c.w.Header().Set("Retry-After", "1")
		return &apiError{http.StatusTooManyRequests, "limit_exceeded", err.Error()}
	case code == kernel.CodeLimit, code == kernel.CodePressure, code == kernel.CodeUnavailable:
		c.w.Header().Set("Retry-After", "1")
		return &apiError{http.StatusServiceUnavailable, "unavailable", err.Error()}
	}
	return err
}

// refusalCodes classifies the refusals that the API makes itself.
var refusalCodes = map[int]kernel.Code{
	http.StatusBadRequest: kernel.CodeInvalid, http.StatusRequestTimeout: kernel.CodeInvalid, http.StatusRequestEntityTooLarge: kernel.CodeTooLarge,
	http.StatusTooManyRequests: kernel.CodeLimit, http.StatusServiceUnavailable: kernel.CodeUnavailable,
}

// recordRefusedPublish adds the error of a publish, which may be nil, to the client events and with them to
// the list of problems.
func (c *call) recordRefusedPublish(tenant string, err error) {
	if err == nil {
		return
	}
	if !c.hasAccess(tenant) { // a stranger must not add to its problems
		tenant = ""
	}
	if e, ok := errors.AsType[*apiError](err); ok {
		err = kernel.NewError(refusalCodes[e.status], "%s", e.reason)
	}

	c.refusalRecorded = true
	who := clientevent.Client{Protocol: protocol, Tenant: tenant, User: c.user.Name}
	c.s.broker.ClientEvents().AddWithCause(who, remoteOf(c.r), clientevent.PublishRefused, err.Error(), err)
}
