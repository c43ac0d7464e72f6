package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// Audited records an administrative or destructive operation on the named object and returns its
// result, err. Failures are recorded too: an operation that timed out may still have been committed.
func (c *Client) Audited(action, name string, err error) error {
	c.AuditChange(action, name, nil, err)
	return err
}

// AuditChange is Audited with details.
func (c *Client) AuditChange(action, name string, details map[string]any, err error) {
	c.audit(audit.Entry{Event: audit.Change, Action: action, Name: name, Details: details, Failed: err != nil})
}

// auditCreation records a declaration that found no such object, unless it was refused.
func (c *Client) auditCreation(action, name string, details map[string]any, err error) {
	if err == nil || kernel.UnavailableOrUnknown(err) {
		c.audit(audit.Entry{Event: audit.Declare, Action: action, Name: name, Details: details, Failed: err != nil})
	}
}

// auditBinding records a new or removed binding. Those of an exclusive queue are recorded too,
// because they show who could read which messages.
func (c *Client) auditBinding(action string, b *kernel.Binding, err error) {
	if c.s.cfg.Audit.Records(audit.Declare) {
		c.auditCreation(action, b.Queue, map[string]any{"exchange": b.Exchange, "key": b.Key, "to_exchange": b.ToExchange}, err)
	}
}

func (c *Client) audit(e audit.Entry) {
	e.By = audit.Actor{User: c.identity.User, Peer: c.info.Remote, Protocol: c.info.Protocol}
	e.Tenant = c.tenant.Name()
	if !c.s.isCopy() {
		c.s.cfg.Audit.Write(e)
	}
}
