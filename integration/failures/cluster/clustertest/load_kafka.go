package clustertest

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/integration/support/harness"
)

// KafkaClient makes a client that finds the cluster by any of the nodes.
func KafkaClient(nodes []*harness.Node, opts ...kgo.Opt) (*kgo.Client, error) {
	var seeds []string
	for _, n := range nodes {
		seeds = append(seeds, n.Kafka)
	}
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.SASL(plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}.AsMechanism()),
		kgo.MetadataMinAge(50 * time.Millisecond), kgo.MetadataMaxAge(5 * time.Second), kgo.FetchMaxWait(time.Second),
		kgo.RequestTimeoutOverhead(3 * time.Second), kgo.DialTimeout(3 * time.Second), kgo.RetryTimeout(20 * time.Second),
	}, opts...)...)
}

// produceKafka runs an idempotent acks=all producer and replaces it after a failure.
func (l *load) produceKafka(ctx context.Context, c *client) {
	l.produce(ctx, c, only(l.events), kgo.DefaultProduceTopic("events"))
}

func (l *load) produce(ctx context.Context, c *client, topic historyOf, opts ...kgo.Opt) {
	opts = append(opts, kgo.RequiredAcks(kgo.AllISRAcks()), kgo.MaxBufferedRecords(4*window),
		kgo.ProducerLinger(2*time.Millisecond), kgo.RecordDeliveryTimeout(60*time.Second))
	for ctx.Err() == nil {
		c.epoch++
		producer, err := KafkaClient(l.nodes(), opts...)
		if err != nil {
			l.t.Errorf("%s: %v", c.name, err)
			return
		}
		l.produceOn(ctx, c, topic, producer)
		producer.Close()
	}
}

func (l *load) produceOn(ctx context.Context, c *client, topic historyOf, producer *kgo.Client) {
	failed := make(chan error, 1)
	tick := time.NewTicker(l.pace)
	defer tick.Stop()

	for seq := 0; ctx.Err() == nil && len(failed) == 0; {
		<-tick.C
		if producer.BufferedProduceRecords() >= 4*window {
			continue // without a leader Produce would block forever, as sent records do not time out
		}
		payload := c.payload()
		outcome := topic(payload).Publish(payload, c.name, c.epoch, seq)
		seq++
		producer.Produce(context.Background(), &kgo.Record{Value: []byte(payload)}, func(_ *kgo.Record, err error) {
			if err == nil {
				outcome(history.OK)
				c.done.Add(1)
				return
			}
			outcome(history.Unknown)
			select {
			case failed <- err: // the first one: all behind it fail alike
				if !errors.Is(err, kgo.ErrRecordTimeout) && !errors.Is(err, kgo.ErrClientClosed) &&
					!errors.Is(err, kerr.UnknownTopicOrPartition) {
					l.t.Logf("%s: %v", c.name, err)
				}
			default:
			}
		})
	}

	flush, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	if err := producer.Flush(flush); err != nil {
		l.t.Logf("%s: flush: %v", c.name, err)
	}
}
