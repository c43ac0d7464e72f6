package bench

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// mqttWindow is the number of unacknowledged messages that Trivium and Mosquitto send to an MQTT 3 subscriber when rates
// are compared. At their default of 20, a row would measure the round trip.
const mqttWindow = "256"

var (
	baseline   = flag.String("baseline", "", "another build of Trivium, which takes the place of the peers")
	rabbitMQ   = flag.String("rabbitmq", "", "conda environment with the RabbitMQ to compare with")
	only       = flag.String("only", "", "regular expression that selects rows by their titles, in any case")
	runs       = flag.Int("runs", 3, "runs of each broker in a row")
	runSeconds = flag.Float64("seconds", 0, "length of a run; 0 is the benchmark's default")
)

// target is a broker under load.
type target struct {
	name string
	harness.Addresses
	*harness.Process
	login []string // flags for the MQTT scenarios
}

func triviumTarget(b *testing.B, name, bin string) target {
	node := harness.StartBinary(b, bin, "--log-level", "warn", "--mqtt-max-in-flight-v3", mqttWindow)
	return target{name: name, Addresses: node.Addresses, Process: &node.Process}
}

// peerTarget starts one node of RabbitMQ, or of the build that -baseline names.
func peerTarget(b *testing.B) target {
	if *baseline != "" {
		return triviumTarget(b, results.Baseline, *baseline)
	}
	return rabbitMQTargets(b, 1)[0]
}

func rabbitMQTargets(b *testing.B, nodes int) (targets []target) {
	if *rabbitMQ == "" {
		b.Fatal("-rabbitmq does not name an installation")
	}

	c := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: nodes, MQTT: true})
	wait.AtLeast(wait.Within(b, recoveryLimit), "RabbitMQ has all nodes and a leader", 0, func() int {
		return c.MetadataLeader()
	})

	for _, n := range c.Nodes {
		targets = append(targets, target{
			results.RabbitMQ,
			n.Addresses,
			&n.Process,
			[]string{"--user", "guest", "--password", "guest"},
		})
	}
	return targets
}

// command returns the command that runs a scenario of `trivium bench` against the target.
func (t target) command(tb testing.TB, scenario string, args ...string) *exec.Cmd {
	argv := []string{"bench", scenario, "--pid", strconv.Itoa(t.PID())}
	switch protocol, _, _ := strings.Cut(scenario, "-"); protocol {
	case "amqp", "amqp10":
		argv = append(argv, "--server", t.AMQP)
	case "kafka":
		argv = append(argv, "--server", t.Kafka)
	case "mqtt":
		argv = append(append(argv, "--server", t.MQTT), t.login...)
	default:
		argv = append(argv, "--server", t.AMQP, "--mqtt-server", t.MQTT)
	}

	cmd := exec.CommandContext(tb.Context(), harness.Binary(tb), append(argv, args...)...)
	cmd.Stderr = os.Stderr
	return cmd
}

// tryRun runs a scenario and returns its result.
func (t target) tryRun(tb testing.TB, scenario string, args ...string) (r bench.Result, err error) {
	out, err := t.command(tb, scenario, append([]string{"-o", "json"}, args...)...).Output()
	if err != nil {
		return r, fmt.Errorf("%s %q at %s: %w: %s", scenario, args, t.name, err, out)
	}
	return r, json.Unmarshal(out, &r)
}

// run is like tryRun but fails the test on an error.
func (t target) run(tb testing.TB, scenario string, args ...string) bench.Result {
	tb.Helper()
	r, err := t.tryRun(tb, scenario, args...)
	harness.Must(tb, err)
	return r
}

// duration returns the flag for the length of a run.
func duration(defaultSeconds float64) string {
	return fmt.Sprintf("--duration=%gs", cmp.Or(*runSeconds, defaultSeconds))
}

// alternate measures each of some brokers -runs times, in turn. The one that goes first changes with each round.
func alternate(brokers int, measure func(broker int)) {
	for round := range *runs {
		for turn := range brokers {
			measure((round + turn) % brokers)
		}
	}
}

// isolate calls measure in a sub-benchmark, so that the processes that it starts have ended when isolate returns.
func isolate(b *testing.B, name string, measure func(*testing.B)) {
	finished := false
	succeeded := b.Run(name, func(b *testing.B) {
		measure(b)
		finished = true
	})
	if !succeeded || !finished {
		b.Fatalf("%s has failed or was skipped", name)
	}
}

// record reports one run of a broker.
func record(b *testing.B, row, broker string, figures results.Figures) {
	harness.Must(b, results.Record(row, broker, figures))
}

// recordLoad reports one run of `trivium bench`, which must not have lost a message.
func recordLoad(b *testing.B, row, broker string, r bench.Result) {
	if r.Lost > 0 {
		b.Fatalf("%s, %s: got %d lost messages, want none", broker, row, r.Lost)
	}
	record(b, row, broker, results.Figures{
		results.Rate:          r.Rate,
		results.P50:           r.P50,
		results.P99:           r.P99,
		results.CPUPerMessage: r.CPUMicros,
		results.Repeats:       float64(r.Duplicates),
	})
}

func mebibytes(bytes int64) float64 { return float64(bytes) / (1 << 20) }

// selected reports whether -only selects a row.
func selected(b *testing.B, title string) bool {
	matched, err := regexp.MatchString("(?i)"+*only, title)
	harness.Must(b, err)
	return matched
}
