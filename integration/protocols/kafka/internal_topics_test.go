package kafka

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A lag monitor must not create and read an empty __consumer_offsets.
func TestKafkaInternalTopicsAreNotCreated(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	for _, topic := range []string{"__consumer_offsets", "__transaction_state", "__share_group_state"} {
		req := kmsg.MetadataRequest{AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
		resp, err := req.RequestWith(ctx, cl.SeedBrokers()[0])
		must(t, err)
		if err := kerr.ErrorForCode(resp.Topics[0].ErrorCode); !errors.Is(err, kerr.UnknownTopicOrPartition) {
			t.Errorf("Metadata for %s: got %v, want UNKNOWN_TOPIC_OR_PARTITION", topic, err)
		}
		if _, err := kadm.NewClient(cl).CreateTopic(ctx, 1, -1, nil, topic); !errors.Is(err, kerr.InvalidTopicException) {
			t.Errorf("CreateTopics for %s: got %v, want INVALID_TOPIC_EXCEPTION", topic, err)
		}
	}
}
