package objects

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// confirmTimeout is how long publishRaw waits for capacity and for its confirm. It is longer than a failover.
const confirmTimeout = 30 * time.Second

// publishRaw publishes the body as the payload of one message.
func publishRaw(c *request.Caller, req *api.PublishRequest) (*api.Published, error) {
	routed, err := publishPayload(c, req)
	if err != nil {
		c.RecordRefusedPublish(req.VHost, err)
		return nil, publishError(c, err)
	}
	return &api.Published{Routed: routed}, nil
}

// publishPayload publishes the body of the request, and reports whether anything has received it.
func publishPayload(c *request.Caller, req *api.PublishRequest) (routed bool, err error) {
	if err := c.BeginPublish(); err != nil {
		return false, err
	}

	to, err := parseDestination(&req.Destination)
	if err != nil {
		return false, err
	}
	conn, err := c.Connect(req.VHost)
	if err != nil {
		return false, err
	}
	defer conn.Close()

	limit, err := to.admit(conn, c.Config.MaxBody)
	if err != nil {
		return false, err
	}
	if limit <= 0 || limit > publishLimit {
		limit = publishLimit
	}

	m := &rawMessage{id: dedupID(c, to, req.IdempotencyKey)}
	if m.headers, err = messageHeaders(req); err != nil {
		return false, err
	}
	if m.payload, err = c.ReadPayload(limit, c.Config.Input, conn.Tenant().Account()); err != nil {
		return false, err
	}

	if err := awaitTurn(c, conn, to.forQuota(), len(m.payload)); err != nil {
		return false, err
	}
	return confirm(c.Ctx, conn, to, m)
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
func dedupID(c *request.Caller, to destination, key string) kernel.DedupID {
	if key == "" {
		return kernel.DedupID{}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", c.User.Name, to.address(), key))
	return kernel.DedupID(sum[sha256.Size/2:])
}

// publishError gives an error the status that HTTP clients expect, such as 403 or 429, where RabbitMQ's API would use
// another status.
func publishError(c *request.Caller, err error) error {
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

// publishTurnWait is how long a publish waits for its turn under a rate quota. Without this wait, an HTTP publish would
// never get a turn while clients of other protocols are waiting for theirs.
const publishTurnWait = 50 * time.Millisecond

// awaitTurn applies the rate quotas to a publish of size bytes.
func awaitTurn(c *request.Caller, conn *broker.Conn, to quota.Destination, size int) error {
	throttle := conn.Throttle()
	if !throttle.Limited() {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Ctx, publishTurnWait)
	defer cancel()
	if throttle.Wait(ctx.Done(), quota.Publish{To: to, Messages: 1, Bytes: size}) {
		return nil
	}
	c.Header().Set("Retry-After", strconv.Itoa(int(throttle.Backlog()/time.Second)+1))
	return rest.NewError(http.StatusTooManyRequests, "rate_exceeded",
		"the publish rate quota is exceeded (max-message-rate or max-byte-rate)")
}
