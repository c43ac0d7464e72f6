package shovel

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Template gives a target that creates its topic the settings of the source. Only Target.Send may call it.
type Template interface {
	// Settings returns the settings by name. The caller owns the map, which may be nil.
	Settings(ctx context.Context) (map[string]string, error)
	// Refused reports the settings, as NAME=VALUE, without which the topic was created. There may be none.
	Refused(settings []string)
}

// Configured is a Source that reads a topic at another broker.
type Configured interface {
	Source
	// Settings returns the topic settings that a copy of the topic needs. The caller owns the map.
	Settings(ctx context.Context) (map[string]string, error)
}

// Settings implements Template. It leaves out those that depend on the brokers of a cluster, and
// LogAppendTime, which would replace the timestamps of the copied records.
func (t *shovelTask) Settings(ctx context.Context) (settings map[string]string, err error) {
	e := &t.spec.Source
	if t.configured != nil {
		if settings, err = t.configured.Settings(ctx); err != nil {
			return nil, fmt.Errorf("read the settings of the source topic; create the target topic, or allow DescribeConfigs: %w", err)
		}
	} else if topic, ok := t.s.cfg.View.State().Topic(e.Tenant, kernel.Plain, e.Topic); ok && e.Protocol == Kafka {
		settings = maps.Clone(topic.Config)
	}

	maps.DeleteFunc(settings, func(name, _ string) bool {
		return name == kernel.Placement || name == kernel.ReplicationFactor ||
			name == "min.insync.replicas" || strings.HasSuffix(name, ".throttled.replicas")
	})

	t.omitsAppendTime = kernel.TopicConfig(settings).UsesLogAppendTime()
	if t.omitsAppendTime {
		delete(settings, kernel.TimestampType)
	}
	return settings, nil
}

// Refused implements Template.
func (t *shovelTask) Refused(settings []string) {
	var omitted []string
	if len(settings) > 0 {
		t.log.Warn().Strs("settings", settings).
			Msg("the target refused settings of the source topic; its topic was created without them")
		omitted = append(omitted, "the settings that it refused: "+strings.Join(settings, ", "))
	}
	if t.omitsAppendTime {
		t.log.Info().Msg(
			"the target topic was created without message.timestamp.type=LogAppendTime, so that the records keep their timestamps")
		omitted = append(omitted, "message.timestamp.type=LogAppendTime, so that the records keep their timestamps")
	}

	if len(omitted) > 0 {
		t.update(func() {
			t.progress.LastRefusal = []byte("the target topic was created without " + strings.Join(omitted, "; and without "))
		})
	}
}
