package bench

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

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
	node := harness.StartBinary(b, bin, "--log-level", "warn")
	return target{name: name, Addresses: node.Addresses, Process: &node.Process}
}

func rabbitMQTargets(b *testing.B, nodes int) (targets []target) {
	if *rabbitMQ == "" {
		b.Skip("-rabbitmq does not name an installation")
	}
	c := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: nodes, MQTT: true})
	wait.AtLeast(wait.Within(b, recoveryLimit), "RabbitMQ has all nodes and a leader", 0, func() int { return c.MetadataLeader() })
	for _, n := range c.Nodes {
		targets = append(targets, target{"RabbitMQ", n.Addresses, &n.Process, []string{"--user", "guest", "--password", "guest"}})
	}
	return targets
}

// command returns the command that runs a scenario of `trivium bench` against the target.
func (t target) command(tb testing.TB, scenario string, args ...string) *exec.Cmd {
	argv := []string{"bench", scenario, "--pid", strconv.Itoa(t.PID())}
	switch protocol, _, _ := strings.Cut(scenario, "-"); protocol {
	case "amqp", "amqp10":
		argv = append(argv, "--target", t.AMQP)
	case "kafka":
		argv = append(argv, "--target", t.Kafka)
	case "mqtt":
		argv = append(append(argv, "--target", t.MQTT), t.login...)
	default:
		argv = append(argv, "--target", t.AMQP, "--mqtt-target", t.MQTT)
	}
	cmd := exec.CommandContext(tb.Context(), harness.Binary(tb), append(argv, args...)...)
	cmd.Stderr = os.Stderr
	return cmd
}

// tryRun runs a scenario and returns its result.
func (t target) tryRun(tb testing.TB, scenario string, args ...string) (r bench.Result, err error) {
	out, err := t.command(tb, scenario, append([]string{"--json"}, args...)...).Output()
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

// alternate measures two brokers in turn. The one that goes first changes with each round.
func alternate[T any](rounds int, measure func(broker int) T) (results [2][]T) {
	for round := range rounds {
		for _, i := range [2]int{round % 2, 1 - round%2} {
			results[i] = append(results[i], measure(i))
		}
	}
	return results
}

// median returns the median of one figure of the results.
func median[T any](results []T, figure func(T) float64) float64 {
	values := make([]float64, len(results))
	for i, r := range results {
		values[i] = figure(r)
	}
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// selected reports whether -only selects a row.
func selected(b *testing.B, title string) bool {
	matched, err := regexp.MatchString("(?i)"+*only, title)
	harness.Must(b, err)
	return matched
}

// printHeader starts a Markdown table.
func printHeader(columns ...string) {
	fmt.Println()
	printRow(columns...)
	fmt.Println("|" + strings.Repeat("---|", len(columns)))
}

func printRow(cells ...string) { fmt.Printf("| %s |\n", strings.Join(cells, " | ")) }
