package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// inheritedSettings decide which records a topic accepts and keeps. A copy of a topic needs these values even if the
// source topic only inherits them from its brokers.
var inheritedSettings = []string{
	kernel.CleanupPolicy, kernel.RetentionMs, kernel.RetentionBytes,
	kernel.DeleteRetentionMs, kernel.MinCompactionLagMs, kernel.MaxCompactionLagMs,
	kernel.MaxMessageBytes, kernel.TimestampType, kernel.TimestampAfterMs, kernel.TimestampBeforeMs,
}

// settingsToCopy returns the settings that were set on a topic, and the inherited ones that differ from the
// defaults of Kafka.
func settingsToCopy(topic *kadm.ResourceConfig) map[string]string {
	settings := map[string]string{}
	for _, c := range topic.Configs {
		inherited := slices.Contains(inheritedSettings, c.Key) && c.MaybeValue() != kernel.TopicConfig(nil).Get(c.Key)
		if c.Value != nil && (inherited || c.Source == kmsg.ConfigSourceDynamicTopicConfig) {
			settings[c.Key] = *c.Value
		}
	}
	return settings
}

// Settings implements shovel.Configured.
func (s *kafkaSource) Settings(ctx context.Context) (map[string]string, error) {
	topics, err := kadm.NewClient(s.client).DescribeTopicConfigs(ctx, s.topic)
	if err != nil {
		return nil, err
	}
	topic, err := topics.On(s.topic, nil)
	return settingsToCopy(&topic), cmp.Or(err, topic.Err)
}

// createTopic creates the target's topic with those settings of a template that the broker accepts.
func (t *kafkaTarget) createTopic(ctx context.Context, template shovel.Template) error {
	settings, err := template.Settings(ctx)
	if err != nil {
		return err
	}

	admin := kadm.NewClient(t.client)
	accepted := map[string]*string{}
	var refused []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		accepted[name] = new(settings[name])
		topics, err := admin.ValidateCreateTopics(ctx, t.count, -1, accepted, t.topic)
		if err != nil {
			return err
		}
		if err := topics[t.topic].Err; errors.Is(err, kerr.InvalidConfig) || errors.Is(err, kerr.PolicyViolation) {
			delete(accepted, name)
			refused = append(refused, name+"="+settings[name])
		}
	}

	if _, err := admin.CreateTopic(ctx, t.count, -1, accepted, t.topic); err != nil {
		return fmt.Errorf("create topic '%s': %w", t.topic, err)
	}
	template.Refused(refused)
	return nil
}

// BrokerSettings implements migration.Kafka.
func (c kafkaCluster) BrokerSettings(ctx context.Context) (map[string]string, error) {
	admin := kadm.NewClient(c.client)
	metadata, err := admin.BrokerMetadata(ctx)
	if err != nil || len(metadata.Brokers) == 0 {
		return nil, cmp.Or(err, errNoAnswer)
	}

	brokers, err := admin.DescribeBrokerConfigs(ctx, metadata.Brokers[0].NodeID)
	if err != nil || len(brokers) == 0 {
		return nil, cmp.Or(err, errNoAnswer)
	}

	settings := map[string]string{}
	for _, config := range brokers[0].Configs {
		if config.Value != nil {
			settings[config.Key] = *config.Value
		}
	}
	return settings, brokers[0].Err
}
