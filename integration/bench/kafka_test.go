package bench

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

var (
	kafkaPrefix = flag.String("kafka", "", "directory of the Apache Kafka to compare with")
	warmup      = flag.Duration("warmup", 30*time.Second, "time per node for which Kafka runs each tool of BenchmarkKafka before runs count")
	partitions  = flag.Int("partitions", 6, "partitions of a topic in BenchmarkKafka")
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
	admin     *kadm.Client
	request   kmsg.Requestor
	processes []*harness.Process
	startup   time.Duration // from the start of the processes until the first record is acknowledged
	flush     *string       // flush.messages of Kafka's topics; nil for Trivium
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
	rate    float64 // records, or round trips, per second
	records int     // that the brokers handled
	cpu     float64 // of all brokers, in microseconds per record
}

var kafkaRows = []kafkaRow{
	{"produce", 10_000, (*kafkaLoad).produce},
	{"produce with franz-go to one partition", 10_000, (*kafkaLoad).produceWithFranz},
	{"consume", 50_000, (*kafkaLoad).consume},
	{"share consume", 20_000, (*kafkaLoad).shareConsume},
	{"end-to-end latency", 200, (*kafkaLoad).roundTrips},
}

func kafkaRunSeconds() float64 { return cmp.Or(*runSeconds, 5) }

// BenchmarkKafka prints the medians of alternating runs of Kafka's performance tools against Trivium,
// Kafka with its defaults and Kafka with flush.messages=1, or against Trivium and -baseline.
// The tools have their default settings, and share one JVM.
func BenchmarkKafka(b *testing.B) {
	if *kafkaPrefix == "" && *baseline == "" {
		b.Skip("-kafka does not name an installation")
	}
	tools := harness.StartKafkaTools(b, "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC")
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint(nodes), func(b *testing.B) { compareWithKafka(b, tools, nodes) })
	}
}

func compareWithKafka(b *testing.B, tools *harness.KafkaTools, nodes int) {
	var systems []*kafkaSystem
	for _, size := range []struct {
		title string
		bytes int
	}{{"100 B", 100}, {"1 KiB", 1024}} {
		var loads []*kafkaLoad
		for _, row := range kafkaRows {
			title := fmt.Sprintf("%s, %s, %s", map[int]string{1: "One node", 3: "Three nodes"}[nodes], row.title, size.title)
			if !selected(b, title) {
				continue
			}
			if systems == nil {
				systems = startKafkaSystems(b, nodes)
				printKafkaHeader(systems)
			}
			for _, s := range systems[len(loads):] {
				loads = append(loads, newKafkaLoad(b, s, tools, size.bytes))
			}
			printKafkaRow(title, row, measureKafkaRow(b, title, row, loads))
		}
		for _, l := range loads {
			_, err := l.admin.DeleteTopics(b.Context(), l.topic, l.topic+"-latency", l.topic+"-franz", l.backlog)
			harness.Must(b, err)
		}
	}
	if systems != nil {
		printFootprint(nodes, systems[0], systems[1])
	}
}

func startKafkaSystems(b *testing.B, nodes int) []*kafkaSystem {
	ours := startTriviumSystem(b, "Trivium", harness.Binary(b), nodes)
	if *baseline != "" {
		return []*kafkaSystem{ours, startTriviumSystem(b, "baseline", *baseline, nodes)}
	}
	c := harness.NewKafkaCluster(b, harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: nodes, Properties: kafkaProperties})
	began := time.Now()
	harness.Must(b, c.Run())
	defaults := &kafkaSystem{name: "Kafka", flush: new("9223372036854775807")}
	for _, n := range c.Nodes {
		defaults.processes = append(defaults.processes, &n.Process)
	}
	defaults.connect(b, c.Nodes[0].Addresses, began)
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
	began := time.Now()
	if nodes == 1 {
		node := harness.StartBinary(b, bin)
		s.processes = append(s.processes, &node.Process)
		s.connect(b, node.Addresses, began)
		return s
	}
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: nodes, Guest: true, Binary: bin})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	for _, n := range c.Nodes {
		s.processes = append(s.processes, &n.Process)
	}
	s.connect(b, c.Nodes[0].Addresses, began)
	return s
}

// connect waits until the system, whose processes started at began, has stored a record on all nodes.
func (s *kafkaSystem) connect(b *testing.B, at harness.Addresses, began time.Time) {
	client := at.DialKafka(b, kgo.MetadataMinAge(50*time.Millisecond), kgo.UnknownTopicRetries(-1))
	s.bootstrap, s.admin, s.request = at.Kafka, kadm.NewClient(client), client
	wait.NoError(wait.Within(b, recoveryLimit), s.name+" creates a topic", func() error {
		_, err := s.admin.CreateTopic(b.Context(), 1, int16(len(s.processes)), nil, "first")
		return err
	})
	harness.Must(b, client.ProduceSync(b.Context(), &kgo.Record{Topic: "first"}).FirstErr())
	s.startup = time.Since(began)
}

func (s *kafkaSystem) cpu() (total time.Duration) {
	for _, p := range s.processes {
		total += p.CPU()
	}
	return total
}

// measureKafkaRow warms up each load, and returns the results of its later runs. The system that goes
// first changes with each round.
func measureKafkaRow(b *testing.B, title string, row kafkaRow, loads []*kafkaLoad) [][]kafkaResult {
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
	results := make([][]kafkaResult, len(loads))
	for round := range *runs {
		for turn := range loads {
			i := (round + turn) % len(loads)
			results[i] = append(results[i], run(i, "counted"))
		}
	}
	return results
}

func printKafkaHeader(systems []*kafkaSystem) {
	columns := []string{"Scenario"}
	var names []string
	for _, s := range systems {
		names = append(names, s.name)
	}
	columns = append(columns, names...)
	for _, name := range names[1:] {
		columns = append(columns, "Ratio to "+name)
	}
	printHeader(append(columns, "Brokers' CPU µs per message, "+strings.Join(names, " / "))...)
}

// printKafkaRow prints a row in which a ratio above 1 means that Trivium is faster.
func printKafkaRow(title string, row kafkaRow, results [][]kafkaResult) {
	rate := func(r kafkaResult) float64 { return r.rate }
	var figures, ratios, cpu []string
	for i, list := range results {
		figure := fmt.Sprintf("%.0f msg/s", median(list, rate))
		if strings.Contains(row.title, "latency") {
			figure = fmt.Sprintf("%.2f ms", 1000/median(list, rate))
		}
		figures = append(figures, figure)
		if i > 0 {
			ratios = append(ratios, fmt.Sprintf("%.2f", median(results[0], rate)/median(list, rate)))
		}
		cpu = append(cpu, fmt.Sprintf("%.2f", median(list, func(r kafkaResult) float64 { return r.cpu })))
	}
	printRow(slices.Concat([]string{title}, figures, ratios, []string{strings.Join(cpu, " / ")})...)
}

func printFootprint(nodes int, systems ...*kafkaSystem) {
	printHeader(fmt.Sprint("Nodes: ", nodes), "Start until the first record is stored", "Largest RSS of a node, at the end", "At its peak")
	for _, s := range systems {
		var now, peak int64
		for _, p := range s.processes {
			n, high, _ := p.Memory()
			now, peak = max(now, n), max(peak, high)
		}
		printRow(s.name, fmt.Sprintf("%.2f s", s.startup.Seconds()), fmt.Sprint(now>>20, " MiB"), fmt.Sprint(peak>>20, " MiB"))
	}
}
