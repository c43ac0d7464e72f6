package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// ShovelPrefix begins the keys of shovels in the catalog's generic table.
const ShovelPrefix = metacache.ShovelKeyPrefix

// ShovelKey returns the key of a shovel. With an empty name it is the prefix of a tenant's shovels,
// which are deleted with the tenant.
func ShovelKey(tenant, name string) string { return ShovelPrefix + tenant + "\x00" + name }

// ActForShovel lets the client use the own queue or share group of a shovel, which is closed to other readers. key is the
// ShovelKey. It must be called before the client is used.
func (c *Client) ActForShovel(key, group string) {
	c.shovel = key
	c.shovelGroup = group
}

// ProtectShovelQueues lets only shovels delete the queues and share groups for which isOwn is true. It must be called before
// the service has clients. isOwn must be safe for concurrent use.
func (s *Service) ProtectShovelQueues(isOwn func(kernel.ShareGroupAddress) bool) {
	s.isShovelQueue = isOwn
}

// checkNotOfShovel refuses the deletion of a shovel's own queue. The shovel would miss all messages until it has declared
// the queue again.
func (c *Client) checkNotOfShovel(addr kernel.ShareGroupAddress) error {
	if c.shovel != "" || c.s.isShovelQueue == nil || !c.s.isShovelQueue(addr) {
		return nil
	}

	name := metacache.QueueName(addr)
	return kernel.Errorf(kernel.CodePrecondition, KindQueue, name,
		"queue '%s' in vhost '%s' belongs to a shovel; delete the shovel, or purge the queue", name, addr.Tenant)
}
