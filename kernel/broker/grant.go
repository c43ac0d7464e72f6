package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// ErrExpired is the reason for closing a connection whose grant has expired.
var ErrExpired = kernel.NewError(kernel.CodeAccessRefused, "the credentials have expired")

// renewTimeout bounds the update of a will after a renewal.
const renewTimeout = 30 * time.Second

// Identify is users.Manager.Identify after AwaitLogins.
func (b *Broker) Identify(ctx context.Context, c auth.Credentials) (kernel.Identity, error) {
	if err := b.AwaitLogins(ctx); err != nil {
		return kernel.Identity{}, err
	}
	return b.Manager.Identify(ctx, c)
}

// IdentifyIfReady is users.Manager.Identify, or the error of Ready. It does not call WaitReady, because
// callers allow minutes for a queued password check, which is too long to wait for an unavailable node.
func (b *Broker) IdentifyIfReady(ctx context.Context, c auth.Credentials) (kernel.Identity, error) {
	if err := b.Ready(); err != nil {
		return kernel.Identity{}, err
	}
	return b.Manager.Identify(ctx, c)
}

// Renew verifies new credentials and passes their identity to Adopt. Errors: those of Identify
// and Adopt.
func (c *Conn) Renew(ctx context.Context, credentials auth.Credentials) error {
	credentials.Tenant = c.Tenant().Name()
	credentials.Remote = c.Info().Remote
	id, err := c.b.Identify(ctx, credentials)
	if err != nil {
		return err
	}
	return c.Adopt(id)
}

// Adopt replaces the connection's grant and expiry with those of id, whose tenant is ignored. The
// new permissions apply to open consumers, subscriptions and the will. Calls must not overlap. After
// an error the caller must close the connection.
//
// Errors: CodeAccessRefused (another user, or no access to the tenant), CodeUnavailable.
func (c *Conn) Adopt(id kernel.Identity) error {
	old := c.Identity()
	if id.User != old.User {
		return kernel.Errorf(kernel.CodeAccessRefused, "user", id.User, "the new credentials belong to a different user")
	}

	id.Tenant = old.Tenant
	c.SetGrant(id.Grant)
	c.scheduleExpiry()
	if access.Subject(id) == access.Subject(old) {
		return nil
	}

	c.mu.Lock()
	sessions := c.sessions
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(c.b.ctx, renewTimeout)
	defer cancel()

	for _, s := range sessions {
		if err := s.RenewWill(ctx); err != nil {
			return kernel.NewError(kernel.CodeUnavailable, "cannot store the new permissions of the will: %v", err)
		}
	}

	if err := c.CheckAccess(); err != nil {
		return err
	}
	c.reauthorize()
	return nil
}

// scheduleExpiry has the connection closed when its current grant expires.
func (c *Conn) scheduleExpiry() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiry != nil {
		c.expiry.Stop()
	}
	if g := c.Identity().Grant; g != nil && !g.Expires.IsZero() && c.ended != nil && !c.closed {
		c.expiry = time.AfterFunc(time.Until(g.Expires), func() { c.askToEnd(ErrExpired) })
	}
}
