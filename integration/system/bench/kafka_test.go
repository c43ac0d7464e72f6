package bench

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var (
	kafkaPrefix = flag.String("kafka", "", "directory of the Apache Kafka to compare with")
	warmup      = flag.Duration("warmup", 10*time.Second,
		"time per node for which Kafka runs each tool of BenchmarkKafka before runs count")
	partitions = flag.Int("partitions", 6, "partitions of a topic in BenchmarkKafka")
)

// kafkaProperties shorten the time that Kafka takes to assign partitions, which is not what the rows
// measure, and the time until a deleted topic frees the disk.
var kafkaProperties = []string{
	"group.initial.rebalance.delay.ms=0", "group.share.assignment.interval.ms=0",
	"group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500", "log.segment.delete.delay.ms=0",
}

// kafkaSystem is a running cluster with one configuration of its topics. Kafka's two configurations
// share their processes, so that both are equally warm.
type kafkaSystem struct {
	name      string
	bootstrap string
	secure    *kafkaTLS // nil in a cluster
	admin     *kadm.Client
	request   kmsg.Requestor
	processes []*harness.Process
	flush     *string         // flush.messages of Kafka's topics; nil for Trivium
	node      *harness.Broker // nil for Kafka and in a cluster
	trivium   *kafkaSystem    // the system that Kafka is compared with
	// warmups holds the time for which each tool must still run, by row. Kafka's JVMs compile their code
	// meanwhile, and share the cores to do so.
	warmups map[string]time.Duration
}

// kafkaRow is one of Kafka's performance tools, or another client. Its run returns the figure for a number of records.
type kafkaRow struct {
	title string
	first int // records in the first run; the later ones are sized by its rate
	run   func(l *kafkaLoad, b *testing.B, records int) kafkaResult
}

type kafkaResult struct {
	rate float64 // records, or round trips, per second
	cpu  float64 // of all brokers, in microseconds per record
}

// latencyRow is the row whose figure is a time, not a rate.
const latencyRow = "End-to-end latency"

// tlsRow is the row that is measured only on one node.
const tlsRow = "Consume over TLS"

var kafkaRows = []kafkaRow{
	{"Produce", 10_000, (*kafkaLoad).produce},
	{"Produce with franz-go", 10_000, (*kafkaLoad).produceWithFranz},
	{"Produce with franz-go's default buffer", 100_000, (*kafkaLoad).produceWithDefaultBuffer},
	{"Consume", 50_000, (*kafkaLoad).consume},
	{singleRow, 0, (*kafkaLoad).consumeSingle},
	{tlsRow, 50_000, (*kafkaLoad).consumeOverTLS},
	{"Share consume", 20_000, (*kafkaLoad).shareConsume},
	{latencyRow, 200, (*kafkaLoad).roundTrips},
}

func kafkaRunSeconds() float64 { return cmp.Or(*runSeconds, 2) }

// BenchmarkKafka runs Kafka's performance tools against one node of Trivium, of Kafka with its defaults and of
// Kafka with flush.messages=1, or against Trivium and -baseline. The tools have their default settings, and share one JVM.
func BenchmarkKafka(b *testing.B) { compareWithKafka(b, 1) }

// BenchmarkKafkaCluster is BenchmarkKafka for three nodes.
func BenchmarkKafkaCluster(b *testing.B) { compareWithKafka(b, 3) }

func compareWithKafka(b *testing.B, nodes int) {
	if *kafkaPrefix == "" && *baseline == "" {
		b.Fatal("-kafka does not name an installation")
	}
	tools := harness.StartKafkaTools(b, "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC")

	var systems []*kafkaSystem
	for _, size := range []struct {
		title string
		bytes int
	}{{"100 B", 100}, {"1 KiB", 1024}} {
		var loads []*kafkaLoad
		for _, row := range kafkaRows {
			title := row.title + ", " + size.title
			needsOneNode := row.title == tlsRow || row.title == singleRow
			if !selected(b, title) || (needsOneNode && nodes > 1) || (row.title == singleRow && size.bytes != 100) {
				continue
			}
			if systems == nil {
				systems = startKafkaSystems(b, nodes)
			}
			for _, s := range systems[len(loads):] {
				loads = append(loads, newKafkaLoad(b, s, tools, size.bytes))
			}
			measureKafkaRow(b, title, row, loads)
		}
		for _, l := range loads {
			_, err := l.admin.DeleteTopics(b.Context(), l.topic, l.topic+"-latency", l.topic+"-franz", l.backlog)
			harness.Must(b, err)
		}
	}
}

func startKafkaSystems(b *testing.B, nodes int) []*kafkaSystem {
	ours := startTriviumSystem(b, results.Trivium, harness.Binary(b), nodes)
	if *baseline != "" {
		return []*kafkaSystem{ours, startTriviumSystem(b, results.Baseline, *baseline, nodes)}
	}

	config := harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: nodes, Properties: kafkaProperties}
	defaults := &kafkaSystem{name: results.Kafka, flush: new("9223372036854775807"), trivium: ours}
	if nodes == 1 {
		defaults.secure = newKafkaTLS(b)
		config.Listener = defaults.secure.kafkaListener
	}

	c := harness.StartKafkaCluster(b, config)
	for _, n := range c.Nodes {
		defaults.processes = append(defaults.processes, &n.Process)
	}
	defaults.connect(b, c.Nodes[0].Addresses)
	synced := *defaults
	synced.name, synced.flush = "Kafka with fsync", new("1")
	defaults.warmups = map[string]time.Duration{}
	for _, row := range kafkaRows {
		defaults.warmups[row.title] = *warmup * time.Duration(nodes)
	}
	return []*kafkaSystem{ours, defaults, &synced}
}

func startTriviumSystem(b *testing.B, name, bin string, nodes int) *kafkaSystem {
	s := &kafkaSystem{name: name}
	if nodes == 1 {
		s.secure = newKafkaTLS(b)
		node := harness.StartBinary(b, bin, s.secure.triviumFlags()...)
		s.node = node
		s.processes = append(s.processes, &node.Process)
		s.connect(b, node.Addresses)
		return s
	}

	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: nodes, Guest: true, Binary: bin})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	for _, n := range c.Nodes {
		s.processes = append(s.processes, &n.Process)
	}
	s.connect(b, c.Nodes[0].Addresses)
	return s
}

// connect waits until the system has stored a record on all nodes.
func (s *kafkaSystem) connect(b *testing.B, at harness.Addresses) {
	client := at.DialKafka(b, kgo.MetadataMinAge(50*time.Millisecond), kgo.UnknownTopicRetries(-1))
	s.bootstrap, s.admin, s.request = at.Kafka, kadm.NewClient(client), client
	wait.NoError(wait.Within(b, recoveryLimit), s.name+" creates a topic", func() error {
		_, err := s.admin.CreateTopic(b.Context(), 1, int16(len(s.processes)), nil, "first")
		return err
	})
	harness.Must(b, client.ProduceSync(b.Context(), &kgo.Record{Topic: "first"}).FirstErr())
}

func (s *kafkaSystem) cpu() (total time.Duration) {
	for _, p := range s.processes {
		total += p.CPU()
	}
	return total
}

// measureKafkaRow warms up each load, and records its later runs.
func measureKafkaRow(b *testing.B, title string, row kafkaRow, loads []*kafkaLoad) {
	rates := make([]float64, len(loads))
	run := func(i int, phase string) kafkaResult {
		r := row.run(loads[i], b, max(int(rates[i]*kafkaRunSeconds()), row.first))
		rates[i] = r.rate
		if testing.Verbose() {
			fmt.Printf("%s, %s, %s: %+v\n", title, loads[i].name, phase, r)
		}
		return r
	}

	for i, l := range slices.Backward(loads) {
		run(i, "first") // it may write the backlog or set up a group
		until := time.Now().Add(l.warmups[row.title])
		delete(l.warmups, row.title)
		run(i, "warm-up")
		for time.Now().Before(until) {
			run(i, "warm-up")
		}
	}

	alternate(len(loads), func(i int) {
		r := run(i, "counted")
		figures := results.Figures{results.Rate: r.rate, results.CPUPerMessage: r.cpu}
		if row.title == latencyRow {
			figures = results.Figures{results.MeanLatency: 1000 / r.rate, results.CPUPerMessage: r.cpu}
		}
		record(b, title, loads[i].name, figures)
	})
}
