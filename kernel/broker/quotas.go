package broker

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// Quotas of tenants and users apply to the whole cluster. They refuse new connections and channels and never close
// existing ones. A new connection or channel is registered before the nodes are asked for their counts, so concurrent
// attempts cannot exceed a quota together. A node that does not answer counts as having none.

// The estimated memory of an idle connection, in bytes.
const (
	connectionBytes            = 24 << 10
	lightweightConnectionBytes = 6 << 10
)

// admit checks the quotas of a new connection and charges its memory. HTTP requests and operators
// are not charged, so that they can always delete.
func (c *Conn) admit() error {
	if err := c.checkConnectionQuotas(); err != nil {
		return err
	}

	info := c.Info()
	if info.Request || c.IsOperator() {
		return nil
	}

	size := int64(connectionBytes)
	if info.Lightweight {
		size = lightweightConnectionBytes
	}
	size += 2*int64(len(info.ClientID)) + kernel.ArgumentBytes(info.Properties)
	if err := c.Tenant().Account().Charge(account.Connections, size); err != nil {
		return err
	}
	c.charged.Store(size)
	return nil
}

// checkConnectionQuotas returns CodeLimit if c exceeds a quota of its tenant or user.
func (c *Conn) checkConnectionQuotas() error {
	id := c.Identity()
	t, ok := c.b.View.State().Tenant(id.Tenant)
	if !ok || c.Info().Request {
		return nil
	}

	tenantLimit, byTenant := t.Quotas.Limit(kernel.QuotaConnections)
	userLimit, subject, byUser := c.b.Quotas.OfUser(id.Tenant, id.User, kernel.QuotaConnections)
	if !byTenant && !byUser {
		return nil
	}

	switch used := c.b.Status.Usage(c.b.ctx, id.Tenant, id.User, subject.Tenant != ""); {
	case byTenant && used.TenantConnections > tenantLimit:
		return kernel.NewError(kernel.CodeLimit,
			"access to vhost '%s' refused for user '%s': connection limit (%d) is reached (vhost limit %s)",
			id.Tenant, id.User, tenantLimit, kernel.QuotaConnections)
	case byUser && used.UserConnections > userLimit:
		return kernel.NewError(kernel.CodeLimit,
			"connection refused for user '%s': user connection limit (%d) is reached (user limit %s)",
			id.User, userLimit, kernel.QuotaConnections)
	}
	return nil
}

// AdmitChannel returns CodeLimit if a new channel exceeds the user's quota. The channel must
// already be in the connection's kernel.ChannelLister.
func (c *Conn) AdmitChannel(ctx context.Context) error {
	id := c.Identity()
	limit, subject, ok := c.b.Quotas.OfUser(id.Tenant, id.User, kernel.QuotaChannels)
	if ok && c.b.Status.Usage(ctx, id.Tenant, id.User, subject.Tenant != "").UserChannels > limit {
		return kernel.NewError(kernel.CodeLimit,
			"number of channels opened for user '%s' has reached the maximum allowed user limit of (%d) (user limit %s)",
			id.User, limit, kernel.QuotaChannels)
	}
	return nil
}

// Throttle returns a throttle for the connection's publishes. The adapter must pass each of them
// through it, and cancel it when the connection ends.
func (c *Conn) Throttle() quota.Throttle { return c.b.Quotas.Throttle(c.Client) }

// Meter returns the meter of the connection's reads. The connection's consumers are metered automatically.
func (c *Conn) Meter() *quota.Meter { return c.consumers.Meter() }

// countUsage implements quota.Config.Count.
func (b *Broker) countUsage(of quota.Subject) map[string]int64 {
	clients := b.clients.Usage(of.Tenant, of.User, false)
	sessions, subscriptions := b.Sessions.LocalUsage(of.Tenant, of.User)
	usage := map[string]int64{
		kernel.QuotaConnections:   clients.UserConnections,
		kernel.QuotaChannels:      clients.UserChannels,
		kernel.QuotaSessions:      sessions,
		kernel.QuotaSubscriptions: subscriptions,
	}
	if of.User == "" {
		usage[kernel.QuotaConnections] = clients.TenantConnections
	}
	return usage
}
