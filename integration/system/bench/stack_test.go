package bench

import (
	"cmp"
	"crypto/tls"
	"flag"
	"fmt"
	"math"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var (
	bridge      = flag.String("bridge", "", "the program of integration/system/bench/bridge")
	deviceCount = flag.Int("devices", 5000, "devices in BenchmarkStack")
	lowRateOnly = flag.Bool("low-rate-only", false, "leave out 5,000 readings a second in BenchmarkStack")
)

// readingsName is the queue and the Kafka topic with the readings of all devices.
const readingsName = "readings"

// stack is the processes that carry readings from MQTT to AMQP and Kafka.
type stack struct {
	harness.Addresses
	parts []part
	tls   *tls.Config // of the devices; nil for none
}

// part is one process of a stack.
type part struct {
	name string
	*harness.Process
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

func singleNodeStack(b *testing.B, node *harness.Broker) *stack {
	bindReadings(b, node.Addresses)
	return &stack{Addresses: node.Addresses, parts: []part{{Process: &node.Process}}}
}

func startTriviumStack(b *testing.B) *stack {
	return singleNodeStack(b, harness.Start(b, "--log-level", "warn"))
}

func startBaselineStack(b *testing.B) *stack {
	return singleNodeStack(b, harness.StartBinary(b, *baseline, "--log-level", "warn"))
}

// startTLSStack starts one node to which the devices connect with TLS.
func startTLSStack(b *testing.B) *stack {
	authority := harness.NewAuthority(b)
	node, secure := harness.StartSecure(b, authority, "--log-level", "warn")
	s := singleNodeStack(b, node)
	s.MQTT = secure.MQTT
	s.tls = authority.Trust()
	return s
}

// startClusterStack starts three nodes. All clients connect to the first.
func startClusterStack(b *testing.B) *stack {
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	s := &stack{Addresses: c.Nodes[0].Addresses}
	bindReadings(b, s.Addresses)
	for _, n := range c.Nodes {
		s.parts = append(s.parts, part{fmt.Sprint("Node ", n.ID), &n.Process})
	}
	return s
}

// startPeerStack starts the three brokers with their defaults, except that Mosquitto neither drops nor
// withholds the messages of the bridge.
func startPeerStack(b *testing.B) *stack {
	if *rabbitMQ == "" || *kafkaPrefix == "" || *bridge == "" {
		b.Fatal("needs -rabbitmq, -kafka and -bridge")
	}
	mosquitto := harness.StartMosquitto(b, "persistence true",
		"max_inflight_messages 0", "max_queued_messages 0", "log_type error")
	rabbit := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: 1}).Nodes[0]
	kafka := harness.StartKafkaCluster(b, harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: 1}).Nodes[0]

	declareReadings(b, rabbit.Addresses)
	admin := kadm.NewClient(kafka.DialKafka(b))
	wait.NoError(b, "the Kafka topic", func() error {
		_, err := admin.CreateTopic(b.Context(), 1, 1, nil, readingsName)
		return err
	})

	copier := &harness.Process{
		Argv: []string{
			*bridge, "-mqtt", mosquitto.MQTT, "-amqp", rabbit.AMQP,
			"-kafka", kafka.Kafka, "-filter", "sensors/#", "-name", readingsName,
		},
	}

	copier.Ready = func() bool { return strings.Contains(copier.Output(), "subscribed") }
	copier.KillOnCleanup(b)
	harness.Must(b, copier.Start())

	return &stack{
		Addresses: harness.Addresses{MQTT: mosquitto.MQTT, AMQP: rabbit.AMQP, Kafka: kafka.Kafka},
		parts: []part{
			{results.Mosquitto, &mosquitto.Process},
			{results.RabbitMQ, &rabbit.Process},
			{results.Kafka, &kafka.Process},
			{"Bridge", copier},
		},
	}
}

// stackKind is a way to start a stack.
type stackKind struct {
	name  string
	start func(*testing.B) *stack
}

// BenchmarkStack measures what the README's three uses cost in one node, and in Mosquitto, RabbitMQ and Kafka with
// a bridge, or in the build that -baseline names.
func BenchmarkStack(b *testing.B) {
	peer := stackKind{"Three brokers and a bridge", startPeerStack}
	if *baseline != "" {
		peer = stackKind{results.Baseline, startBaselineStack}
	}
	compareStacks(b, stackKind{results.Trivium, startTriviumStack}, peer)
}

// BenchmarkStackVariants is BenchmarkStack for Trivium with TLS and on three nodes.
func BenchmarkStackVariants(b *testing.B) {
	compareStacks(b, stackKind{"Trivium with TLS", startTLSStack}, stackKind{"Trivium on three nodes", startClusterStack})
}

// compareStacks starts a new stack for each run. Only one is running at a time.
func compareStacks(b *testing.B, kinds ...stackKind) {
	length := time.Duration(cmp.Or(*runSeconds, 15) * float64(time.Second))
	alternate(len(kinds), func(i int) {
		if !selected(b, kinds[i].name) {
			return
		}

		isolate(b, kinds[i].name, func(b *testing.B) {
			s := kinds[i].start(b)
			f := newFleet(b, s.Addresses, s.tls, *deviceCount)
			f.run(5000, length/3) // warms up the JVM and the Erlang VM
			f.replay()
			s.measure(f, "500 readings a second", kinds[i].name, 500, length)
			if !*lowRateOnly {
				s.measure(f, "5,000 readings a second", kinds[i].name, 5000, length)
			}
		})
	})
}

// measure records the figures of the stack, and those of each of several processes. The CPU time includes the replay.
func (s *stack) measure(f *fleet, row, name string, rate int, length time.Duration) {
	cpu, written := make([]time.Duration, len(s.parts)), make([]int64, len(s.parts))
	for i, p := range s.parts {
		cpu[i], written[i] = p.CPU(), p.WrittenBytes()
	}
	latencies := f.run(rate, length)
	f.replay()

	used := make([]results.Figures, len(s.parts))
	for i, p := range s.parts {
		memory, _, _ := p.Memory()
		used[i] = results.Figures{
			results.CPUShare: 100 * (p.CPU() - cpu[i]).Seconds() / length.Seconds(),
			results.Memory:   mebibytes(memory),
			results.Written:  mebibytes(p.WrittenBytes()-written[i]) / length.Minutes(),
		}
	}

	for i, calls := range s.callsPerMessage(f, rate, length/10) {
		used[i][results.SystemCalls] = calls
	}

	percentile := func(p int) float64 { return latencies[len(latencies)*p/100].Seconds() * 1000 }
	total := results.Figures{results.P50: percentile(50), results.P99: percentile(99)}
	for i, p := range s.parts {
		for figure, value := range used[i] {
			total[figure] += value
		}
		if len(s.parts) > 1 {
			record(f.b, row, p.name, used[i])
		}
	}
	record(f.b, row, name, total)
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
