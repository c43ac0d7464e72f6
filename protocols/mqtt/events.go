package mqtt

import (
	"cmp"
	"errors"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/login"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// who returns the identity of the client for the connection's events.
func (c *conn) who() clientevent.Client {
	return clientevent.Client{Protocol: protocol, Tenant: c.identity.Tenant, User: c.identity.User, ID: c.clientID}
}

// beginLogin returns the connection's attempt to log in. It is not stored, because an idle connection must be small.
func (c *conn) beginLogin() login.Attempt {
	return login.Begin(c.server.node, &c.tap, c.net.RemoteAddr())
}

// recordRefusedRenewal records a failed re-authentication.
func (c *conn) recordRefusedRenewal(err error) {
	login.RefuseRenewal(c.server.node, &c.tap, c.net.RemoteAddr(), c.who(), err)
}

// record adds a client event with its cause, which may be nil. After CONNACK it may be called from any goroutine.
func (c *conn) record(kind clientevent.Kind, reason string, cause error) {
	who := c.who()
	c.server.node.ClientEvents().AddWithCause(who, c.net.RemoteAddr(), kind, reason, cause)
	c.tap.Event(who, c.net.RemoteAddr(), kind, reason)
}

// maxEventTopic limits the bytes of a topic in the reason of an event.
const maxEventTopic = 200

// recordRefusal records a refused publish or subscription. topic is empty if no longer known.
func (c *conn) recordRefusal(kind clientevent.Kind, topic string, err error) {
	reason := err.Error()
	if e, ok := errors.AsType[*kernel.Error](err); ok && e.Code == kernel.CodeAccessRefused {
		reason = cmp.Or(e.Detail, reason)
	}
	if topic != "" && !strings.Contains(reason, "'"+topic+"'") {
		reason = topic[:min(len(topic), maxEventTopic)] + ": " + reason
	}
	c.record(kind, reason, err)
}

// recordRefusedConnect records why a CONNECT is refused.
func (c *conn) recordRefusedConnect(req *wire.ConnectRequest, err error) {
	id := c.identity
	if id.User == "" {
		id = users.Claimed(req.User)
		if id.User == req.User {
			id.Tenant = c.server.defaultTenant
		}
	}
	reason := err.Error()
	if e, ok := errors.AsType[*wire.Error](err); ok {
		reason = e.Text
	}
	who := clientevent.Client{Protocol: protocol, Tenant: id.Tenant, User: id.User, ID: cmp.Or(c.clientID, req.ClientID)}
	attempt := c.beginLogin()
	attempt.Refuse(who, reason, err)
}

// recordDisconnect records why a connection has ended.
func (c *conn) recordDisconnect() {
	reason := strings.ReplaceAll(*c.reason.Load(), "_", " ")
	if c.cleanDisconnect {
		reason = "closed by the client"
	} else if text := c.endText.Load(); text != nil {
		reason = *text
	}

	var cause error
	if c.violated.Load() {
		cause = clientevent.ErrProtocol
		c.server.refusals.Warn().Str("error", shorten(reason)).Str("client", c.clientID).Str("user", c.identity.User).
			Str("vhost", c.identity.Tenant).Stringer("remote", c.net.RemoteAddr()).
			Msg("MQTT client violated the protocol; the connection is closed")
	}
	c.record(clientevent.Disconnected, reason, cause)
}
