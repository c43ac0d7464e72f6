package page

import (
	"fmt"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// headline is a row of the README's table.
type headline struct {
	title           string
	part, row       string
	figure          results.Figure
	unit            string
	peer, peerTitle string
}

const (
	quorumQueue       = "RabbitMQ, quorum queue"
	mosquittoInMemory = "Mosquitto, without fsync"
	allThreePeers     = "Mosquitto, RabbitMQ, Kafka and a bridge"
)

var headlineRows = []headline{
	{"5,000 devices, " + lowRate + ": CPU", "stack", lowRate, results.CPUShare, "% of a core", peerStack, allThreePeers},
	{"The same: memory", "stack", lowRate, results.Memory, "MiB", peerStack, allThreePeers},
	{"AMQP, 100 B", "rates", "AMQP", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"AMQP, JSON of 16 KiB", "sizes", "16 KiB", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"MQTT in, AMQP out, 100 B", "rates", "MQTT in, AMQP out", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"MQTT QoS 1, 100 B", "rates", "MQTT QoS 1", results.Rate, "msg/s", results.Mosquitto, mosquittoInMemory},
	{"The same, one at a time", "rates", "MQTT QoS 1, one at a time", results.Rate, "msg/s", results.Mosquitto, mosquittoInMemory},
	{"Kafka produce, 100 B", "kafka", "Produce, 100 B", results.Rate, "msg/s", results.Kafka, "Kafka, without fsync"},
	{"Kafka replay, 100 B", "kafka-replay", "Consume, 100 B", results.Rate, "msg/s", results.Kafka, results.Kafka},
	{"Three nodes: AMQP, 100 B", "cluster", "AMQP", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"Three nodes: AMQP, JSON of 16 KiB", "bytes", "JSON, 16 KiB", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"The same: sent between zones for each byte", "bytes", "JSON, 16 KiB", results.LinkBytes, "bytes", results.RabbitMQ, quorumQueue},
	{"Three nodes: AMQP, JSON of 256 KiB", "bytes", "JSON, 256 KiB", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"Three nodes: confirm after a crash", "failures", "kill -9: Confirms", results.LongestWait, "s", results.RabbitMQ, quorumQueue},
	{"The same after a hang", "failures", "Hang: Confirms", results.LongestWait, "s", results.RabbitMQ, quorumQueue},
}

// headlines returns the README's table.
func (r *renderer) headlines() string {
	t := table{{"Scenario", results.Trivium, "Peer", "Which peer"}}
	for _, h := range headlineRows {
		cell := func(broker string) string {
			return value(h.figure, r.median(h.part, h.row, broker, h.figure)) + " " + h.unit
		}
		t.add(h.title, cell(results.Trivium), cell(h.peer), h.peerTitle)
	}

	m := r.file.Machine
	return t.String() + fmt.Sprintf("The brokers shared %d cores (%s) with their clients.", m.Cores, m.CPU)
}
