package bench

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

var outstanding = flag.Int("outstanding", 1000, "unconfirmed messages, in rows that do not set their own number")

// loadRow is a scenario of `trivium bench` with its flags.
type loadRow struct{ title, scenario, args string }

// peerRows are the rows of BenchmarkPeers. Those without a peer need -baseline.
var peerRows = []struct {
	peer string
	loadRow
}{
	{results.RabbitMQ, loadRow{"AMQP", "amqp-confirm", "--batch 1"}},
	{results.RabbitMQ, loadRow{"AMQP, batched", "amqp-confirm", ""}},
	{results.RabbitMQ, loadRow{"AMQP 1.0", "amqp10-confirm", ""}},
	{results.RabbitMQ, loadRow{"AMQP 1.0, batched", "amqp10-batched", ""}},
	{results.RabbitMQ, loadRow{"MQTT in, AMQP out", "mixed", "--batch 1"}},
	{results.Mosquitto, loadRow{"MQTT QoS 1", "mqtt-qos1", "--batch 1"}},
	{results.Mosquitto, loadRow{"MQTT QoS 1, one at a time", "mqtt-qos1", "--batch 1 --outstanding 1"}},
	{"", loadRow{"AMQP, 1 KiB, batched", "amqp-confirm", "--size 1024"}},
	{"", loadRow{"AMQP, random payload, batched", "amqp-confirm", "--payload random"}},
	{"", loadRow{"AMQP backlog, JSON payload", "amqp-backlog", "--payload json"}},
	{"", loadRow{"AMQP backlog, ten priorities", "amqp-backlog", "--queue-type classic --priorities 10"}},
	{"", loadRow{"MQTT QoS 1, batched", "mqtt-qos1", ""}},
	{"", loadRow{"Kafka produce, random payload", "kafka-produce", "--payload random --partitions 16"}},
	{"", loadRow{"Kafka replay, JSON payload", "kafka-consume", "--payload json --partitions 16"}},
}

// BenchmarkPeers compares one node with RabbitMQ, Mosquitto and FlashMQ, or with the build that -baseline names.
func BenchmarkPeers(b *testing.B) {
	ours := triviumTarget(b, results.Trivium, harness.Binary(b))
	peers := map[string][]target{} // each is started for its first row
	for _, row := range peerRows {
		kind := row.peer
		if *baseline != "" {
			kind = results.Baseline
		}

		switch {
		case kind == "" || !selected(b, row.title):
			continue
		case peers[kind] != nil:
		case kind == results.Mosquitto:
			peers[kind] = mqttPeers(b, mqttWindow)
		default:
			peers[kind] = []target{peerTarget(b)}
		}
		measureRow(b, row.loadRow, append([]target{ours}, peers[kind]...))
	}
	measureLiveRows(b)
}

// measureRow measures a row on some brokers in turn, if it is selected.
func measureRow(b *testing.B, row loadRow, brokers []target) {
	if !selected(b, row.title) {
		return
	}
	alternate(len(brokers), func(i int) {
		recordLoad(b, row.title, brokers[i].name, brokers[i].run(b, row.scenario, loadArguments(row.args)...))
	})
}

// BenchmarkDefaultMQTTWindow measures one MQTT 3 subscriber at the default window, which is 20 messages on both brokers.
func BenchmarkDefaultMQTTWindow(b *testing.B) {
	node := harness.Start(b, "--log-level", "warn")
	mosquitto := harness.StartMosquitto(b, "persistence true", "max_queued_messages 0")
	brokers := []struct {
		name string
		harness.Addresses
	}{{results.Trivium, node.Addresses}, {results.Mosquitto, mosquitto.Addresses}}

	alternate(len(brokers), func(i int) {
		b.Logf("%s: %.0f msg/s", brokers[i].name, drainRate(b, brokers[i].MQTT))
	})
}

// drainRate returns the messages per second at which a persistent MQTT 3 session receives a backlog with QoS 1.
func drainRate(b *testing.B, address string) float64 {
	const batches, batchSize = 50, 1000
	topic := harness.Name("backlog")
	session := wiretest.ConnectRequest{Version: wire.V311, ClientID: topic}
	subscriber := wiretest.Open(b, address, session)
	subscriber.Subscribe(wire.Filter{Name: topic, QoS: 1})
	subscriber.Disconnect()

	var batch []byte
	for i := range uint16(batchSize) {
		frame := wire.Frame{Version: wire.V311, QoS: 1, ID: i + 1, Topic: []byte(topic), Payload: make([]byte, 100)}
		batch, _, _ = frame.Append(batch)
	}
	publisher := wiretest.Open(b, address, wiretest.ConnectRequest{Version: wire.V311, Clean: true})
	for range batches {
		publisher.Send(batch)
		for range batchSize {
			publisher.Want(wire.Puback)
		}
	}

	began := time.Now()
	subscriber = wiretest.Open(b, address, session)
	for range batches * batchSize {
		subscriber.Puback(subscriber.Message(), wire.Success)
	}
	return batches * batchSize / time.Since(began).Seconds()
}

// BenchmarkPeakMemory measures a new node at full rate, beside the build that -baseline names if it is set.
func BenchmarkPeakMemory(b *testing.B) {
	builds := []struct{ name, binary string }{{results.Trivium, harness.Binary(b)}, {results.Baseline, *baseline}}
	if *baseline == "" {
		builds = builds[:1]
	}

	for _, row := range []loadRow{
		{"AMQP, batched", "amqp-confirm", ""},
		{"AMQP, 1 KiB, batched", "amqp-confirm", "--size 1024"},
		{"MQTT QoS 1", "mqtt-qos1", "--batch 1"},
		{"Kafka produce, 16 partitions", "kafka-produce", "--payload random --partitions 16"},
		{"Kafka replay", "kafka-consume", ""},
	} {
		if !selected(b, row.title) {
			continue
		}

		alternate(len(builds), func(i int) {
			isolate(b, row.title, func(b *testing.B) {
				node := triviumTarget(b, builds[i].name, builds[i].binary)
				r := node.run(b, row.scenario, loadArguments(row.args)...)
				_, peak, _ := node.Memory()
				record(b, row.title, node.name, results.Figures{results.Rate: r.Rate, results.PeakMemory: mebibytes(peak)})
			})
		})
	}
}

// BenchmarkPeerClusters compares the confirms of three nodes with those of three RabbitMQ nodes, or of the
// build that -baseline names.
func BenchmarkPeerClusters(b *testing.B) {
	clusters := startClusters(b)
	for _, row := range []struct {
		title, args string
		distance    int
	}{
		{"AMQP", "--batch 1", 0},
		{"AMQP, batched", "", 0},
		{"AMQP, batched, through a follower", "", 1},
		{"AMQP, 1 KiB, batched", "--size 1024", 0},
		{"One confirm at a time", "--outstanding 1 --batch 1", 0},
	} {
		if !selected(b, row.title) {
			continue
		}

		alternate(len(clusters), func(i int) {
			r := clusters[i].node(row.distance).run(b, "amqp-confirm", loadArguments(row.args)...)
			recordLoad(b, row.title, clusters[i].name, r)
		})
	}
}

// threeNodes is a cluster of either broker.
type threeNodes struct {
	name string
	// node returns the leader of the queues for distance 0, and the nodes that follow it in the list for 1 and 2.
	node func(distance int) target
}

// startClusters starts Trivium and its peer on the disk that the flags describe.
func startClusters(b *testing.B) []threeNodes {
	prepareDisk(b)
	ours := threeNodes{results.Trivium, clusterTargets(b, "")}
	if *baseline != "" {
		return []threeNodes{ours, {results.Baseline, clusterTargets(b, *baseline)}}
	}

	nodes := rabbitMQTargets(b, 3)
	return []threeNodes{ours, {results.RabbitMQ, func(distance int) target { return nodes[distance] }}}
}

// clusterTargets starts three nodes of a binary; "" selects the default. The result returns the node
// at a distance from the leader of all queues.
func clusterTargets(b *testing.B, binary string) func(distance int) target {
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Guest: true, STOMP: true, Binary: binary})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	harness.Must(b, c.Nodes[0].Put("/api/policies/%2F/bench",
		fmt.Sprintf(`{"pattern":"","definition":{"data-group":%d}}`, harness.HomeGroup)))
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
	return append([]string{duration(2), "--outstanding", strconv.Itoa(*outstanding)}, strings.Fields(args)...)
}
