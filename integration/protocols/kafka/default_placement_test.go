package kafka

import (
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
