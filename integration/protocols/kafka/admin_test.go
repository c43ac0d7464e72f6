package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// produceToEach writes one record, whose value is the partition number, to each partition.
func produceToEach(ctx context.Context, t *testing.T, at harness.Addresses, topic string, partitions int32) {
	t.Helper()
	producer := at.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for p := range partitions {
		produce(ctx, t, producer, &kgo.Record{Topic: topic, Partition: p, Value: fmt.Append(nil, p)})
	}
}

// wantValues receives len(want) one-digit values and compares them with want, in any order.
func wantValues(t *testing.T, who, want string, next func() []byte) {
	t.Helper()
	var got []byte
	for range want {
		got = append(got, next()...)
	}
	slices.Sort(got)

	if string(got) != want {
		t.Errorf("%s received records of partitions %s, want %s", who, got, want)
	}
}

// Connected AMQP, MQTT and Kafka consumers, idle share groups and AMQP publishers all use
// added partitions, which survive a crash.
func TestCreatePartitionsReachesExistingConsumers(t *testing.T) {
	t.Parallel()
	b, ctx := harness.Start(t), limited(t)

	const topic = "grown"
	adm := admin(t, b.Addresses)
	_, err := adm.CreateTopic(ctx, 1, 1, nil, topic)
	must(t, err)
	_, ch := b.DialAMQP(t)

	for _, queue := range []string{topic, "$share/active/" + topic, "$share/idle/" + topic} {
		harness.Declare(t, ch, queue)
	}
	fromAMQP, err := ch.Consume("$share/active/"+topic, "", true, false, false, false, nil)
	must(t, err)
	fromMQTT := make(chan []byte, 100)
	harness.WaitToken(t, b.DialMQTT(t, "m").Subscribe("$share/m/"+topic, 1, func(_ mqtt.Client, m mqtt.Message) {
		fromMQTT <- m.Payload()
	}))
	member := b.DialKafka(t, kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic),
		kgo.MetadataMaxAge(100*time.Millisecond), kgo.HeartbeatInterval(100*time.Millisecond))
	produceToEach(ctx, t, b.Addresses, topic, 1)
	consume(ctx, t, member, 1)
	must(t, member.CommitUncommittedOffsets(ctx))

	grown, err := adm.UpdatePartitions(ctx, 3, topic)
	must(t, errors.Join(err, grown.Error()))
	produceToEach(ctx, t, b.Addresses, topic, 3)
	wantValues(t, "AMQP", "0012", func() []byte { return harness.Receive(t, fromAMQP).Body })
	wantValues(t, "MQTT", "0012", func() []byte { return harness.Receive(t, fromMQTT) })
	records := consume(ctx, t, member, 3)
	wantValues(t, "Kafka", "012", func() (value []byte) { value, records = records[0].Value, records[1:]; return value })
	member.Close()

	must(t, ch.Confirm(false))
	for i := range 20 {
		harness.PublishConfirmed(t, ch, "", topic, amqp.Publishing{
			Body:    []byte("x"),
			Headers: amqp.Table{"x-kafka-key": fmt.Sprint(i)},
		})
	}

	b.Kill()
	b.Run()
	ends, err := admin(t, b.Addresses).ListEndOffsets(ctx, topic)
	must(t, errors.Join(err, ends.Error()))
	if len(ends[topic]) != 3 || ends[topic][1].Offset < 2 || ends[topic][2].Offset < 2 {
		t.Errorf("after a restart: got end offsets %v, want 3 partitions that all have AMQP messages", ends[topic])
	}

	_, ch = b.DialAMQP(t)
	idle, err := ch.Consume("$share/idle/"+topic, "", true, false, false, false, nil)
	must(t, err)
	wantValues(t, "the idle group", "0012"+strings.Repeat("x", 20), func() []byte { return harness.Receive(t, idle).Body })
}

// The length limit of a queue covers added partitions, and a topic that was created as a
// queue cannot grow.
func TestCreatePartitionsOnQueues(t *testing.T) {
	t.Parallel()
	ctx, adm := limited(t), admin(t, shared)
	_, ch := shared.DialAMQP(t)
	queue, topic := harness.Name("queue"), harness.Name("topic")
	harness.Declare(t, ch, queue)
	grown, err := adm.UpdatePartitions(ctx, 2, queue)
	must(t, err)

	if !errors.Is(grown.Error(), kerr.PolicyViolation) {
		t.Errorf("growing a queue: got %v, want POLICY_VIOLATION", grown.Error())
	}

	_, err = adm.CreateTopic(ctx, 1, 1, nil, topic)
	must(t, err)
	_, err = ch.QueueDeclare(topic, true, false, false, false, amqp.Table{
		"x-max-length":  2,
		"x-overflow":    "reject-publish",
		"x-message-ttl": 600_000,
	})
	must(t, err)
	grown, err = adm.UpdatePartitions(ctx, 2, topic)
	must(t, errors.Join(err, grown.Error()))
	produceToEach(ctx, t, shared, topic, 2)
	c := dialRaw(t, shared.Kafka)

	if got := c.produce(topic, 1, makeBatch(0, "x")); got.ErrorCode == 0 {
		t.Errorf("produce to the new partition of a full queue: got offset %d, want an error", got.BaseOffset)
	}

	deliveries, err := ch.Consume(topic, "", true, false, false, false, nil)
	must(t, err)
	wantValues(t, "AMQP", "01", func() []byte { return harness.Receive(t, deliveries).Body })
}

// Priorities apply within an added partition.
func TestCreatePartitionsOnPriorityQueue(t *testing.T) {
	t.Parallel()
	ctx := limited(t)
	adm := admin(t, shared)
	topic := harness.Name("topic")
	_, err := adm.CreateTopic(ctx, 1, 1, nil, topic)
	must(t, err)
	_, ch := shared.DialAMQP(t)
	_, err = ch.QueueDeclare(topic, true, false, false, false, amqp.Table{"x-max-priority": 5})
	must(t, err)
	producer := shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	send := func(partition int32, priority string) {
		produce(ctx, t, producer, &kgo.Record{
			Topic:     topic,
			Partition: partition,
			Value:     []byte(priority),
			Headers:   []kgo.RecordHeader{{Key: "priority", Value: []byte(priority)}},
		})
	}

	send(0, "2")
	grown, err := adm.UpdatePartitions(ctx, 2, topic)
	must(t, errors.Join(err, grown.Error()))
	producer = shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	send(1, "1")
	send(1, "3")
	deliveries, err := ch.Consume(topic, "", true, false, false, false, nil)
	must(t, err)
	got := ""
	for range 3 {
		got += string(harness.Receive(t, deliveries).Body)
	}

	if strings.Replace(got, "2", "", 1) != "31" {
		t.Errorf("got priorities %s, want 3 before 1, and 2 from the other partition", got)
	}
}

// Only the first batch of a response may exceed max_bytes or partition_max_bytes (KIP-74).
func TestFetchStaysWithinMaxBytes(t *testing.T) {
	t.Parallel()
	topic := harness.Name("topic")
	_, err := admin(t, shared).CreateTopic(limited(t), 3, 1, nil, topic)
	must(t, err)
	c := dialRaw(t, shared.Kafka)
	large, small := makeBatch(0, strings.Repeat("x", 9000)), makeBatch(0, "x")
	for p, batch := range [][]byte{large, large, small} {
		if code := c.produce(topic, int32(p), batch).ErrorCode; code != 0 {
			t.Fatalf("produce: %v", kerr.ErrorForCode(code))
		}
	}

	// A follower reads a first batch beyond the limits into a buffer that fetches share, so nothing may follow it.
	afterOversized := len(small)
	if harness.ThroughFollower() {
		afterOversized = 0
	}

	for _, test := range []struct {
		total, each int32
		want        []int
	}{
		{10_000, 1 << 20, []int{len(large), 0, len(small)}},
		{1, 1 << 20, []int{len(large), 0, 0}},
		{1 << 20, 1000, []int{len(large), 0, afterOversized}},
		{int32(2 * len(large)), 1 << 20, []int{len(large), len(large), 0}},
	} {
		req := &kmsg.FetchRequest{
			Version:   4,
			ReplicaID: -1,
			MinBytes:  1,
			MaxBytes:  test.total,
			Topics:    []kmsg.FetchRequestTopic{{Topic: topic}},
		}

		for p := range int32(3) {
			req.Topics[0].Partitions = append(req.Topics[0].Partitions,
				kmsg.FetchRequestTopicPartition{Partition: p, PartitionMaxBytes: test.each})
		}

		var got []int
		for _, p := range c.request(req).(*kmsg.FetchResponse).Topics[0].Partitions {
			got = append(got, len(p.RecordBatches))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("max_bytes %d, partition_max_bytes %d: got %v bytes, want %v", test.total, test.each, got, test.want)
		}
	}
}
