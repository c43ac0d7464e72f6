package formats

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/version"
)

func (c *clients) context() context.Context {
	ctx, cancel := context.WithTimeout(c.Context(), 6*harness.Timeout)
	c.Cleanup(cancel)
	return ctx
}

// createTopic creates a topic whose records never expire. config holds names and values.
func (c *clients) createTopic(base string, partitions int32, config ...string) {
	values := map[string]*string{"retention.ms": new("-1")}
	for pair := range slices.Chunk(config, 2) {
		values[pair[0]] = &pair[1]
	}
	_, err := kadm.NewClient(c.DialKafka(c.T)).CreateTopic(c.context(), partitions, 1, values, c.name(base))
	c.must(err)
}

// produce sends one batch to partition 0. A value such as k=v has the key k.
func (c *clients) produce(client *kgo.Client, base string, values ...string) {
	var records []*kgo.Record
	for _, value := range values {
		key, _, _ := strings.Cut(value, "=")
		records = append(records, &kgo.Record{Topic: c.name(base), Key: []byte(key), Value: []byte(value)})
	}
	c.must(client.ProduceSync(c.context(), records...).FirstErr())
}

func (c *clients) producer(opts ...kgo.Opt) *kgo.Client {
	return c.DialKafka(c.T, append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
}

// records reads at least n committed records of a topic from its start.
func (c *clients) records(base string, n int) []*kgo.Record {
	c.Helper()
	client := c.DialKafka(c.T, kgo.ConsumeTopics(c.name(base)), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	records, err := harness.Records(c.context(), client, n)
	c.must(err)
	return records
}

func (c *clients) values(base string, n int) (values []string) {
	c.Helper()
	for _, r := range c.records(base, n) {
		values = append(values, string(r.Value))
	}
	return values
}

// consumerGroup leaves a member in a group that has committed the first of two records.
func consumerGroup(groupType string, opts ...kgo.Opt) state {
	base := groupType + "-group"
	return state{groupType + " group", version.V1, func(c *clients) {
		c.createTopic(base, 2)
		c.produce(c.producer(), base, "committed", "next")
		member, err := c.OpenKafka(append([]kgo.Opt{
			kgo.ConsumerGroup(c.name(base)),
			kgo.ConsumeTopics(c.name(base)),
			kgo.DisableAutoCommit(),
		}, opts...)...)
		c.must(err)
		c.Cleanup(func() { go member.Close() }) // the broker is gone by then, and leaving would wait for it
		records, err := harness.Records(c.context(), member, 1)
		c.must(err)
		c.must(member.CommitRecords(c.context(), records[0]))
	}, func(c *clients) {
		offsets, err := kadm.NewClient(c.DialKafka(c.T)).FetchOffsets(c.context(), c.name(base))
		c.must(err)
		if o, _ := offsets.Lookup(c.name(base), 0); o.At != 1 {
			c.Errorf("committed offset = %d, want 1", o.At)
		}
		c.await("kafka-groups/%2F/"+c.name(base), `"type":"`+groupType+`"`)
	}}
}

// compressible is long enough for every codec to be used.
var compressible = strings.Repeat("compressible ", 20)

var kafkaStates = []state{
	consumerGroup("classic"),
	consumerGroup("consumer", kgo.ServerSideBalancer()),
	{"commit with a retention", version.V3, func(c *clients) {
		c.createTopic("kept", 1)
		c.produce(c.producer(), "kept", "k=v")
		req := kmsg.NewPtrOffsetCommitRequest()
		req.RetentionTimeMillis = 1 << 50
		req.Topics = []kmsg.OffsetCommitRequestTopic{{
			Topic:      c.name("kept"),
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}},
		}}
		req.Group = c.name("kept")
		resp, err := req.RequestWith(c.context(), c.DialKafka(c.T, kgo.MaxVersions(kversion.V2_0_0())))
		c.must(err)
		c.must(kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
	}, func(c *clients) {
		offsets, err := kadm.NewClient(c.DialKafka(c.T)).FetchOffsets(c.context(), c.name("kept"))
		c.must(err)
		if o, _ := offsets.Lookup(c.name("kept"), 0); o.At != 1 {
			c.Errorf("committed offset = %d, want 1", o.At)
		}
	}},
	{"topic and producers", version.V1, func(c *clients) {
		c.createTopic("topic", 3, "placement", "spread")
		for _, codec := range []kgo.CompressionCodec{
			kgo.NoCompression(),
			kgo.GzipCompression(),
			kgo.SnappyCompression(),
			kgo.Lz4Compression(),
			kgo.ZstdCompression(),
		} {
			c.produce(c.producer(kgo.ProducerBatchCompression(codec)), "topic", compressible)
		}
	}, func(c *clients) {
		id, _, err := c.producer().ProducerID(c.context())
		c.must(err)
		for i, r := range c.records("topic", 5) {
			if string(r.Value) != compressible || int(r.Attrs.CompressionType()) != i || r.ProducerID >= id {
				c.Errorf(
					"record %d: got %.20q with codec %d from producer %d, want codec %[1]d and a producer before the new %[5]d",
					i, r.Value, r.Attrs.CompressionType(), r.ProducerID, id)
			}
		}
	}},
	{"compaction", version.V1, func(c *clients) {
		if c.suffix == logged {
			return // compaction writes a checkpoint
		}
		c.createTopic("compacted", 1, "cleanup.policy", "compact", "segment.ms", "100", "min.cleanable.dirty.ratio", "0.01")
		c.produce(c.producer(kgo.ProducerBatchCompression(kgo.ZstdCompression())), "compacted", "a=1", "b="+compressible, "a=2")
		wait.For(wait.Within(c.T, 6*harness.Timeout), "the topic is compacted", func() bool {
			return c.values("compacted", 1)[0] != "a=1"
		})
	}, func(c *clients) {
		if c.suffix == checkpointed {
			c.want("records", c.values("compacted", 2), "b="+compressible, "a=2")
		}
	}},
	{"transactions", version.V1, func(c *clients) {
		c.createTopic("ledger", 1)
		client := c.producer(kgo.TransactionalID(c.name("ledger")), kgo.TransactionTimeout(10*time.Minute))
		for _, value := range []string{"committed", "aborted", "open"} {
			c.must(client.BeginTransaction())
			c.produce(client, "ledger", value)
			if value != "open" {
				c.must(client.EndTransaction(c.context(), value == "committed"))
			}
		}
		c.produce(c.producer(), "ledger", "behind")
	}, func(c *clients) {
		c.await("transactions?all=true", `"ledger@"`)
		client := c.producer(kgo.TransactionalID(c.name("ledger"))) // aborts the open transaction, unless it has timed out
		c.must(client.BeginTransaction())
		c.produce(client, "ledger", "after")
		c.must(client.EndTransaction(c.context(), kgo.TryCommit))
		c.want("committed records", c.values("ledger", 3), "committed", "behind", "after")
	}},
	{"route", version.V1, func(c *clients) {
		c.createTopic("commands", 1)
		q := c.declare("routed", nil)
		c.must(q.ch.QueueBind(q.name, q.name, "amq.direct", false, nil))
		c.api(http.MethodPut, "routes/%2F/route@", `{"topic": "commands@", "exchange": "amq.direct", "template": "routed@"}`)
	}, func(c *clients) {
		c.produce(c.producer(), "commands", "command")
		c.queue("routed").has("command")
	}},
}
