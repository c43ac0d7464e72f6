package objects

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func getTopicConfig(c *request.Caller, req *api.ObjectPath) ([]api.TopicSetting, error) {
	t, ok := c.Status.Topic(req.VHost, kernel.Plain, req.Name)
	if !ok || !topology.IsLog(t.Topic) {
		return nil, rest.ErrNotFound
	}

	return describeConfig(c.Backend, t.Topic), nil
}

func describeConfig(s *request.Backend, t *kernel.Topic) (list []api.TopicSetting) {
	limits := s.Broker.View.DescribeRetention(t)
	for _, setting := range kernel.TopicSettings {
		name := setting.Name
		info := api.TopicSetting{Name: name, Value: t.Config.Get(name), Default: setting.Default, Explicit: t.Config.Has(name)}
		if limit, ok := limits[name]; ok {
			info.Value, info.Policy = strconv.FormatInt(limit.Value, 10), limit.Policy
		}
		if info.Explicit || !setting.Legacy {
			list = append(list, info)
		}
	}
	return list
}

// putTopicConfig changes the settings that the body names, and adds partitions. A null value restores the default of a
// setting.
func putTopicConfig(c *request.Caller, req *api.PutTopicConfigRequest) (api.NoContent, error) {
	name := req.Name
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		update := kernel.ConfigUpdate{Changes: configChanges(req.Body.Config)}
		t, ok := conn.Topic(name)
		if ok && req.Items != nil {
			update.Changes = editedSettings(describeConfig(c.Backend, t), req.Items)
		}

		grow := ok && req.Body.Partitions != nil && req.Body.Partitions.Int32() != t.Partitions
		return changeInSteps(c, req.LossGuard, conn, func(client *topology.Client) error {
			if err := client.AlterConfig(c.Ctx, topology.KindTopic, name, update); err != nil || !grow {
				return err
			}
			return client.AddPartitions(name, req.Body.Partitions.Int32(), false)
		})
	})
	return api.NoContent{}, err
}

// configChanges converts the config of a request.
func configChanges(config map[string]json.RawMessage) (changes []kernel.ConfigChange) {
	for _, name := range slices.Sorted(maps.Keys(config)) {
		change := kernel.ConfigChange{Name: name}
		if raw := config[name]; string(raw) == "null" {
			change.Op = kernel.ConfigDelete
		} else if json.Unmarshal(raw, &change.Value) != nil { // a number or boolean
			change.Value = string(raw)
		}
		changes = append(changes, change)
	}
	return changes
}

// editedSettings compares the list that a client has sent back with the current settings, and returns the changes.
func editedSettings(current, edited []api.TopicSetting) (changes []kernel.ConfigChange) {
	for _, setting := range edited {
		var old api.TopicSetting
		if i := slices.IndexFunc(current, func(s api.TopicSetting) bool { return s.Name == setting.Name }); i >= 0 {
			old = current[i]
		}

		switch hasNewValue := old.Name == "" || setting.Value != old.Value; {
		case hasNewValue || (setting.Explicit && !old.Explicit):
			changes = append(changes, kernel.ConfigChange{Name: setting.Name, Value: setting.Value})
		case old.Explicit && !setting.Explicit:
			changes = append(changes, kernel.ConfigChange{Name: setting.Name, Op: kernel.ConfigDelete})
		}
	}
	return changes
}

// settingChanges returns the changes of a topic's config that a request asks for, both in its config object and in
// shorthand fields such as retention_bytes. It refuses a request in which a shorthand field contradicts the config
// object. current is nil for a new topic.
func settingChanges(body *api.TopicSettings, current kernel.TopicConfig) ([]kernel.ConfigChange, error) {
	changes := configChanges(body.Config)
	config, err := current.With(changes)
	if err != nil {
		return nil, err
	}

	var conflict error
	agrees := func(field, name, value string) {
		if body.Config[name] != nil && config.Get(name) != value {
			conflict = rest.BadRequest(field + " contradicts the setting " + name)
		}
	}
	set := func(field, name, value string) {
		agrees(field, name, value)
		if body.Config[name] == nil {
			changes = append(changes, kernel.ConfigChange{Name: name, Value: value})
		}
	}

	if body.Retention != nil {
		agrees("retention_ms", kernel.RetentionMs, strconv.FormatInt(*body.Retention, 10))
	}
	if body.RetentionBytes != nil {
		set("retention_bytes", kernel.RetentionBytes, strconv.FormatInt(cmp.Or(*body.RetentionBytes, -1), 10))
	}
	if body.Placement != "" {
		set("placement", kernel.Placement, body.Placement)
	}
	if body.Compacted != nil && *body.Compacted != config.Compacts() {
		set("compacted", kernel.CleanupPolicy, cleanupPolicy(*body.Compacted, body.Retention))
	}
	return changes, conflict
}

// cleanupPolicy returns the cleanup.policy that corresponds to the fields compacted and retention_ms, as GET shows
// them. retention may be nil.
func cleanupPolicy(compacted bool, retention *int64) string {
	switch {
	case !compacted:
		return "delete"
	case retention != nil && *retention >= 0:
		return "compact,delete"
	}
	return "compact"
}
