package amqp

import (
	"cmp"
	"errors"
	"io"
	"os"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/login"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// eventState holds what a connection needs only for its client events.
type eventState struct {
	log         *clientevent.Log // may be nil
	attempt     login.Attempt
	claimedUser string                    // from connection.start-ok
	forced      atomic.Pointer[exception] // why the server has closed the connection
}

// who returns the identity of the client for the connection's events.
func (c *conn) who() clientevent.Client {
	return clientevent.Client{
		Protocol: protocol,
		Tenant:   c.vhost,
		User:     cmp.Or(c.user, c.events.claimedUser),
		ID:       c.clientName,
	}
}

// recordError records a refusal with its error.
func (c *conn) recordError(kind clientevent.Kind, err error) {
	c.record(kind, err.Error(), err)
}

// record adds a client event with its cause, which may be nil. After the handshake it may be called from any goroutine.
func (c *conn) record(kind clientevent.Kind, reason string, cause error) {
	if c.events.log != nil {
		who := c.who()
		c.events.log.AddWithCause(who, c.nc.RemoteAddr(), kind, reason, cause)
		c.out.Tap.Event(who, c.nc.RemoteAddr(), kind, reason)
	}
}

// recordException records the refusal that closes a channel.
func (c *conn) recordException(e *exception) {
	kind := clientevent.RequestRefused
	switch e.id {
	case wire.IDBasicPublish:
		kind = clientevent.PublishRefused
	case wire.IDBasicConsume, wire.IDBasicGet, wire.IDQueueBind:
		kind = clientevent.SubscribeRefused
	}
	c.record(kind, e.Error(), e.cause)
}

// recordEnd records why the connection ends. A peer that only opens a socket leaves no event.
func (c *conn) recordEnd(err error) {
	e, isException := errors.AsType[*exception](err)
	if c.counters == nil { // the handshake did not complete
		if isException {
			c.events.attempt.Refuse(c.who(), e.Error(), e.cause)
		}
		return
	}

	var cause error
	reason := "connection lost"
	switch forced := c.events.forced.Load(); {
	case forced != nil:
		reason = forced.Error()
	case isException:
		reason = e.Error()
		if isViolation(e.code) {
			cause = clientevent.ErrProtocol
		}
	case errors.Is(err, os.ErrDeadlineExceeded):
		reason = "missed heartbeats"
	case err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, errForced):
		reason = err.Error()
	}
	c.record(clientevent.Disconnected, reason, cause)
}

// isViolation reports whether the code of a connection exception means that the client has broken a rule of the protocol.
func isViolation(code wire.Code) bool {
	return code == wire.NotAllowed || (code >= wire.FrameErrorCode && code <= wire.UnexpectedFrame)
}
