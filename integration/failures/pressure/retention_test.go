package pressure

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// TestRetentionIsAContract: the retention budget deletes the default replay history
// of a queue and nothing else. When retained data fills the disk, publishers are
// blocked and the data stays.
func TestRetentionIsAContract(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--data", smallVolume(t, "400m"), "--retention-budget", "1MiB")
	kafka := b.DialKafka(t)
	admin := kadm.NewClient(kafka)

	kept := []string{"stream", "age", "bytes"}
	for topic, configs := range map[string]map[string]*string{
		"forever":   {"retention.ms": kadm.StringPtr("-1")},
		"centuries": {"retention.ms": kadm.StringPtr("9000000000000"), "retention.bytes": kadm.StringPtr("9223372036854775807")},
		"week":      nil,
	} {
		_, err := admin.CreateTopic(t.Context(), 1, 1, configs, topic)
		harness.Must(t, err)
		harness.Must(t, kafka.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("m")}).FirstErr())
		kept = append(kept, topic)
	}

	p, body := newProducer(t, b.Addresses), harness.Incompressible(2<<20)
	harness.Must(t, p.ch.Qos(1, 0, false))
	for queue, args := range map[string]amqp.Table{
		"stream":  {"x-queue-type": "stream"},
		"age":     {"x-retention": "24h"},
		"bytes":   {"x-retention-bytes": int64(1 << 30)},
		"default": nil,
	} {
		_, err := p.ch.QueueDeclare(queue, true, false, false, false, args)
		harness.Must(t, err)
		confirmed(t, p.publish(t, queue, body))
		var consumerArgs amqp.Table
		if queue == "stream" {
			consumerArgs = amqp.Table{"x-stream-offset": "first"}
		}
		from, err := p.ch.Consume(queue, "", false, false, false, false, consumerArgs)
		harness.Must(t, err)
		drain(t, from, 1)
	}

	harness.Must(t, p.ch.Close())
	b.Stop()
	b.Run()

	p = newProducer(t, b.Addresses)
	admin = kadm.NewClient(b.DialKafka(t))
	t.Cleanup(b.Kill) // a blocked connection cannot close
	for sent, blocked := 0, false; !blocked; sent += len(body) {
		if sent > 400<<20 {
			t.Fatalf("published %d bytes, want connection.blocked before the volume is full", sent)
		}
		select {
		case <-p.publish(t, "week", body).Done():
		case <-p.blocked:
			blocked = true
		}
	}

	start := func(topic string) int64 {
		offsets, err := admin.ListStartOffsets(t.Context(), topic)
		harness.Must(t, err)
		harness.Must(t, offsets.Error())
		return offsets[topic][0].Offset
	}

	wait.Equal(t, "eviction of the default history", 1, func() int64 { return start("default") })
	for _, topic := range kept {
		if got := start(topic); got != 0 {
			t.Errorf("%s starts at offset %d, want 0", topic, got)
		}
	}
}
