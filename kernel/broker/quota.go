package broker

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Quotas of tenants and users apply to the whole cluster. They refuse new connections,
// channels and queues, and never close existing ones. They are not enforced during the
// failover grace period, when clients restore what they already had.

// SetTenantQuotas replaces a tenant's quotas by the result of change. Errors:
// CodeNotFound, CodeInvalid.
func (b *Broker) SetTenantQuotas(ctx context.Context, name string, change func(kernel.Quotas) kernel.Quotas) error {
	defer b.LockAccess()()
	t, err := b.Tenant(name)
	if err != nil {
		return err
	}
	t.Quotas = change(t.Quotas)
	if err := t.Quotas.Check(kernel.TenantQuotas); err != nil {
		return err
	}
	return b.CommitAccess(ctx, catalog.PutTenant{Tenant: t})
}

// SetUserQuotas replaces a user's quotas by the result of change. Errors: CodeNotFound,
// CodeInvalid.
func (b *Broker) SetUserQuotas(ctx context.Context, name string, change func(kernel.Quotas) kernel.Quotas) error {
	defer b.LockAccess()()
	u, err := b.User(name)
	if err != nil {
		return err
	}
	u.Quotas = change(u.Quotas)
	if err := u.Quotas.Check(kernel.UserQuotas); err != nil {
		return err
	}
	return b.CommitAccess(ctx, catalog.PutUser{User: u})
}

func (b *Broker) tenantQuota(tenant, quota string) (limit int64, ok bool) {
	if t, ok := b.catalog.State().Tenant(tenant); ok && !b.alarms.InGracePeriod() {
		return t.Quotas.Limit(quota)
	}
	return 0, false
}

func (b *Broker) userQuota(user, quota string) (limit int64, ok bool) {
	if u, ok := b.catalog.State().User(user); ok && !b.alarms.InGracePeriod() {
		return u.Quotas.Limit(quota)
	}
	return 0, false
}

// userUsage tracks the open connections of one user.
type userUsage struct {
	conns map[*Conn]struct{} // guarded by Broker.mu

	// channels is an upper bound on the user's open channels while counted is set. Closes
	// are not reported, so the channels are recounted when the bound exceeds the quota.
	mu       sync.Mutex
	channels int64
	counted  bool
}

// admit checks the connection quotas and counts c. b.mu is held.
func (b *Broker) admit(c *Conn) error {
	if c.about.Request {
		return nil
	}
	t, user := c.tenant, c.identity.User
	if limit, ok := b.tenantQuota(t.name, kernel.QuotaConnections); ok && t.connections >= limit {
		return kernel.Errorf(kernel.CodeLimit, "", "", "access to vhost '%s' refused for user '%s': connection limit (%d) is reached (vhost limit %s)",
			t.name, user, limit, kernel.QuotaConnections)
	}
	u := b.usage[user]
	if u == nil {
		u = &userUsage{conns: make(map[*Conn]struct{})}
	}
	if limit, ok := b.userQuota(user, kernel.QuotaConnections); ok && int64(len(u.conns)) >= limit {
		return kernel.Errorf(kernel.CodeLimit, "", "", "connection refused for user '%s': user connection limit (%d) is reached (user limit %s)",
			user, limit, kernel.QuotaConnections)
	}
	t.connections++
	u.conns[c] = struct{}{}
	b.usage[user], c.usage = u, u
	return nil
}

// release undoes admit. b.mu is held.
func (b *Broker) release(c *Conn) {
	if c.usage == nil {
		return
	}
	c.tenant.connections--
	if delete(c.usage.conns, c); len(c.usage.conns) == 0 {
		delete(b.usage, c.identity.User)
	}
}

// AdmitChannel returns CodeLimit if a new channel exceeds the user's quota. The channel
// must already be in the connection's kernel.ChannelLister.
func (c *Conn) AdmitChannel(context.Context) error {
	u := c.usage
	if u == nil {
		return nil
	}
	limit, limited := c.b.userQuota(c.identity.User, kernel.QuotaChannels)
	u.mu.Lock()
	defer u.mu.Unlock()
	if !limited {
		u.counted = false
		return nil
	}
	if u.channels++; !u.counted || u.channels > limit {
		u.channels, u.counted = c.b.countChannels(u), true
	}
	if u.channels > limit {
		return kernel.Errorf(kernel.CodeLimit, "", "", "number of channels opened for user '%s' has reached the maximum allowed user limit of (%d) (user limit %s)",
			c.identity.User, limit, kernel.QuotaChannels)
	}
	return nil
}

// countChannels asks a user's connections for their channels. It does so concurrently,
// because those on other nodes take a round trip.
func (b *Broker) countChannels(u *userUsage) int64 {
	var n atomic.Int64
	var wg sync.WaitGroup
	b.mu.Lock()
	for c := range u.conns {
		if list := c.about.Channels; list != nil {
			wg.Go(func() { n.Add(int64(len(list.Channels()))) })
		}
	}
	b.mu.Unlock()
	wg.Wait()
	return n.Load()
}

// countsAsQueue reports whether a topic counts toward kernel.QuotaQueues. Kafka topics do,
// because any of them can be declared as a queue.
func countsAsQueue(kt *kernel.Topic) bool { return kt.Kind == kernel.Plain && !kernel.IsReply(kt.Name) }

// reserveQueue checks the queue quota for a topic that is about to be created. The
// reservation counts until done is called.
func (t *tenant) reserveQueue(kt *kernel.Topic) (done func(), err error) {
	limit, ok := t.b.tenantQuota(t.name, kernel.QuotaQueues)
	if !ok || !countsAsQueue(kt) {
		return func() {}, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues+int64(len(t.reserved)) >= limit {
		return nil, kernel.Errorf(kernel.CodeLimit, "queue", kt.Name, "cannot declare queue '%s': queue limit in vhost '%s' (%d) is reached (vhost limit %s)",
			kt.Name, t.name, limit, kernel.QuotaQueues)
	}
	if t.reserved == nil {
		t.reserved = make(map[*kernel.Topic]struct{})
	}
	t.reserved[kt] = struct{}{}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.reserved, kt)
	}, nil
}

// QueueCount returns the number that a tenant's kernel.QuotaQueues limits.
func (b *Broker) QueueCount(tenant string) int64 {
	t, ok := b.tenant(tenant)
	if !ok {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.queues
}
