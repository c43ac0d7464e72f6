package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/record"
)

// The last batch is for a missing partition. The request is repeated if a pause or other work has added a sync.
func TestProduceWithARefusedBatchTakesOneSync(t *testing.T) {
	const syncs = "trivium_wal_syncs_total"
	b := harness.Start(t)
	created, err := admin(t, b.Addresses).CreateTopic(limited(t), 1, -1, nil, "events")
	harness.Must(t, err)
	node := b.DialKafka(t).SeedBrokers()[0]

	var batch record.Builder
	batch.Reset()
	batch.Append(&record.Record{Value: []byte("event"), Timestamp: 1})
	records := batch.Finish(nil)
	req := kmsg.NewPtrProduceRequest()
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic:      created.Topic,
		TopicID:    created.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}, {Partition: 1, Records: records}},
	}}

	for range 5 {
		wait.Equal(t, "syncs of a request", 1, func() float64 {
			before := b.Metric(t, syncs)
			resp, err := req.RequestWith(limited(t), node)
			harness.Must(t, err)
			if got := resp.Topics[0].Partitions; got[0].ErrorCode != 0 || got[1].ErrorCode == 0 {
				t.Fatalf("got %+v, want only the second batch refused", got)
			}
			return b.Metric(t, syncs) - before
		})
	}
}
