package topology

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Kafka's per-group configs are catalog values that hold a JSON object of strings. The adapter
// validates and interprets them. They are independent of the group, which need not exist.
const maxGroupConfig = 4096 // bytes

func groupConfigKey(tenant, group string) string {
	return metacache.GroupConfigPrefix + tenant + "\x00" + group
}

// AlterConfig changes the settings of a resource and persists them before it returns. kind is
// KindTopic or KindGroup. It needs configure permission. Errors: CodeAccessRefused, CodeNotFound,
// CodeInvalid (unknown setting or invalid value), CodePrecondition (a queue keeps the topic from being spread).
func (c *Client) AlterConfig(_ context.Context, kind, name string, update kernel.ConfigUpdate) error {
	switch kind {
	case KindTopic:
		return c.alterTopic(name, update)
	case KindGroup:
		return c.alterGroupConfig(name, update)
	}
	return kernel.Errorf(kernel.CodeNotImplemented, kind, name, "this kind of resource has no settings")
}

func (c *Client) alterTopic(name string, update kernel.ConfigUpdate) error {
	return c.changeTopic(kernel.OpAlterConfigs, name, "topic.configure",
		func(ch *change, t *kernel.Topic) (*kernel.Topic, error) {
			config := t.Config
			if update.Replace {
				// An overruled setting is not described as set, so a client that writes the settings back omits it.
				limits := c.DescribeRetention(t)
				config = maps.Clone(config)
				maps.DeleteFunc(config, func(name, _ string) bool {
					limit, isLimit := limits[name]
					isOverruled := isLimit && limit.Source != kernel.SourceSetting
					return name != kernel.Placement && name != kernel.ReplicationFactor && !isOverruled
				})
			}

			config, err := config.With(update.Changes)
			choosesPlacement := t.DefaultPlacement && slices.ContainsFunc(update.Changes, func(c kernel.ConfigChange) bool {
				return c.Name == kernel.Placement
			})
			if err != nil || (IsTemporary(t) && len(config) == 0) {
				return nil, err
			}

			next := c.s.withKeptHistory(t) // a configured topic must not vanish with its last subscriber
			next.DefaultPlacement = t.DefaultPlacement && !choosesPlacement
			c.s.configure(&next, config, update.Changes)
			if maps.Equal(config, t.Config) && next.Retention == t.Retention && !choosesPlacement {
				return nil, nil
			}

			if err := cmp.Or(checkMigratedSettings(t, config), ch.applyPlacement(&next)); err != nil || update.ValidateOnly {
				return nil, err
			}
			return &next, nil
		})
}

// UpdateTopic makes an existing topic permanent, as if CreateTopic had created it, and sets its
// retention.ms unless retentionMs is nil. It needs configure permission. Errors:
// CodeAccessRefused, CodeNotFound, CodeInvalid.
func (c *Client) UpdateTopic(name string, retentionMs *int64) error {
	return c.changeTopic(kernel.OpAlterConfigs, name, "topic.configure", func(_ *change, t *kernel.Topic) (*kernel.Topic, error) {
		next := c.s.asCreated(t)
		if retentionMs != nil {
			changes := []kernel.ConfigChange{{Name: kernel.RetentionMs, Value: strconv.FormatInt(*retentionMs, 10)}}
			config, err := t.Config.With(changes)
			if err != nil {
				return nil, err
			}
			if err := checkMigratedSettings(t, config); err != nil {
				return nil, err
			}
			c.s.configure(&next, config, changes)
		}

		if t.Log && !t.IsUnclaimed() && next.Retention == t.Retention && maps.Equal(next.Config, t.Config) {
			return nil, nil
		}
		return &next, nil
	})
}

// ReplaceSettings gives an existing topic the Config and the Retention of want in one commit, so that a new cleanup
// policy never runs with the old retention. If want.Log is set, the topic becomes a created one. The permission and
// the errors are those of AlterConfig.
func (c *Client) ReplaceSettings(want *kernel.Topic) error {
	replace := func(ch *change, t *kernel.Topic) (*kernel.Topic, error) {
		next := c.s.withKeptHistory(t)
		if want.Log {
			next = c.s.asCreated(t)
		}
		next.Config = want.Config
		next.Retention = want.Retention
		next.DefaultPlacement = t.DefaultPlacement && want.Config.Spreads()
		if next.Log == t.Log && next.Kept == t.Kept && next.Retention == t.Retention && maps.Equal(next.Config, t.Config) {
			return nil, nil
		}

		if err := cmp.Or(checkMigratedSettings(t, next.Config), ch.applyPlacement(&next)); err != nil {
			return nil, err
		}
		return &next, nil
	}
	return c.changeTopic(kernel.OpAlterConfigs, want.Name, "topic.configure", replace)
}

// GroupConfigs calls fn with each Kafka group ID of a tenant that has configs, in order.
func (s *Service) GroupConfigs(tenant string, fn func(group string, config map[string]string)) {
	prefix := groupConfigKey(tenant, "")
	s.view.State().Values(prefix, func(key string, value []byte) {
		var config map[string]string
		_ = json.Unmarshal(value, &config) // nextGroupConfig has encoded it
		fn(strings.TrimPrefix(key, prefix), config)
	})
}

// GroupConfig returns the configs that are set for a Kafka group ID. The user must be allowed
// to describe them, or to read the group. Errors: CodeInvalidName, CodeAccessRefused.
func (c *Client) GroupConfig(group string) (map[string]string, error) {
	if err := cmp.Or(kernel.CheckGroupID(group),
		c.AllowOneOf(KindGroup, group, kernel.OpDescribeConfigs, kernel.OpRead)); err != nil {
		return nil, err
	}
	return c.groupConfig(c.s.view.State(), group)
}

// ConfiguredGroups returns the sorted Kafka group IDs that have a config that the user may describe.
func (c *Client) ConfiguredGroups() (groups []string) {
	prefix := groupConfigKey(c.tenant.Name(), "")
	c.s.view.State().Values(prefix, func(key string, _ []byte) {
		if group := strings.TrimPrefix(key, prefix); c.MayDo(kernel.OpDescribeConfigs, KindGroup, group) {
			groups = append(groups, group)
		}
	})
	slices.Sort(groups)
	return groups
}

func (c *Client) groupConfig(s *catalog.State, group string) (map[string]string, error) {
	config := map[string]string{}
	if value, ok := s.Value(groupConfigKey(c.tenant.Name(), group)); ok {
		if err := json.Unmarshal(value, &config); err != nil {
			return nil, kernel.Errorf(kernel.CodeCorrupt, KindGroup, group, "failed to decode the config of group '%s': %v",
				group, err)
		}
	}
	return config, nil
}

// alterGroupConfig is AlterConfig for a Kafka group ID.
func (c *Client) alterGroupConfig(group string, update kernel.ConfigUpdate) error {
	if err := cmp.Or(c.AllowOperation(kernel.OpAlterConfigs, KindGroup, group), kernel.CheckName(KindGroup, group)); err != nil {
		return err
	}

	writing := false
	err := c.change(func(ch *change) error {
		ch.lock(lockTenant, "group configs")
		value, err := c.nextGroupConfig(ch.state, group, update)
		if err == nil {
			err = checkSpreadOrder(ch.state, c.tenant.Name(), group, update)
		}
		writing = err == nil && !update.ValidateOnly
		if writing {
			ch.add(catalog.PutValue{Key: groupConfigKey(c.tenant.Name(), group), Value: value})
		}
		return err
	})

	if writing {
		return c.Audited("group.configure", group, err)
	}
	return err
}

// nextGroupConfig returns the encoded config after an update, or nil if it is empty.
func (c *Client) nextGroupConfig(s *catalog.State, group string, update kernel.ConfigUpdate) ([]byte, error) {
	config, err := c.groupConfig(s, group)
	if err != nil {
		return nil, err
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
			return nil, kernel.Errorf(kernel.CodeInvalid, "setting", change.Name, "the value is not a list")
		}
	}

	if len(config) == 0 {
		return nil, nil
	}
	value, _ := json.Marshal(config) // a map of strings always encodes
	if len(value) > maxGroupConfig {
		return nil, kernel.Errorf(kernel.CodeInvalid, KindGroup, group, "the config exceeds %d bytes", maxGroupConfig)
	}
	return value, nil
}
