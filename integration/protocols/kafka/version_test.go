package kafka

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Without this setting, Kafbat UI shows the version "Unknown" and falls back to old requests.
func TestBrokerConfigsReportAKafkaVersion(t *testing.T) {
	t.Parallel()
	admin := kadm.NewClient(harness.Start(t).DialKafka(t))
	brokers, err := admin.ListBrokers(t.Context())
	harness.Must(t, err)

	described, err := admin.DescribeBrokerConfigs(t.Context(), brokers[0].NodeID)
	harness.Must(t, err)

	isVersion := func(c kadm.Config) bool { return c.Key == "inter.broker.protocol.version" && c.MaybeValue() == "4.4" }
	if configs := described[0].Configs; !slices.ContainsFunc(configs, isVersion) {
		t.Errorf("broker configs: got %v, want inter.broker.protocol.version=4.4 among them", configs)
	}
}
