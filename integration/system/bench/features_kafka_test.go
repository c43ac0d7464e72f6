package bench

import (
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var kafkaFeatures = []feature{
	{"kafka-topics", 20, "", kafkaTopics},
	{"kafka-partitions", 20, "", kafkaPartitions},
	{"kafka-groups", 20, "", kafkaGroups},
	{"kafka-idle-consumers", 20, "", kafkaIdleConsumers},
	{"kafka-share-group", 500, "", kafkaShareGroup},
}

func (r *featureRun) dialKafka(options ...kgo.Opt) *kgo.Client {
	login := plain.Auth{User: r.tenant + ":" + harness.ClusterUser, Pass: harness.ClusterPassword}
	return r.follower.DialKafka(r, append(options, kgo.SASL(login.AsMechanism()), kgo.ProducerLinger(0))...)
}

// succeeded fails unless a request of kadm and each of its parts have succeeded.
func (r *featureRun) succeeded(parts interface{ Error() error }, err error) {
	r.Helper()
	r.must(err)
	r.must(parts.Error())
}

func (r *featureRun) poll(c *kgo.Client, n int) {
	_, err := harness.Records(r.ctx, c, n)
	r.must(err)
}

func kafkaTopics(r *featureRun, n int) {
	c, topics := r.dialKafka(), numbered("topic-%d", n)
	admin := kadm.NewClient(c)
	r.must(c.Ping(r.ctx))
	r.measure("Create N topics", func() { r.succeeded(admin.CreateTopics(r.ctx, 1, -1, nil, topics...)) })
	r.measure("Change a setting of N topics", func() {
		answers, err := admin.AlterTopicConfigs(r.ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: new("86400000")}}, topics...)
		r.must(err)
		for _, answer := range answers {
			r.must(answer.Err)
		}
	})
	r.measure("Add a partition to N topics", func() { r.succeeded(admin.CreatePartitions(r.ctx, 1, topics...)) })
	r.measure("Produce to N topics", func() {
		var records []*kgo.Record
		for _, topic := range topics {
			records = append(records, &kgo.Record{Topic: topic, Value: job(100).Body})
		}
		r.must(c.ProduceSync(r.ctx, records...).FirstErr())
	})
	r.measure("List the end offsets of N topics", func() { r.succeeded(admin.ListEndOffsets(r.ctx, topics...)) })
	r.measure("Delete N topics", func() { r.succeeded(admin.DeleteTopics(r.ctx, topics...)) })
}

func kafkaPartitions(r *featureRun, n int) {
	admin := kadm.NewClient(r.dialKafka())
	r.succeeded(admin.CreateTopics(r.ctx, int32(n), -1, nil, "events"))
	producer := r.dialKafka(kgo.TransactionalID("billing"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	_, _, err := producer.ProducerID(r.ctx)
	r.must(err)

	r.measure("Commit a transaction in N partitions", func() {
		var records []*kgo.Record
		for i := range int32(n) {
			records = append(records, &kgo.Record{Topic: "events", Partition: i, Value: job(100).Body})
		}
		r.must(producer.BeginTransaction())
		r.must(producer.ProduceSync(r.ctx, records...).FirstErr())
		r.must(producer.EndTransaction(r.ctx, kgo.TryCommit))
	})
	r.measure("Read N partitions", func() {
		r.poll(r.dialKafka(kgo.ConsumeTopics("events"), kgo.FetchIsolationLevel(kgo.ReadCommitted())), n)
	})
	r.measure("Find a time in N partitions", func() { r.succeeded(admin.ListOffsetsAfterMilli(r.ctx, 1, "events")) })

	ends, err := admin.ListEndOffsets(r.ctx, "events")
	r.succeeded(ends, err)
	r.measure("Commit the offsets of N partitions", func() { r.succeeded(admin.CommitOffsets(r.ctx, "analytics", ends.Offsets())) })
	r.measure("Delete the records of N partitions", func() { r.succeeded(admin.DeleteRecords(r.ctx, ends.Offsets())) })
}

func kafkaGroups(r *featureRun, n int) {
	admin, groups := kadm.NewClient(r.dialKafka()), numbered("group-%d", n)
	r.succeeded(admin.CreateTopics(r.ctx, 1, -1, nil, "events"))
	var start kadm.Offsets
	start.AddOffset("events", 0, 0, -1)
	for _, group := range groups {
		r.succeeded(admin.CommitOffsets(r.ctx, group, start))
	}

	r.measure("Describe N groups", func() { r.succeeded(admin.DescribeGroups(r.ctx, groups...)) })
	r.measure("Fetch the offsets of N groups", func() { r.must(admin.FetchManyOffsets(r.ctx, groups...).Error()) })
	r.measure("List N groups over HTTP", func() { r.expect(r.call("GET", "kafka-groups/{tenant}", nil), groups[n-1]) })
	r.measure("Delete N groups", func() { r.succeeded(admin.DeleteGroups(r.ctx, groups...)) })
}

// The idle consumers are empty partitions.
func kafkaIdleConsumers(r *featureRun, n int) {
	r.succeeded(kadm.NewClient(r.dialKafka()).CreateTopics(r.ctx, int32(n), -1, nil, "empty"))
	r.compareIdle(n, func(queue string, idle int) func() {
		topics := []string{queue}
		if idle > 0 {
			topics = append(topics, "empty")
		}
		return func() { r.poll(r.dialKafka(kgo.ConsumeTopics(topics...)), backlogMessages) }
	})
}

func kafkaShareGroup(r *featureRun, n int) {
	r.declare("jobs").publish("", "jobs", n, job(100))
	r.measure("Join the share group of a queue, and take N", func() {
		r.poll(r.dialKafka(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs")), n)
	})
}
