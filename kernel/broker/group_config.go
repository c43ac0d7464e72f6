package broker

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Kafka's per-group configs are KV state. The front-end validates and interprets them.
// They are independent of the group, which need not exist.
//
//	key   "g/" tenant NUL group
//	value JSON object of strings
const (
	groupConfigPrefix = "g/"
	maxGroupConfig    = 4096 // bytes
)

func groupConfigKey(tenant, group string) []byte {
	return []byte(groupConfigPrefix + tenant + "\x00" + group)
}

// GroupConfig returns the configs that are set for a Kafka group ID, on which the user
// needs any permission. Errors: CodeInvalidName, CodeAccessRefused.
func (c *Conn) GroupConfig(group string) (map[string]string, error) {
	if err := kernel.CheckName(KindGroup, group); err != nil {
		return nil, err
	}
	if err := c.allowAny(KindGroup, group); err != nil {
		return nil, err
	}
	config := map[string]string{}
	value, err := c.b.durable.Get(groupConfigKey(c.tenant.name, group))
	if err != nil || value == nil {
		return config, err
	}
	if err := json.Unmarshal(value, &config); err != nil {
		return nil, kernel.Errorf(kernel.CodeCorrupt, KindGroup, group, "failed to decode the config of group '%s': %v", group, err)
	}
	return config, nil
}

// alterGroupConfig is AlterConfig for a Kafka group ID. It only sets and deletes.
func (c *Conn) alterGroupConfig(group string, update kernel.ConfigUpdate) error {
	if err := c.allow(kernel.Configure, KindGroup, group); err != nil {
		return err
	}
	entry := placement.KV{Key: groupConfigKey(c.tenant.name, group)}
	defer c.tenant.names.lock(lockRequest{string(entry.Key), true})()
	config, err := c.GroupConfig(group)
	if err != nil {
		return err
	}
	if update.Replace {
		clear(config)
	}
	for _, change := range update.Changes {
		switch change.Op {
		case kernel.ConfigSet:
			config[change.Name] = change.Value
		case kernel.ConfigDelete:
			delete(config, change.Name)
		default:
			return kernel.Errorf(kernel.CodeInvalid, "setting", change.Name, "the value is not a list")
		}
	}
	if len(config) > 0 {
		entry.Value, _ = json.Marshal(config) // a map of strings always encodes
	}
	if len(entry.Value) > maxGroupConfig {
		return kernel.Errorf(kernel.CodeInvalid, KindGroup, group, "the config exceeds %d bytes", maxGroupConfig)
	}
	if update.ValidateOnly {
		return nil
	}
	ctx, cancel := c.b.changeContext()
	defer cancel()
	return c.audited("group.configure", group, c.b.durable.Put(ctx, []placement.KV{entry}))
}
