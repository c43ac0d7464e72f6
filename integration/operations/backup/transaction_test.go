package backup

import (
	"context"
	"fmt"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var leadsDataGroup = regexp.MustCompile(`(?m)^trivium_raft_leader\{data_group="[1-9]"\} 1$`)

// Each transaction writes one record to each of three data groups. A restored backup has all of
// them or none.
func TestBackupHasWholeTransactions(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const partitions, producers = 3, 8
	peers, err := ports.Reserve()
	must(t, err)
	b := harness.Start(t, "--cluster", peers, "--cluster-data-groups", "3")
	wait.Equal(t, "three data groups have a leader", partitions, func() int {
		return len(leadsDataGroup.FindAllString(b.Metrics(t), -1))
	})

	admin := kadm.NewClient(b.DialKafka(t))
	for _, name := range []string{topic, "bulk"} {
		_, err = admin.CreateTopic(t.Context(), partitions, -1, map[string]*string{"placement": new("spread")}, name)
		must(t, err)
	}

	produce := func(ctx context.Context, c *kgo.Client, value string) error {
		var records []*kgo.Record
		for p := range int32(partitions) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: []byte(value)})
		}
		return c.ProduceSync(ctx, records...).FirstErr()
	}
	manual := kgo.RecordPartitioner(kgo.ManualPartitioner())

	var commits atomic.Int64
	var stop atomic.Bool
	var work sync.WaitGroup
	for i := range producers {
		c := b.DialKafka(t, manual, kgo.TransactionalID(fmt.Sprint("producer-", i)), kgo.ProducerLinger(0))
		work.Go(func() {
			for n := 0; !stop.Load(); n++ {
				err := c.BeginTransaction()
				if err == nil {
					err = produce(t.Context(), c, fmt.Sprint(i, "/", n))
				}
				if err == nil {
					err = c.EndTransaction(t.Context(), kgo.TryCommit)
				}
				if err != nil {
					t.Errorf("producer %d: %v", i, err)
					return
				}
				commits.Add(1)
			}
		})
	}
	defer work.Wait()
	defer stop.Store(true)
	var backups []string
	bulk := b.DialKafka(t, manual, kgo.ProducerBatchCompression(kgo.NoCompression()))

	for p := range int32(partitions) {
		// The checkpoint of this group takes longer, so the backup reads it later than the others.
		var records []*kgo.Record
		for range 32 {
			records = append(records, &kgo.Record{Topic: "bulk", Partition: p, Value: make([]byte, 512<<10)})
		}
		must(t, bulk.ProduceSync(t.Context(), records...).FirstErr())
		target := commits.Load() + 2*producers

		wait.AtLeast(t, "transactions commit", target, func() int64 { return commits.Load() })
		backups = append(backups, backupOf(t, b.HTTP))
	}
	stop.Store(true)

	for _, from := range backups {
		ctx, cancel := context.WithTimeout(t.Context(), 6*harness.Timeout)
		defer cancel()
		c := restored(t, from).DialKafka(t, manual, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))

		must(t, produce(ctx, c, "last"))
		seen := map[string]int{}
		for seen["last"] < partitions {
			records, err := harness.Records(ctx, c, 1)
			must(t, err)
			for _, r := range records {
				seen[string(r.Value)]++
			}
		}

		for value, count := range seen {
			if count != partitions {
				t.Errorf("transaction %s has %d records after the restore, want %d", value, count, partitions)
			}
		}

		if len(seen) <= 2*producers {
			t.Errorf("the backup has %d transactions, want at least %d", len(seen)-1, 2*producers)
		}
	}
}
