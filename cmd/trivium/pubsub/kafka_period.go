package pubsub

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// subscribeKafkaPeriod reads the records from Source.Since to Source.Until that a topic has now. It reads each partition
// to its end, because timestamps need not ascend.
func subscribeKafkaPeriod(ctx context.Context, s *Server, from *Source, handle func(*Message) error) error {
	c, err := dialKafka(ctx, s, kgo.KeepControlRecords()) // a partition may end with the marker of a transaction
	if err != nil {
		return err
	}
	defer c.Close()

	topic, admin := kafkaTopic(from.Name), kadm.NewClient(c)
	starts, startErr := admin.ListOffsetsAfterMilli(ctx, max(from.Since.UnixMilli(), 0), topic)
	ends, endErr := admin.ListCommittedOffsets(ctx, topic)
	if err := cmp.Or(startErr, endErr, starts.Error(), ends.Error()); err != nil {
		return fmt.Errorf("topic %q: %w", from.Name, err)
	}

	unfinished := map[int32]kgo.Offset{}
	for partition, start := range starts[topic] {
		if start.Offset < ends[topic][partition].Offset {
			unfinished[partition] = kgo.NewOffset().At(start.Offset)
		}
	}
	c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: maps.Clone(unfinished)})
	from.Subscribed()

	for n := 0; len(unfinished) > 0; {
		fetches := c.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}

		for r := range fetches.RecordsAll() {
			end := ends[topic][r.Partition].Offset
			if r.Offset+1 >= end {
				delete(unfinished, r.Partition)
			}
			isInPeriod := !r.Timestamp.Before(from.Since) && r.Timestamp.Before(from.Until)
			if r.Offset >= end || r.Attrs.IsControl() || !isInPeriod {
				continue
			}

			n++
			if err := handle(messageOfKafka(r)); err != nil || from.reached(n) {
				return err
			}
		}
		if err := fetches.Err(); err != nil {
			return err
		}
	}
	return nil
}
