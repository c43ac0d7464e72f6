package kafka

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// BenchmarkTransactions compares a producer that commits every 100 ms with an idempotent one. Each
// iteration runs both for a second; the result is the median of the ratios.
func BenchmarkTransactions(b *testing.B) {
	b.Run("1 node", func(b *testing.B) { compareProducers(b, shared) })
	b.Run("3 nodes", func(b *testing.B) {
		c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Guest: true})
		harness.Must(b, c.WaitHealthy(longTimeout))
		compareProducers(b, c.Nodes[0].Addresses)
	})
}

func compareProducers(b *testing.B, at harness.Addresses) {
	var ratios []float64
	var plain, transactional float64
	for b.Loop() {
		p := produceRate(b, at, false)
		t := produceRate(b, at, true)
		ratios = append(ratios, t/p)
		plain += p
		transactional += t
	}

	slices.Sort(ratios)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(plain/float64(b.N), "idempotent-msg/s")
	b.ReportMetric(transactional/float64(b.N), "transactional-msg/s")
	b.ReportMetric(ratios[len(ratios)/2], "ratio")
}

// produceRate returns the stored records per second, of 100 bytes each, in a new topic with four
// partitions.
func produceRate(b *testing.B, at harness.Addresses, transactional bool) float64 {
	ctx := context.Background()
	topic := harness.Name("bench")
	opts := []kgo.Opt{kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if transactional {
		opts = append(opts, kgo.TransactionalID(topic))
	}
	cl, err := at.OpenKafka(opts...)
	harness.Must(b, err)
	defer cl.Close()
	_, err = kadm.NewClient(cl).CreateTopic(ctx, 4, -1, nil, topic)
	harness.Must(b, err)
	value := make([]byte, 100)
	check := func(_ *kgo.Record, err error) {
		if err != nil {
			b.Error(err)
		}
	}

	run := func(periods int) (records int) {
		for range periods {
			if transactional {
				harness.Must(b, cl.BeginTransaction())
			}
			for begin := time.Now(); time.Since(begin) < 100*time.Millisecond; records += 100 {
				for range 100 {
					cl.Produce(ctx, &kgo.Record{Value: value}, check)
				}
			}
			if transactional {
				harness.Must(b, cl.Flush(ctx))
				harness.Must(b, cl.EndTransaction(ctx, kgo.TryCommit))
			}
		}
		harness.Must(b, cl.Flush(ctx))
		return records
	}

	run(1) // connects and loads metadata
	begin := time.Now()
	rate := float64(run(10)) / time.Since(begin).Seconds()
	_, err = kadm.NewClient(cl).DeleteTopic(ctx, topic)
	harness.Must(b, err)
	return rate
}
