package migration

import (
	"context"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// probeBytes is how much of each partition a dry run asks for.
const probeBytes = 64 << 10

// probe is the trial read of a dry run. It fetches from the leader of each partition in Kafka, at the offset where the
// copy would continue, and sets the Reason of each topic that the copy could not read or store.
func (v *survey) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var reads []*Read
	topics := map[*SourceTopic]*comparedTopic{}
	for _, t := range v.topics {
		if t.Reason != "" || t.State == api.MigrationFinished || t.hasOwnRecords() {
			continue
		}

		topics[t.source] = t
		for index, from := range t.source.Partitions {
			r := &Read{Topic: t.source, Partition: int32(index), Offset: from.Start, Epoch: -1, MaxBytes: probeBytes}
			if at := t.positionOf(index); at.GetCopied() > from.Start {
				r.Offset, r.Epoch = at.Copied, at.Epoch
			}
			reads = append(reads, r)
		}
	}

	// One response may not have room for a batch of every partition, so the partitions that got no batch are read
	// again.
	for isFirst := true; len(reads) > 0; isFirst = false {
		v.kafka.Fetch(ctx, reads, 0)
		if ctx.Err() != nil && !isFirst { // every leader has answered before
			return
		}

		asked := len(reads)
		reads = slices.DeleteFunc(reads, func(r *Read) bool {
			done, err := checkProbe(r)
			if t := topics[r.Topic]; err != nil && t.Reason == "" {
				t.Reason = fmt.Sprintf("partition %d in Kafka: %v", r.Partition, err)
			}
			r.Batches, r.Aborted = nil, nil
			return done
		})
		if len(reads) == asked {
			return
		}
	}
}

// checkProbe returns why the copy would fail after a read. done is false if the read shows nothing yet.
func checkProbe(r *Read) (done bool, err error) {
	if r.Err != nil {
		return true, r.Err
	}

	c, err := committed(r)
	if err != nil {
		return true, fmt.Errorf("the batch at offset %d cannot be stored: %w", c.to, err)
	}
	return c.to > r.Offset || r.Offset >= r.Topic.Partitions[r.Partition].Stable, nil
}

// checkTopicQuota refuses the topics of a dry run that the tenant's quota has no room for.
func (v *survey) checkTopicQuota() {
	stored, exists := v.s.cfg.View.State().Tenant(v.spec.Tenant)
	if !exists {
		return
	}
	limit, limited := stored.Quotas.Limit(kernel.QuotaQueues)
	if !limited {
		return
	}

	count := int64(v.client.Tenant().Table().Queues())
	for _, t := range v.topics {
		if t.topic != nil || t.State == api.MigrationRefused {
			continue
		}

		count++
		if count > limit {
			t.State = api.MigrationRefused
			t.Reason = fmt.Sprintf("the tenant would have %d queues and topics, and its quota %s is %d",
				count, kernel.QuotaQueues, limit)
		}
	}
}
