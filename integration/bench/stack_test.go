package bench

import (
	"cmp"
	"crypto/tls"
	"flag"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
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
	tls   *tls.Config // of the devices; nil for none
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
	calls                 float64 // system calls per message; NaN if unknown
	memory, written, kept int64   // bytes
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

func bindReadings(b *testing.B, at harness.Addresses) {
	harness.Must(b, declareReadings(b, at).QueueBind(readingsName, "sensors.#", "amq.topic", false, nil))
}

func singleNodeStack(b *testing.B, name string, node *harness.Broker) *stack {
	bindReadings(b, node.Addresses)
	return &stack{name: name, Addresses: node.Addresses, parts: []part{{name, &node.Process, node.Dir}}}
}

func startTriviumStack(b *testing.B) *stack {
	return singleNodeStack(b, "Trivium", harness.Start(b, "--log-level", "warn"))
}

func startBaselineStack(b *testing.B) *stack {
	if *baseline == "" {
		b.Skip("needs -baseline")
	}
	return singleNodeStack(b, "Baseline", harness.StartBinary(b, *baseline, "--log-level", "warn"))
}

// startTLSStack starts one node to which the devices connect with TLS.
func startTLSStack(b *testing.B) *stack {
	authority := harness.NewAuthority(b)
	node, secure := harness.StartSecure(b, authority, "--log-level", "warn")
	s := singleNodeStack(b, "Trivium with TLS", node)
	s.MQTT = secure.MQTT
	s.tls = authority.Trust()
	return s
}

// startClusterStack starts three nodes. All clients connect to the first.
func startClusterStack(b *testing.B) *stack {
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	s := &stack{name: "Trivium on three nodes", Addresses: c.Nodes[0].Addresses}
	bindReadings(b, s.Addresses)
	for _, n := range c.Nodes {
		s.parts = append(s.parts, part{fmt.Sprint("Node ", n.ID), &n.Process, n.Dir})
	}
	return s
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
// a bridge. Trivium runs as one node, as three, with TLS, and as the build that -baseline names. Only one
// stack runs at a time.
func BenchmarkStack(b *testing.B) {
	length := time.Duration(cmp.Or(*runSeconds, 60) * float64(time.Second))
	var rows [][]string
	for _, start := range []struct {
		name string
		run  func(*testing.B) *stack
	}{
		{"Trivium", startTriviumStack}, {"baseline", startBaselineStack}, {"peers", startPeerStack},
		{"cluster", startClusterStack}, {"TLS", startTLSStack},
	} {
		if !selected(b, start.name) {
			continue
		}

		b.Run(start.name, func(b *testing.B) {
			s := start.run(b)
			f := newFleet(b, s.Addresses, s.tls, *deviceCount)
			f.run(5000, length/3) // warms up the JVM and the Erlang VM
			f.replay()
			for _, rate := range []int{500, 5000} {
				rows = append(rows, s.measure(f, rate, length)...)
			}
		})
	}

	printHeader("Messages a second", "Process", "CPU, % of a core", "System calls per message", "Memory, MiB", "Written, MiB", "Kept, MiB", "p50 ms", "p99 ms")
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

	var after []usage
	for _, p := range s.parts {
		after = append(after, p.usage())
	}
	calls := s.callsPerMessage(f, rate, length/10)

	row := func(name string, u usage) []string {
		mebibytes := func(n int64) string { return fmt.Sprintf("%.1f", float64(n)/(1<<20)) }
		cpu := fmt.Sprintf("%.1f", 100*u.cpu.Seconds()/length.Seconds())
		return []string{fmt.Sprint(rate), name, cpu, fmt.Sprintf("%.1f", u.calls), mebibytes(u.memory), mebibytes(u.written), mebibytes(u.kept)}
	}
	var total usage
	for i, p := range s.parts {
		now := after[i]
		used := usage{now.cpu - before[i].cpu, calls[i], now.memory, now.written - before[i].written, now.kept - before[i].kept}
		total = usage{total.cpu + used.cpu, total.calls + used.calls, total.memory + used.memory, total.written + used.written, total.kept + used.kept}
		if len(s.parts) > 1 {
			rows = append(rows, append(row(p.name, used), "", ""))
		}
	}

	percentile := func(p int) string { return fmt.Sprintf("%.2f", latencies[len(latencies)*p/100].Seconds()*1000) }
	return append(rows, append(row(s.name, total), percentile(50), percentile(99)))
}

// callsPerMessage counts the system calls of each part in a run of its own, because counting costs CPU time.
func (s *stack) callsPerMessage(f *fleet, rate int, length time.Duration) (calls []float64) {
	var counters []func() float64
	for _, p := range s.parts {
		counters = append(counters, countSystemCalls(f.b, p.PID()))
	}

	messages := len(f.run(rate, max(length, 2*time.Second)))
	for _, stop := range counters {
		calls = append(calls, stop()/float64(messages))
	}
	f.replay()
	return calls
}

// countSystemCalls counts the system calls of a process until stop is called. The result is NaN if perf is
// missing or not permitted. strace would slow the process, and so change the number.
func countSystemCalls(b *testing.B, pid int) (stop func() float64) {
	var output strings.Builder
	perf := exec.CommandContext(b.Context(), "perf", "stat", "-x", ",", "-e", "raw_syscalls:sys_enter", "-p", strconv.Itoa(pid))
	perf.Stderr = &output
	if perf.Start() != nil {
		return math.NaN
	}
	<-time.After(300 * time.Millisecond) // perf does not report that it has attached

	return func() float64 {
		_ = perf.Process.Signal(syscall.SIGINT) // it may have failed already
		_ = perf.Wait()                         // it ends with that signal
		count, _, _ := strings.Cut(strings.TrimSpace(output.String()), ",")
		n, err := strconv.ParseFloat(count, 64)
		if err != nil {
			return math.NaN()
		}
		return n
	}
}
