package admin

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// topicSettingInfo is an element of GET /api/topics/{vhost}/{name}/config.
type topicSettingInfo struct {
	Name     string `json:"name"`
	Value    string `json:"value"`
	Default  string `json:"default"`
	Explicit bool   `json:"explicit"`
}

// getTopicConfig is GET /api/topics/{vhost}/{name}/config.
func getTopicConfig(c *call) error {
	t, ok := c.s.status.Topic(c.args[0], kernel.Plain, c.args[1])
	if !ok || !topology.IsLog(t.Topic) {
		return errNotFound
	}

	// Queues and their policies set these without the setting.
	limits := c.s.broker.View.RetentionLimits(t.Topic)
	effective := map[string]int64{kernel.RetentionMs: retentionMillis(limits), kernel.RetentionBytes: cmp.Or(limits.Bytes, -1)}
	var list []topicSettingInfo
	for _, s := range kernel.TopicSettings {
		info := topicSettingInfo{Name: s.Name, Value: t.Config.Get(s.Name), Default: s.Default, Explicit: t.Config.Has(s.Name)}
		if n, ok := effective[s.Name]; ok && !info.Explicit {
			info.Value = strconv.FormatInt(n, 10)
		}
		if info.Explicit || !s.Legacy {
			list = append(list, info)
		}
	}

	return c.writeJSON(list)
}

// putTopicConfig is PUT /api/topics/{vhost}/{name}/config. It changes the settings that the body
// names, of which null restores the default, and adds partitions.
func putTopicConfig(c *call) error {
	var body struct {
		Config     map[string]json.RawMessage `json:"config"`
		Partitions *definitions.Int           `json:"partitions"`
	}
	if err := c.read(&body); err != nil {
		return err
	}

	var update kernel.ConfigUpdate
	for _, name := range slices.Sorted(maps.Keys(body.Config)) {
		change := kernel.ConfigChange{Name: name}
		if raw := body.Config[name]; string(raw) == "null" {
			change.Op = kernel.ConfigDelete
		} else if json.Unmarshal(raw, &change.Value) != nil { // a number or boolean
			change.Value = string(raw)
		}
		update.Changes = append(update.Changes, change)
	}

	name := c.args[1]
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		t, ok := conn.Topic(name)
		grow := ok && body.Partitions != nil && body.Partitions.Int32() != t.Partitions
		if grow { // so that an invalid request changes nothing
			if err := conn.AddPartitions(name, body.Partitions.Int32(), true); err != nil {
				return err
			}
		}
		if err := conn.AlterConfig(c.r.Context(), topology.KindTopic, name, update); err != nil || !grow {
			return err
		}
		return conn.AddPartitions(name, body.Partitions.Int32(), false)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}
