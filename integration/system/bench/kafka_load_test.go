package bench

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The figures in the output of Kafka's tools. Each expression captures the count and the rate, or the mean latency.
var (
	producerTotal = regexp.MustCompile(`(?m)^(\d+) records sent, ([\d.]+) records/sec.* 99th`)
	// data.consumed.in.nMsg, and fetch.nMsg.sec, which leaves out the time to join the group.
	consumerTotal = regexp.MustCompile(`(?m)^\d{4}-(?:[^,]+, ){4}(\d+), (?:[^,]+, ){4}([\d.]+)$`)
	// nMsg.sec and data.consumed.in.nMsg, in that order.
	shareTotal  = regexp.MustCompile(`(?m)^\d{4}-(?:[^,]+, ){4}([\d.]+), (\d+), \d+$`)
	meanLatency = regexp.MustCompile(`Avg latency: ([\d.]+) ms`)
)

// kafkaLoad runs Kafka's performance tools against one system, with records of one size.
type kafkaLoad struct {
	*kafkaSystem
	tools   *harness.KafkaTools
	size    int
	topic   string // the topic that the producer writes, and the prefix of other names
	backlog string // the topic that the consumers read
	joined  bool   // the share group exists
}

func newKafkaLoad(b *testing.B, s *kafkaSystem, tools *harness.KafkaTools, size int) *kafkaLoad {
	l := &kafkaLoad{kafkaSystem: s, tools: tools, size: size, topic: harness.Name("bench"), backlog: fmt.Sprint("backlog-", size)}
	configs := map[string]*string{}
	if s.flush != nil {
		configs["flush.messages"] = s.flush
	}
	l.createTopic(b, l.topic, *partitions, configs)
	l.createTopic(b, l.topic+"-latency", 1, configs)
	l.createTopic(b, l.topic+"-franz", 1, configs)

	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: l.topic + "-share",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{
			Name:  "share.auto.offset.reset",
			Value: new("earliest"),
		}},
	}}

	resp, err := req.RequestWith(b.Context(), s.request)
	harness.Must(b, err)
	harness.Must(b, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
	return l
}

// createTopic reports whether the topic is new. It waits for the leaders: if Kafka refuses a producer's
// first batch and accepts the second, the producer retries the first until it times out.
func (s *kafkaSystem) createTopic(b *testing.B, name string, partitions int, configs map[string]*string) bool {
	_, err := s.admin.CreateTopic(b.Context(), int32(partitions), int16(len(s.processes)), configs, name)
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return false
	}
	harness.Must(b, err)
	wait.For(wait.Within(b, recoveryLimit), "all partitions of "+name+" have leaders", func() bool {
		ends, err := s.admin.ListEndOffsets(b.Context(), name)
		return err == nil && ends.Error() == nil && len(ends[name]) == partitions
	})
	return true
}

// tool runs a tool, and returns the numbers that total captures and the brokers' CPU time in microseconds.
func (l *kafkaLoad) tool(
	b *testing.B,
	total *regexp.Regexp,
	class string,
	records int,
	args ...string,
) (figures []float64, cpu float64) {
	syscall.Sync() // what an earlier run left in the page cache would delay the fsyncs of this one
	before := l.cpu()
	command := []string{"org.apache.kafka.tools." + class, "--num-records", strconv.Itoa(records)}
	if !slices.Contains(args, "--bootstrap-server") {
		command = append(command, "--bootstrap-server", l.bootstrap)
	}
	output := l.tools.Run(b, append(command, args...)...)
	cpu = float64((l.cpu() - before).Microseconds())
	match := total.FindStringSubmatch(output)

	if match == nil {
		b.Fatalf("%s at %s printed no result:\n%s", class, l.name, output)
	}

	for _, text := range match[1:] {
		figure, err := strconv.ParseFloat(text, 64)
		harness.Must(b, err)
		figures = append(figures, figure)
	}
	return figures, cpu
}

// result fails the benchmark if a tool has handled fewer records than it should.
func (l *kafkaLoad) result(b *testing.B, want int, got, rate, cpu float64) kafkaResult {
	if int(got) < want {
		b.Fatalf("the tool handled %.0f records at %s, want %d", got, l.name, want)
	}
	return kafkaResult{rate: rate, cpu: cpu / got}
}

func (l *kafkaLoad) produce(b *testing.B, records int) kafkaResult {
	return l.produceTo(b, l.topic, records)
}

func (l *kafkaLoad) produceTo(b *testing.B, topic string, records int) kafkaResult {
	figures, cpu := l.tool(b, producerTotal, "ProducerPerformance", records,
		"--topic", topic, "--record-size", strconv.Itoa(l.size), "--throughput", "-1")
	return l.result(b, records, figures[0], figures[1], cpu)
}

// produceWithFranz uses the client settings of `trivium bench kafka-produce`: no compression, and at most
// -outstanding unacknowledged records. The values are random capital letters, like those of Kafka's tool.
func (l *kafkaLoad) produceWithFranz(b *testing.B, records int) kafkaResult {
	return l.produceWithOptions(b, records, kgo.MaxBufferedRecords(*outstanding))
}

// produceWithDefaultBuffer is produceWithFranz with the client's own limit on unacknowledged records.
func (l *kafkaLoad) produceWithDefaultBuffer(b *testing.B, records int) kafkaResult {
	return l.produceWithOptions(b, records)
}

func (l *kafkaLoad) produceWithOptions(b *testing.B, records int, options ...kgo.Opt) kafkaResult {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(l.bootstrap), kgo.DefaultProduceTopic(l.topic+"-franz"),
		kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	harness.Must(b, err)
	defer client.Close()
	harness.Must(b, client.ProduceSync(b.Context(), &kgo.Record{}).FirstErr()) // connects and gets a producer ID

	const distinct = 4096
	letters := make([]byte, distinct*l.size)
	for i := range letters {
		letters[i] = byte('A' + rand.IntN(26))
	}

	var acknowledged atomic.Int64
	count := func(_ *kgo.Record, err error) {
		if err == nil {
			acknowledged.Add(1)
		}
	}

	syscall.Sync() // as in tool
	before, began := l.cpu(), time.Now()
	for i := range records {
		client.Produce(b.Context(), &kgo.Record{Value: letters[i%distinct*l.size:][:l.size]}, count)
	}
	harness.Must(b, client.Flush(b.Context()))

	got := float64(acknowledged.Load())
	return l.result(b, records, got, got/time.Since(began).Seconds(), float64((l.cpu() - before).Microseconds()))
}

// fillBacklog writes the topic that the consumers read, unless it exists, and returns its number of
// records. Kafka's two configurations share it, because flush.messages does not affect reads.
func (l *kafkaLoad) fillBacklog(b *testing.B) int {
	records := int(kafkaRunSeconds() * float64(min(1_000_000, 256<<20/l.size)))
	if l.createTopic(b, l.backlog, *partitions, nil) {
		l.produceTo(b, l.backlog, records)
	}
	return records
}

// consume reads from the start of the backlog as a new group.
func (l *kafkaLoad) consume(b *testing.B, records int) kafkaResult { return l.consumeWith(b, records) }

func (l *kafkaLoad) consumeOverTLS(b *testing.B, records int) kafkaResult {
	return l.consumeWith(b, records, "--bootstrap-server", l.secure.address, "--command-config", l.secure.clientConfig)
}

func (l *kafkaLoad) consumeWith(b *testing.B, records int, args ...string) kafkaResult {
	records = min(records, l.fillBacklog(b))
	args = append(args, "--topic", l.backlog, "--group", harness.Name("group"), "--timeout", "60000")
	figures, cpu := l.tool(b, consumerTotal, "ConsumerPerformance", records, args...)
	return l.result(b, records, figures[0], figures[1], cpu)
}

// shareConsume rewinds one share group for each run, because the tool's rate includes the time to
// join, and Kafka needs a heartbeat interval to set up a new group.
func (l *kafkaLoad) shareConsume(b *testing.B, records int) kafkaResult {
	records = min(records, l.fillBacklog(b))
	group := []string{"--topic", l.backlog, "--group", l.topic + "-share"}
	if l.joined {
		rewind := []string{
			"org.apache.kafka.tools.consumer.group.ShareGroupCommand",
			"--bootstrap-server",
			l.bootstrap,
			"--reset-offsets",
			"--to-earliest",
			"--execute",
		}
		l.tools.Run(b, append(rewind, group...)...)
	}

	if l.joined && l.flush != nil { // the first share group has created the topic of the acknowledgements
		altered, err := l.admin.AlterTopicConfigs(b.Context(),
			[]kadm.AlterConfig{{Name: "flush.messages", Value: l.flush}}, "__share_group_state")
		harness.Must(b, err)
		harness.Must(b, altered[0].Err)
	}

	figures, cpu := l.tool(b, shareTotal, "ShareConsumerPerformance", records, append(group, "--timeout", "60000")...)
	l.joined = true
	return l.result(b, records, figures[1], figures[0], cpu)
}

// roundTrips sends one record at a time and waits until a consumer has it.
func (l *kafkaLoad) roundTrips(b *testing.B, records int) kafkaResult {
	figures, cpu := l.tool(b, meanLatency, "EndToEndLatency", records,
		"--topic", l.topic+"-latency", "--record-size", fmt.Sprint(l.size), "--producer-acks", "all")
	return l.result(b, records, float64(records), 1000/figures[0], cpu)
}
