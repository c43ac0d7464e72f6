package page

import (
	"fmt"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// readmeRemark is the README's short form of the remarks.
func (r *renderer) readmeRemark(parts ...string) string {
	if r.remarks(parts...) == "" {
		return ""
	}
	return "*Some of these figures are from an earlier build or an incomplete measurement. The benchmarks page says which.*\n"
}

// readmeMachine names the machine of the README's first table. If the tables are from different machines, some of them
// get a remark.
func (r *renderer) readmeMachine() string {
	return fmt.Sprintf("These figures are from a machine with %s.\n"+
		"The brokers shared it with their clients. [The method](docs/reference/benchmarks.md#method) names their versions.\n",
		describeMachine(r.part("stack").Machine))
}

func (r *renderer) readmeStack() string {
	percent := func(rate string, figure results.Figure) float64 {
		return 100 * r.median("stack", rate, results.Trivium, figure) / r.median("stack", rate, peerStack, figure)
	}
	text := fmt.Sprintf(
		"With 5,000 MQTT devices that send %s to AMQP workers and a Kafka consumer, Trivium takes %.0f %% of the CPU time and\n"+
			"%.0f %% of the memory of what it replaces:\n\n",
		lowRate,
		percent(lowRate, results.CPUShare),
		percent(lowRate, results.Memory),
	)

	parts := []string{"stack"}
	if r.file.Part(fastDevices) != nil {
		parts = append(parts, fastDevices)
	}
	devices := map[string]string{"stack": "5,000", fastDevices: "100, five readings a second each"}

	t := table{{"", "Devices", "CPU, % of a core", "Memory", "Written in a minute", "p99 latency"}}
	for _, part := range parts {
		for _, s := range [][2]string{{results.Trivium, results.Trivium}, {peerStack, "Mosquitto, RabbitMQ, Kafka and a bridge"}} {
			get := func(figure results.Figure) string { return number(r.median(part, lowRate, s[0], figure)) }
			t.add(s[1], devices[part], get(results.CPUShare),
				get(results.Memory)+" MiB", get(results.Written)+" MiB", get(results.P99)+" ms")
		}
	}
	text += t.String()

	text += fmt.Sprintf("At %s from 5,000 devices, it takes %.0f %% of their CPU time and %.0f %% of their memory. "+
		"See [the method and all figures](docs/reference/benchmarks.md#in-place-of-three-brokers).\n\n",
		highRate, percent(highRate, results.CPUShare), percent(highRate, results.Memory))
	return text + r.readmeRemark(parts...)
}

func (r *renderer) readmeRates() string {
	const quorum, mosquitto, kafka = "RabbitMQ quorum queue", "Mosquitto, without fsync", "Kafka, without fsync"
	t := table{{"Scenario", "Trivium, msg/s", "Peer, msg/s", "Ratio"}}
	for _, c := range []struct{ title, part, row, peer, label string }{
		{"AMQP with confirms", "rates", "AMQP", results.RabbitMQ, quorum},
		{"The same with batched writes", "rates", "AMQP, batched", results.RabbitMQ, quorum},
		{"AMQP with messages of 1 MiB", "sizes", "1 MiB", results.RabbitMQ, quorum},
		{"MQTT QoS 1", "rates", "MQTT QoS 1", results.Mosquitto, mosquitto},
		{"MQTT in, AMQP out", "rates", "MQTT in, AMQP out", results.RabbitMQ, quorum},
		{"Kafka produce, with Kafka's tool", "kafka", "Produce, 100 B", results.Kafka, kafka},
		{"The same with 1 KiB", "kafka", "Produce, 1 KiB", results.Kafka, kafka},
		{"The same, if Kafka fsyncs as Trivium does", "kafka", "Produce, 1 KiB", kafkaWithFsync, kafkaWithFsync},
		{"Kafka produce, with franz-go to one partition", "kafka", "Produce with franz-go, 100 B", results.Kafka, kafka},
		{"Kafka replay of single MQTT readings", "kafka-replay", "Consume single messages, 100 B", results.Kafka, results.Kafka},
		{"Kafka replay of large batches", "kafka-replay", "Consume, 100 B", results.Kafka, results.Kafka},
		{"The same with 1 KiB", "kafka-replay", "Consume, 1 KiB", results.Kafka, results.Kafka},
	} {
		ours, theirs := r.median(c.part, c.row, results.Trivium, results.Rate), r.median(c.part, c.row, c.peer, results.Rate)
		t.add(c.title, number(ours), c.label+": "+number(theirs), ratio(ours/theirs))
	}
	return t.String() + r.readmeRemark("rates", "sizes", "kafka", "kafka-replay")
}

// readmeWaits returns the table of how long clients wait after another node has failed.
func (r *renderer) readmeWaits() string {
	t := table{{"The node", "Clients wait for", results.Trivium, results.RabbitMQ}}
	for _, c := range []struct{ failure, awaited, row string }{
		{"Crashes", "A confirm", "kill -9: Confirms"},
		{"Crashes", "A message that the node's consumer held", "kill -9: The failed node's delivery is freed"},
		{"Hangs", "A confirm", "Hang: Confirms"},
		{"Hangs", "A message that the node's consumer held", "Hang: The failed node's delivery is freed"},
	} {
		wait := func(broker string) string {
			return value(results.LongestWait, r.median("failures", c.row, broker, results.LongestWait)) + " s"
		}
		t.add(c.failure, c.awaited, wait(results.Trivium), wait(results.RabbitMQ))
	}
	return t.String() + r.readmeRemark("failures")
}
