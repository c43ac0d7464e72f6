package bench

import (
	"cmp"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sys/unix"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

var (
	bridge      = flag.String("bridge", "", "the program of integration/bench/bridge")
	deviceCount = flag.Int("devices", 5000, "devices in BenchmarkStack")
)

// readingsName is the queue and the Kafka topic with the readings of all devices.
const readingsName = "readings"

// stack is the processes that carry readings from MQTT to AMQP and Kafka.
type stack struct {
	name string
	harness.Addresses
	parts []part
}

// part is one process of a stack.
type part struct {
	name string
	*harness.Process
	dir string // of its data; empty for none
}

// usage is what a process has used. memory and kept are levels, and the others are sums.
type usage struct {
	cpu                   time.Duration
	memory, written, kept int64 // bytes
}

func (p part) usage() usage {
	memory, _, _ := p.Memory()
	u := usage{cpu: p.CPU(), memory: memory, written: p.WrittenBytes()}
	if p.dir == "" {
		return u
	}

	_ = filepath.Walk(p.dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() { // a broker may delete a file meanwhile
			u.kept += dataBytes(path)
		}
		return nil
	})
	return u
}

// dataBytes returns the bytes of a file without its holes, which include preallocated space.
func dataBytes(path string) (sum int64) {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()

	for end := int64(0); ; {
		begin, err := f.Seek(end, unix.SEEK_DATA)
		if err != nil {
			return sum
		}
		if end, err = f.Seek(begin, unix.SEEK_HOLE); err != nil {
			return sum
		}
		sum += end - begin
	}
}

func declareReadings(b *testing.B, at harness.Addresses) *amqp.Channel {
	_, ch := at.DialAMQP(b)
	_, err := ch.QueueDeclare(readingsName, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	harness.Must(b, err)
	return ch
}

func startTriviumStack(b *testing.B) *stack {
	node := harness.Start(b, "--log-level", "warn")
	harness.Must(b, declareReadings(b, node.Addresses).QueueBind(readingsName, "sensors.#", "amq.topic", false, nil))
	return &stack{name: "Trivium", Addresses: node.Addresses, parts: []part{{"Trivium", &node.Process, node.Dir}}}
}

// startPeerStack starts the three brokers with their defaults, except that Mosquitto neither drops nor
// withholds the messages of the bridge.
func startPeerStack(b *testing.B) *stack {
	if *rabbitMQ == "" || *kafkaPrefix == "" || *bridge == "" {
		b.Skip("needs -rabbitmq, -kafka and -bridge")
	}
	mosquitto := harness.StartMosquitto(b, "persistence true", "max_inflight_messages 0", "max_queued_messages 0", "log_type error")
	rabbit := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: 1}).Nodes[0]
	kafka := harness.StartKafkaCluster(b, harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: 1}).Nodes[0]

	declareReadings(b, rabbit.Addresses)
	admin := kadm.NewClient(kafka.DialKafka(b))
	wait.NoError(b, "the Kafka topic", func() error {
		_, err := admin.CreateTopic(b.Context(), 1, 1, nil, readingsName)
		return err
	})

	copier := &harness.Process{Argv: []string{*bridge, "-mqtt", mosquitto.MQTT, "-amqp", rabbit.AMQP, "-kafka", kafka.Kafka, "-filter", "sensors/#", "-name", readingsName}}
	copier.Ready = func() bool { return strings.Contains(copier.Output(), "subscribed") }
	copier.KillOnCleanup(b)
	harness.Must(b, copier.Start())

	return &stack{
		name: "Three brokers and the bridge", Addresses: harness.Addresses{MQTT: mosquitto.MQTT, AMQP: rabbit.AMQP, Kafka: kafka.Kafka},
		parts: []part{
			{"Mosquitto", &mosquitto.Process, mosquitto.Dir}, {"RabbitMQ", &rabbit.Process, rabbit.Dir},
			{"Kafka", &kafka.Process, kafka.Dir}, {"Bridge", copier, ""},
		},
	}
}

// BenchmarkStack prints what the README's three uses cost in Trivium, and in Mosquitto, RabbitMQ and Kafka with
// a bridge. Only one of the two runs at a time.
func BenchmarkStack(b *testing.B) {
	length := time.Duration(cmp.Or(*runSeconds, 60) * float64(time.Second))
	var rows [][]string
	for _, start := range []struct {
		name string
		run  func(*testing.B) *stack
	}{{"Trivium", startTriviumStack}, {"peers", startPeerStack}} {
		if !selected(b, start.name) {
			continue
		}

		b.Run(start.name, func(b *testing.B) {
			s := start.run(b)
			f := newFleet(b, s.Addresses, *deviceCount)
			f.run(5000, length/3) // warms up the JVM and the Erlang VM
			f.replay()
			for _, rate := range []int{500, 5000} {
				rows = append(rows, s.measure(f, rate, length)...)
			}
		})
	}

	printHeader("Messages a second", "Process", "CPU, % of a core", "Memory, MiB", "Written, MiB", "Kept, MiB", "p50 ms", "p99 ms")
	for _, row := range rows {
		printRow(row...)
	}
}

// measure returns a row for the stack, and one for each of several processes. The CPU time includes the replay.
func (s *stack) measure(f *fleet, rate int, length time.Duration) (rows [][]string) {
	var before []usage
	for _, p := range s.parts {
		before = append(before, p.usage())
	}
	latencies := f.run(rate, length)
	f.replay()

	row := func(name string, u usage) []string {
		mebibytes := func(n int64) string { return fmt.Sprintf("%.1f", float64(n)/(1<<20)) }
		return []string{fmt.Sprint(rate), name, fmt.Sprintf("%.1f", 100*u.cpu.Seconds()/length.Seconds()), mebibytes(u.memory), mebibytes(u.written), mebibytes(u.kept)}
	}
	var total usage
	for i, p := range s.parts {
		now := p.usage()
		used := usage{now.cpu - before[i].cpu, now.memory, now.written - before[i].written, now.kept - before[i].kept}
		total = usage{total.cpu + used.cpu, total.memory + used.memory, total.written + used.written, total.kept + used.kept}
		if len(s.parts) > 1 {
			rows = append(rows, append(row(p.name, used), "", ""))
		}
	}

	percentile := func(p int) string { return fmt.Sprintf("%.2f", latencies[len(latencies)*p/100].Seconds()*1000) }
	return append(rows, append(row(s.name, total), percentile(50), percentile(99)))
}
