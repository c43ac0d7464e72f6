package mqtt

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// A connection's input precedes its will and the publishes of its successor, on whichever nodes
// the connections, the subscriber and the leaders are.
func TestInputPrecedesWillAndTakeover(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	harness.Must(t, c.Nodes[0].Lead())
	// connect starts a clean session with a retained will, if the topic is not empty.
	connect := func(node int, id, willTopic string) *wiretest.Client {
		conn := wiretest.Dial(t, c.Nodes[node%3].MQTT, wire.V311)
		flags, will := "\x02", ""
		if willTopic != "" {
			flags, will = "\x26", wiretest.Text(willTopic)+wiretest.Text("offline")
		}
		conn.SendRaw(wiretest.Packet(0x10, wiretest.Text("MQTT")+"\x04"+flags+"\x00\x00"+wiretest.Text(id)+will))
		conn.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
		return conn
	}

	subscribe := func(node int, topic string) *wiretest.Client {
		conn := connect(node, "", "")
		conn.SendRaw(wiretest.Packet(0x82, "\x00\x01"+wiretest.Text(topic)+"\x00"))
		conn.WantRaw(wiretest.Packet(0x90, "\x00\x01\x00"))
		return conn
	}

	const plain, retained = 0x30, 0x31
	burst := func(first byte, topic, payload string) string {
		return strings.Repeat(wiretest.Packet(first, wiretest.Text(topic)+payload), 200)
	}

	for i := range 9 {
		topic := fmt.Sprint("lost/", i)
		watcher := subscribe(i/3, topic)
		device := connect(i, topic, topic)
		device.SendRaw(burst(retained, topic, "online"))
		harness.Must(t, device.Close())
		watcher.WantRaw(burst(plain, topic, "online") + wiretest.Packet(plain, wiretest.Text(topic)+"offline"))
		subscribe(i, topic).WantRaw(wiretest.Packet(retained, wiretest.Text(topic)+"offline"))
	}

	watcher := subscribe(2, "returns")
	var want strings.Builder
	for i, node := range []int{0, 0, 1, 1, 2, 2, 0, 2, 1, 0} {
		device := connect(node, "returns", "returns")
		messages := burst(plain, "returns", fmt.Sprint(i))
		device.SendRaw(wiretest.Packet(0x82, "\x00\x01"+wiretest.Text("command")+"\x00") + messages + wiretest.Packet(0xe0, ""))
		want.WriteString(messages)
	}
	watcher.WantRaw(want.String())
}
