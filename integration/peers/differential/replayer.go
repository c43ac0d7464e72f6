package differential

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A replayer is a Kafka group that reads the queues of a sequence on Trivium, which must change nothing for AMQP clients.
type replayer struct {
	client *kgo.Client
	prefix string
}

func newReplayer(at harness.Addresses, prefix string) (*replayer, error) {
	client, err := at.OpenKafka(kgo.MaxVersions(kversion.V3_0_0())) // these requests name their topics
	return &replayer{client, prefix}, err
}

// replay reads each queue that exists, and commits its end.
func (r *replayer) replay() error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()

	for _, queue := range []string{workQueue, deadQueue} {
		err := r.readAndCommit(ctx, r.prefix+queue)
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return fmt.Errorf("replay queue %s: %w", queue, err)
		}
	}
	return nil
}

func (r *replayer) readAndCommit(ctx context.Context, topic string) error {
	broker := r.client.SeedBrokers()[0]
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.PartitionMaxBytes = 1 << 20
	fetch := kmsg.NewPtrFetchRequest()
	fetch.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	fetched, err := fetch.RequestWith(ctx, broker)
	if err != nil {
		return err
	}
	log := fetched.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(log.ErrorCode); err != nil {
		return err
	}

	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group = r.prefix + "analyst"
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic:      topic,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: log.HighWatermark, LeaderEpoch: -1}},
	}}
	committed, err := commit.RequestWith(ctx, broker)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode)
}
