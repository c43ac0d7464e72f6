package bench

import (
	"fmt"
	"math/rand/v2"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	batchformat "github.com/trivium-mq/trivium/storage/record"
)

// singleRow is the replay of readings that have arrived in a batch each. It is measured only on one node, and at 100 bytes.
const (
	singleRow   = "Consume single messages"
	singleTopic = "single"
)

func singleReadings() int { return int(kafkaRunSeconds() * 450_000) }

func (l *kafkaLoad) consumeSingle(b *testing.B, _ int) kafkaResult {
	l.fillSingle(b)
	records := singleReadings()
	args := []string{"--topic", singleTopic, "--group", harness.Name("group"), "--timeout", "60000"}
	figures, cpu := l.tool(b, consumerTotal, "ConsumerPerformance", records, args...)
	return l.result(b, records, figures[0], figures[1], cpu)
}

// fillSingle writes the readings, unless their topic exists.
func (s *kafkaSystem) fillSingle(b *testing.B) {
	switch {
	case !s.createTopic(b, singleTopic, *partitions, nil):
	case s.node != nil:
		s.publishSingle(b)
	default:
		s.trivium.fillSingle(b)
		s.copySingle(b)
	}
}

// publishSingle publishes the readings to Trivium with QoS 2. That gives each a batch of its own, as waiting for each
// acknowledgement would, but much sooner. The restart then writes all of them to segments.
func (s *kafkaSystem) publishSingle(b *testing.B) {
	const (
		window  = 1000
		reading = `{"device":"sensor-%d","time":%d,"temperature":%.1f,"humidity":%d,"battery":%d,"status":"ok"}`
	)
	_, ch := s.node.DialAMQP(b)
	harness.Must(b, ch.QueueBind(singleTopic, "single.#", "amq.topic", false, nil))
	client := s.node.DialMQTT(b, "devices", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })

	var pending []mqtt.Token
	for i := range singleReadings() {
		device := rand.IntN(5000)
		body := fmt.Sprintf(reading, device, 1798000000000+2*i, 20+5*rand.Float64(), 40+rand.IntN(20), rand.IntN(100))
		pending = append(pending, client.Publish(fmt.Sprintf("single/%d/data", device), 2, false, body))
		if len(pending) == window || i == singleReadings()-1 {
			for _, token := range pending {
				harness.WaitToken(b, token)
			}
			pending = pending[:0]
		}
	}

	s.node.Stop()
	s.node.Run()
}

// copySingle gives Kafka the records that Trivium has stored, each in a batch of its own. A request may have only one batch
// for each partition.
func (s *kafkaSystem) copySingle(b *testing.B) {
	source := s.trivium.node.DialKafka(b, kgo.ConsumeTopics(singleTopic))
	records, err := harness.Records(b.Context(), source, singleReadings())
	harness.Must(b, err)
	source.Close()

	// In this version a request names its topic, and needs no ID.
	target := harness.Addresses{Kafka: s.bootstrap}.DialKafka(b, kgo.MaxVersions(kversion.V3_0_0())).SeedBrokers()[0]
	var requests errgroup.Group
	requests.SetLimit(32)
	for len(records) > 0 {
		topic := kmsg.ProduceRequestTopic{Topic: singleTopic}
		for i, r := range records[:min(len(records), *partitions)] {
			topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: int32(i), Records: batchOf(r)})
		}
		records = records[len(topic.Partitions):]

		requests.Go(func() error {
			req := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{topic}}
			resp, err := req.RequestWith(b.Context(), target)
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		})
	}
	harness.Must(b, requests.Wait())
}

func batchOf(r *kgo.Record) []byte {
	one := batchformat.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp.UnixMilli()}
	for _, h := range r.Headers {
		one.Headers = append(one.Headers, batchformat.Header{Key: h.Key, Value: h.Value})
	}

	var builder batchformat.Builder
	builder.Append(&one)
	return builder.Bytes()
}
