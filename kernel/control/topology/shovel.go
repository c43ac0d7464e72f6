package topology

import "github.com/trivium-mq/trivium/kernel/rules/metacache"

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
