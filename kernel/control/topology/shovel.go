package topology

import "github.com/trivium-mq/trivium/kernel/rules/metacache"

// ShovelPrefix begins the keys of shovels in the catalog's generic table.
const ShovelPrefix = metacache.ShovelKeyPrefix

// ShovelKey returns the key of a shovel. With an empty name it is the prefix of a tenant's shovels,
// which are deleted with the tenant.
func ShovelKey(tenant, name string) string { return ShovelPrefix + tenant + "\x00" + name }

// UseShovelGroup lets the client of a shovel read that shovel's own share group, which is closed to other readers of
// its topic. It must be called before the client is used.
func (c *Client) UseShovelGroup(group string) { c.shovelGroup = group }
