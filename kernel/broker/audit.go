package broker

import (
	"net"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// AuditMessage is the log message of every audit entry.
const AuditMessage = "audit"

// Actor identifies who made an administrative change.
type Actor struct {
	User     string          // empty for a change made by the configuration
	Peer     net.Addr        // the client's address, or nil
	Protocol kernel.Protocol // "config" for a change made by the configuration
}

// Audit starts an audit entry. The caller adds fields, which must not contain passwords,
// hashes or message content, and writes the entry with Msg(AuditMessage).
func Audit(log *zerolog.Logger, by Actor, action string) *zerolog.Event {
	e := log.Info().Str("action", action).Str("protocol", string(by.Protocol))
	if by.User != "" {
		e = e.Str("user", by.User)
	}
	if by.Peer != nil {
		e = e.Stringer("peer", by.Peer)
	}
	return e
}

// audited logs a destructive operation on the named object and returns its result, err.
// Failures are logged too: an operation that timed out may still have been committed.
func (c *Conn) audited(action, name string, err error) error {
	Audit(&c.b.log, Actor{User: c.identity.User, Peer: c.about.Remote, Protocol: c.about.Protocol}, action).
		Str("tenant", c.tenant.name).Str("name", name).Bool("ok", err == nil).Msg(AuditMessage)
	return err
}

// auditedQueueDelete is audited for the deletion of a queue. It skips exclusive queues,
// which are private to a connection and often live for a single request.
func (c *Conn) auditedQueueDelete(topic *kernel.Topic, name string, err error) error {
	if topic.Queue != nil && topic.Queue.Exclusive || kernel.IsReply(topic.Name) {
		return err
	}
	return c.audited("queue.delete", name, err)
}
