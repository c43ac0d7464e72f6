package clustertest

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// DeviceID returns the client ID of a device of SubscribeDevices.
func DeviceID(number int) string { return "d" + strconv.Itoa(number) }

// CommandTopic returns the topic of the commands for a client ID.
func CommandTopic(clientID string) string { return "dev/" + clientID + "/cmd" }

// ResumeSession connects with MQTT 3.1.1 and a persistent session. The cluster must have harness.ClusterConfig.Guest.
func ResumeSession(t *testing.T, at harness.Addresses, clientID string) *wiretest.Client {
	t.Helper()
	return wiretest.Open(t, at.MQTT, wiretest.ConnectRequest{Version: wire.V311, ClientID: clientID})
}

// SubscribeOffline leaves an offline session that has a subscription with QoS 1.
func SubscribeOffline(t *testing.T, at harness.Addresses, clientID, filter string) {
	t.Helper()
	c := ResumeSession(t, at, clientID)
	if codes := c.Subscribe(wire.Filter{Name: filter, QoS: 1}); fmt.Sprint(codes) != "[1]" {
		t.Fatalf("SUBACK of %s for %s = %v, want QoS 1", clientID, filter, codes)
	}
	c.Disconnect()
}

// SubscribeDevices leaves count offline sessions, each of which subscribes to the commands for its own client ID.
func SubscribeDevices(t *testing.T, nodes []*harness.Node, count int) {
	t.Helper()
	for number := range count {
		SubscribeOffline(t, nodes[number%len(nodes)].Addresses, DeviceID(number), CommandTopic(DeviceID(number)))
	}
}

// SessionGroup returns the data group of a stored session. clientID must need no escaping in a URL.
func SessionGroup(t *testing.T, n *harness.Node, clientID string) uint32 {
	t.Helper()
	var session struct {
		DataGroup uint32 `json:"data_group"`
	}
	harness.Must(t, n.Get("/api/mqtt/sessions/%2F/"+clientID, &session))
	return session.DataGroup
}

// SkippedMessages returns how often the nodes have got a message for a data group in which no session wanted it.
func SkippedMessages(t *testing.T, nodes []*harness.Node) (sum float64) {
	t.Helper()
	for _, n := range nodes {
		sum += n.Metric(t, "trivium_mqtt_session_skipped_total")
	}
	return sum
}
