package kafka

import (
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Terraform reports each setting of a topic that its configuration lacks as drift.
func TestDefaultPlacementIsNoSettingOfTheTopic(t *testing.T) {
	t.Parallel()
	admin := kadm.NewClient(harness.Start(t, "--topics-placement", "spread").DialKafka(t))

	expectSource := func(want kmsg.ConfigSource) {
		t.Helper()
		described, err := admin.DescribeTopicConfigs(t.Context(), "orders")
		harness.Must(t, err)
		var got kadm.Config
		for _, config := range described[0].Configs {
			if config.Key == "placement" {
				got = config
			}
		}

		if got.MaybeValue() != "spread" || got.Source != want {
			t.Errorf("placement: got %q from %v, want spread from %v", got.MaybeValue(), got.Source, want)
		}
	}

	_, err := admin.CreateTopic(t.Context(), 6, 1, nil, "orders")
	harness.Must(t, err)
	expectSource(kmsg.ConfigSourceStaticBrokerConfig)

	_, err = admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "placement", Value: new("spread")}}, "orders")
	harness.Must(t, err)
	expectSource(kmsg.ConfigSourceDynamicTopicConfig)
}

// MirrorMaker copies the configs that are set on a topic and not read-only. Kafka refuses them all if it does not know one.
func TestConfigsThatKafkaLacksAreReadOnlyButCanBeChanged(t *testing.T) {
	t.Parallel()
	client, topic := shared.DialKafka(t), harness.Name("prices")
	admin := kadm.NewClient(client)
	_, err := admin.CreateTopic(t.Context(), 3, 1, map[string]*string{"cleanup.policy": new("compact")}, topic)
	harness.Must(t, err)

	changes := []kadm.AlterConfig{{Name: "placement", Value: new("spread")}, {Name: "message.format.version", Value: new("3.0-IV1")}}
	altered, err := admin.AlterTopicConfigs(t.Context(), changes, topic)
	harness.Must(t, err)
	harness.Must(t, altered[0].Err)

	request := kmsg.DescribeConfigsRequest{
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}},
	}
	described, err := request.RequestWith(t.Context(), client)
	harness.Must(t, err)
	got := map[string]bool{}
	for _, config := range described.Resources[0].Configs {
		if config.Source == kmsg.ConfigSourceDynamicTopicConfig {
			got[config.Name] = config.ReadOnly
		}
	}
	if want := map[string]bool{"cleanup.policy": false, "placement": true, "message.format.version": true}; !maps.Equal(got, want) {
		t.Errorf("which of the topic's configs are read-only: got %v, want %v", got, want)
	}
}
