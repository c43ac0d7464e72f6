package bench

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/harness"
)

var outstanding = flag.Int("outstanding", 1000, "unconfirmed messages in BenchmarkPeers, BenchmarkPeerClusters and the franz-go rows of BenchmarkKafka")

var countSyncs = flag.Bool("count-syncs", true, "count the fsyncs of each row of BenchmarkPeers in a further run")

// BenchmarkScenarios prints the result of each scenario for one node.
func BenchmarkScenarios(b *testing.B) {
	node := triviumTarget(b, "Trivium", harness.Binary(b))
	for _, scenario := range []string{"amqp-confirm", "mqtt-qos1", "kafka-produce", "kafka-consume", "mixed"} {
		if selected(b, scenario) {
			cmd := node.command(b, scenario, duration(10))
			cmd.Stdout = os.Stdout
			harness.Must(b, cmd.Run())
		}
	}
}

// peerRows are the rows of BenchmarkPeers. Those without a peer need -baseline.
var peerRows = []struct{ title, scenario, peer, args string }{
	{"AMQP confirm 100 B, a write per publish", "amqp-confirm", "RabbitMQ", "--batch 1"},
	{"AMQP confirm 100 B, batched writes", "amqp-confirm", "RabbitMQ", ""},
	{"AMQP confirm 1 KiB, a write per publish", "amqp-confirm", "RabbitMQ", "--size 1024 --batch 1"},
	{"AMQP confirm 1 KiB, batched writes", "amqp-confirm", "RabbitMQ", "--size 1024"},
	{"AMQP confirm 100 B at 2,000 msg/s", "amqp-confirm", "RabbitMQ", "--rate 2000"},
	{"AMQP backlog 100 B, 10 priorities", "amqp-backlog", "RabbitMQ", "--queue-type classic --priorities 10"},
	{"AMQP 1.0 accepted 100 B, Azure's client", "amqp10-confirm", "RabbitMQ", ""},
	{"MQTT QoS 1 100 B, a write per publish", "mqtt-qos1", "Mosquitto", "--batch 1"},
	{"MQTT QoS 1 100 B, batched writes", "mqtt-qos1", "Mosquitto", ""},
	{"MQTT QoS 1 in, AMQP out, a write per publish", "mixed", "RabbitMQ", "--batch 1"},
	{"MQTT QoS 1 in, AMQP out, batched writes", "mixed", "RabbitMQ", ""},
	{"Kafka produce 100 B", "kafka-produce", "", ""},
	{"Kafka fetch 100 B", "kafka-consume", "", ""},
	{"AMQP confirm, random payload of 100 B", "amqp-confirm", "", "--payload random"},
	{"AMQP confirm, random payload of 1 KiB", "amqp-confirm", "", "--payload random --size 1024"},
	{"MQTT QoS 1, random payload of 100 B", "mqtt-qos1", "", "--payload random"},
	{"Kafka produce, random payload of 100 B, 16 partitions", "kafka-produce", "", "--payload random --partitions 16"},
	{"AMQP confirm, JSON payload of 100 B", "amqp-confirm", "", "--payload json"},
	{"AMQP backlog, JSON payload of 100 B", "amqp-backlog", "", "--payload json"},
	{"Kafka fetch, JSON payload of 100 B, 16 partitions", "kafka-consume", "", "--payload json --partitions 16"},
}

// BenchmarkPeers prints the medians of alternating runs of one node and RabbitMQ or Mosquitto, or
// the build that -baseline names. With strace and root, a further short run counts fsyncs.
func BenchmarkPeers(b *testing.B) {
	ours := triviumTarget(b, "Trivium", harness.Binary(b))
	peers := map[string]target{}
	if *baseline != "" {
		other := triviumTarget(b, "baseline", *baseline)
		peers = map[string]target{"RabbitMQ": other, "Mosquitto": other, "": other}
	} else {
		m := harness.StartMosquitto(b, "persistence true", "max_inflight_messages 0", "max_queued_messages 0")
		peers["Mosquitto"] = target{name: "Mosquitto", Addresses: m.Addresses, Process: &m.Process}
		peers["RabbitMQ"] = rabbitMQTargets(b, 1)[0]
	}
	printHeader(append(comparisonColumns(), "CPU µs per message", "Peak MiB", "fsyncs per message")...)
	for _, row := range peerRows {
		peer, ok := peers[row.peer]
		if !ok || !selected(b, row.title) {
			continue
		}
		pair := [2]target{ours, peer}
		args := loadArguments(row.args)
		var peaks [2]int64
		results := alternate(*runs, func(i int) bench.Result {
			pair[i].ResetPeak()
			result := pair[i].run(b, row.scenario, args...)
			_, peak, _ := pair[i].Memory()
			peaks[i] = max(peaks[i], peak)
			return result
		})
		memory := fmt.Sprintf("%d / %d", peaks[0]>>20, peaks[1]>>20)
		cpu := medians("%.1f / %.1f", results, func(r bench.Result) float64 { return r.CPUMicros })
		syncs := ""
		if *countSyncs {
			syncs = syncsPerMessage(b, ours, row.scenario, args) + " / " + syncsPerMessage(b, peer, row.scenario, args)
		}
		printRow(append(comparison(row.title, peer.name, results), cpu, memory, syncs)...)
	}
}

// BenchmarkPeerClusters compares three nodes with three RabbitMQ nodes and a quorum queue, or with
// the build that -baseline names. Clients use the node that leads the queue, except in the last row.
func BenchmarkPeerClusters(b *testing.B) {
	prepareDisk(b)
	ours := clusterTargets(b, "")
	name := "baseline"
	var peer func(distance int) target
	if *baseline != "" {
		peer = clusterTargets(b, *baseline)
	} else {
		name = "RabbitMQ"
		peers := rabbitMQTargets(b, 3)
		peer = func(distance int) target { return peers[distance] }
	}
	printHeader(comparisonColumns()...)
	for _, row := range []struct {
		title, args string
		distance    int // from the leader, in the list of nodes
	}{
		{"AMQP confirm 100 B, a write per publish", "--batch 1", 0},
		{"AMQP confirm 100 B, batched writes", "", 0},
		{"AMQP confirm 1 KiB, batched writes", "--size 1024", 0},
		{"AMQP confirm 100 B at 2,000 msg/s", "--rate 2000", 0},
		{"AMQP confirm 100 B, one at a time", "--outstanding 1 --batch 1", 0},
		{"AMQP confirm 100 B through another node, batched writes", "", 1},
	} {
		if !selected(b, row.title) {
			continue
		}
		results := alternate(*runs, func(i int) bench.Result {
			pair := [2]target{ours(row.distance), peer(row.distance)}
			return pair[i].run(b, "amqp-confirm", loadArguments(row.args)...)
		})
		printRow(comparison(row.title, name, results)...)
	}
}

// clusterTargets starts three nodes of a binary; "" selects the default. The result returns the node
// at a distance from the leader of all queues.
func clusterTargets(b *testing.B, binary string) func(distance int) target {
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Guest: true, Binary: binary})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	harness.Must(b, c.Nodes[0].Put("/api/policies/%2F/bench", fmt.Sprintf(`{"pattern":"","definition":{"data-group":%d}}`, harness.HomeGroup)))
	return func(distance int) target {
		leader, err := c.Leader(clusterTimeout)
		harness.Must(b, err)
		return nodeTarget(c.Nodes[(leader.ID-1+distance)%3])
	}
}

func nodeTarget(n *harness.Node) target {
	return target{name: fmt.Sprint("node ", n.ID), Addresses: n.Addresses, Process: &n.Process}
}

// loadArguments returns the flags of a row. Its own come last, and override the others.
func loadArguments(args string) []string {
	return append([]string{duration(5), "--outstanding", strconv.Itoa(*outstanding)}, strings.Fields(args)...)
}

func comparisonColumns() []string {
	return []string{fmt.Sprintf("Trivium / peer, %d unconfirmed", *outstanding), "Peer", "msg/s", "Ratio", "p50 ms", "p99 ms", "Lost, duplicates"}
}

// comparison returns the cells of comparisonColumns.
func comparison(title, peer string, results [2][]bench.Result) []string {
	rate := func(r bench.Result) float64 { return r.Rate }
	var faults []string
	for _, list := range results {
		var lost, duplicates uint64
		for _, r := range list {
			lost += r.Lost
			duplicates += r.Duplicates
		}
		faults = append(faults, fmt.Sprintf("%d, %d", lost, duplicates))
	}
	return []string{
		title, peer, medians("%.0f / %.0f", results, rate),
		fmt.Sprintf("%.2f", median(results[0], rate)/median(results[1], rate)),
		medians("%.2f / %.2f", results, func(r bench.Result) float64 { return r.P50 }),
		medians("%.2f / %.2f", results, func(r bench.Result) float64 { return r.P99 }),
		strings.Join(faults, " / "),
	}
}

func medians(format string, results [2][]bench.Result, figure func(bench.Result) float64) string {
	return fmt.Sprintf(format, median(results[0], figure), median(results[1], figure))
}

// syncsPerMessage counts a broker's fsyncs in a short run. It returns "?" if strace cannot.
func syncsPerMessage(b *testing.B, t target, scenario string, args []string) string {
	if _, err := exec.LookPath("strace"); err != nil {
		return "?"
	}
	summary := filepath.Join(b.TempDir(), "strace")
	tracer := &harness.Process{Argv: []string{
		"strace", "-f", "-c", "-e", "trace=fsync,fdatasync,msync,sync_file_range", "-o", summary, "-p", strconv.Itoa(t.PID()),
	}}
	tracer.Ready = func() bool { return strings.Contains(tracer.Output(), "attached") }
	if tracer.Start() != nil {
		return "?"
	}
	defer tracer.Kill()
	result := t.run(b, scenario, append(slices.Clip(args), "--duration=2s")...)
	harness.Must(b, tracer.Signal(syscall.SIGINT))
	<-tracer.Ended()
	text, err := os.ReadFile(summary)
	harness.Must(b, err)
	calls := 0
	for line := range strings.Lines(string(text)) {
		if columns := strings.Fields(line); len(columns) > 4 && strings.Contains(columns[len(columns)-1], "sync") {
			n, err := strconv.Atoi(columns[3])
			harness.Must(b, err)
			calls += n
		}
	}
	return fmt.Sprintf("%.4f", float64(calls)/float64(max(result.Published, 1)))
}
