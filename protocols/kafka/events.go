package kafka

import (
	"errors"
	"io"
	"os"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/login"
)

// identifyAs sets the identity of the client for the connection's events. It has no effect after the login.
func (c *conn) identifyAs(id kernel.Identity) {
	if c.client == nil {
		c.who = clientevent.Client{Protocol: protocol, Tenant: id.Tenant, User: id.User, ID: c.clientID}
	}
}

// record adds a client event. After the login it may be called from any goroutine.
func (c *conn) record(kind clientevent.Kind, reason string) { c.recordWithCause(kind, reason, nil) }

// recordError records a refusal with its error.
func (c *conn) recordError(kind clientevent.Kind, err error) {
	c.recordWithCause(kind, err.Error(), err)
}

func (c *conn) recordWithCause(kind clientevent.Kind, reason string, cause error) {
	if c.net != nil {
		c.srv.node.monitor.ClientEvents().AddWithCause(c.who, c.net.RemoteAddr(), kind, reason, cause)
		c.tap.Event(c.who, c.net.RemoteAddr(), kind, reason)
	}
}

// refuseLogin records a failed attempt to log in or to renew the login, and logs it at a limited rate. A connection can
// make several attempts, each of which ends with its first error.
func (c *conn) refuseLogin(err error) {
	remote := c.net.RemoteAddr()
	if c.client != nil {
		login.RefuseRenewal(c.srv.node.monitor, &c.tap, remote, c.who, err)
	} else {
		c.who.Protocol = protocol
		c.who.ID = c.clientID
		attempt := login.Begin(c.srv.node.monitor, &c.tap, remote)
		attempt.Refuse(c.who, err.Error(), err)
	}
	c.srv.clientLog.Warn().Err(err).Stringer("peer", remote).Str("client", c.clientID).Msg("Kafka connection refused")
}

// recordDisconnect records why the connection has ended.
func (c *conn) recordDisconnect(err error) {
	reason := "closed by the client"
	switch closed := c.closedBy.Load(); {
	case closed != nil && *closed != nil:
		reason = "closed by the server: " + (*closed).Error()
	case errors.Is(err, os.ErrDeadlineExceeded):
		reason = "idle timeout"
	case err != nil && !errors.Is(err, io.EOF):
		reason = err.Error()
	}

	var cause error
	if errors.Is(err, errFrame) {
		cause = clientevent.ErrProtocol
	}
	c.recordWithCause(clientevent.Disconnected, reason, cause)
}

// recordDenials records the permission denials of a connection, whichever API they refuse.
func recordDenials(c *broker.Conn) {
	id, info := c.Identity(), c.Info()
	who := clientevent.Client{Protocol: protocol, Tenant: id.Tenant, User: id.User, ID: info.ClientID}
	c.WatchDenials(func(permission string, err error) {
		kind := clientevent.RequestRefused
		switch permission {
		case kernel.Write.String():
			kind = clientevent.PublishRefused
		case kernel.Read.String():
			kind = clientevent.SubscribeRefused
		}
		c.Broker().ClientEvents().AddWithCause(who, info.Remote, kind, err.Error(), err)
	})
}

// recordRefusedDeclaration records a failure to create a topic or partitions. err may be nil. It skips CodeExists,
// because clients create a topic to make sure that it exists, and CodeAccessRefused, which recordDenials records.
func (c *conn) recordRefusedDeclaration(err error) {
	if code := kernel.CodeOf(err); err != nil && code != kernel.CodeExists && code != kernel.CodeAccessRefused {
		c.recordError(clientevent.RequestRefused, err)
	}
}
