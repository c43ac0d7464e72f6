package memory

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestKafkaClientGetsOneAnswerForARepeatedName(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "t")
	client := b.DialKafka(t)
	config := func(name string) kmsg.DescribeConfigsRequestResource {
		return kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: "t",
			ConfigNames:  []string{name},
		}
	}
	describe := kmsg.DescribeConfigsRequest{
		Resources: []kmsg.DescribeConfigsRequestResource{config("retention.ms"), config("cleanup.policy")},
	}

	configs, err := describe.RequestWith(t.Context(), client)
	harness.Must(t, err)
	groups, err := (&kmsg.DescribeGroupsRequest{Groups: []string{"g", "g"}}).RequestWith(t.Context(), client)
	harness.Must(t, err)

	if len(configs.Resources) != 1 || len(configs.Resources[0].Configs) != 2 {
		t.Errorf("DescribeConfigs: got %+v, want one topic with two configs", configs.Resources)
	}
	if len(groups.Groups) != 1 {
		t.Errorf("DescribeGroups: got %+v, want one group", groups.Groups)
	}
}
