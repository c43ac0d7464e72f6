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
	quorumQueue   = "RabbitMQ, quorum queue"
	allThreePeers = "Mosquitto, RabbitMQ, Kafka and a bridge"
)

var headlineRows = []headline{
	{"5,000 devices, " + lowRate + ": CPU", "stack", lowRate, results.CPUShare, "% of a core", peerStack, allThreePeers},
	{"The same: memory", "stack", lowRate, results.Memory, "MiB", peerStack, allThreePeers},
	{"AMQP with confirms", "rates", "AMQP", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"MQTT in, AMQP out", "rates", "MQTT in, AMQP out", results.Rate, "msg/s", results.RabbitMQ, quorumQueue},
	{"MQTT QoS 1", "rates", "MQTT QoS 1", results.Rate, "msg/s", results.Mosquitto, "Mosquitto, without fsync"},
	{"Kafka produce", "kafka", "Produce, 100 B", results.Rate, "msg/s", results.Kafka, "Kafka, without fsync"},
	{"Kafka replay", "kafka-replay", "Consume, 100 B", results.Rate, "msg/s", results.Kafka, results.Kafka},
	{"Wait for a confirm when a node crashes", "failures", "kill -9: Confirms", results.LongestWait, "s", results.RabbitMQ, quorumQueue},
	{"The same when it hangs", "failures", "Hang: Confirms", results.LongestWait, "s", results.RabbitMQ, quorumQueue},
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
