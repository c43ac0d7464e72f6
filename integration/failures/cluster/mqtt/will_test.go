package mqtt

import (
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The will of a clean session is published once when its node is lost, also if that node led
// the group that stores the session. Clients of other nodes keep theirs.
func TestWillOfCleanSessionSurvivesNodeLoss(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	lost, other := c.Nodes[0], c.Nodes[1]
	harness.Must(t, lost.Lead())
	a := clustertest.OpenAMQP(t, other, false)
	_, err := a.Channel.QueueDeclare("q", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, a.Channel.QueueBind("q", "will", "amq.topic", false, nil))
	messages, err := a.Channel.Consume("q", "", false, false, false, false, nil)
	harness.Must(t, err)
	connect := func(n *harness.Node, id string) *wiretest.Client {
		conn := wiretest.Dial(t, n.MQTT, wire.V311)
		const flags = "\xce" // credentials, a will with QoS 1, and a clean session
		conn.SendRaw(wiretest.Packet(0x10, wiretest.Text("MQTT")+"\x04"+flags+"\x00\x00"+wiretest.Text(id)+
			wiretest.Text("will")+wiretest.Text("will of "+id)+
			wiretest.Text(harness.ClusterUser)+wiretest.Text(harness.ClusterPassword)))
		conn.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
		return conn
	}

	next := func(want string) {
		t.Helper()
		select {
		case m := <-messages:
			if !strings.Contains(string(m.Body), want) {
				t.Fatalf("got message %q, want one with %q", m.Body, want)
			}
		case <-time.After(clustertest.RecoveryTimeout):
			t.Fatalf("timed out waiting for a message with %q", want)
		}
	}

	lostID, staysID := homeClientID(t, other, "lost"), homeClientID(t, other, "stays")
	for _, id := range []string{lostID, staysID} { // the events of the clients that found the IDs may be late
		harness.Must(t, a.Channel.QueueBind("q", "$SYS.clients."+id+".disconnected", "amq.topic", false, nil))
	}
	connect(lost, lostID)
	stays := connect(other, staysID)
	lost.Kill()
	next(`"client_id":"` + lostID + `","user":"operator","reason":"node_failure"`)
	next("will of " + lostID)
	harness.Must(t, stays.Close())
	next(`"client_id":"` + staysID + `","user":"operator","reason":"connection_lost"`)
	next("will of " + staysID)
}

// A device that is back under another client ID stays online when the will from its failed node is due.
// One that is not back is marked as offline.
func TestLateWillLeavesANewerStatus(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	lost, other := c.Nodes[2], c.Nodes[0]
	connect := func(n *harness.Node, id, flags, will string) *wiretest.Client {
		conn := wiretest.Dial(t, n.MQTT, wire.V311)
		conn.SendRaw(wiretest.Packet(0x10, wiretest.Text("MQTT")+"\x04"+flags+"\x00\x00"+wiretest.Text(id)+will+
			wiretest.Text(harness.ClusterUser)+wiretest.Text(harness.ClusterPassword)))
		conn.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
		return conn
	}

	comeOnline := func(n *harness.Node, id, topic string) {
		conn := connect(n, id, "\xee", wiretest.Text(topic)+wiretest.Text("offline")) // a retained will with QoS 1
		conn.SendRaw(wiretest.Packet(0x33, wiretest.Text(topic)+"\x00\x01online"))
		conn.WantRaw(wiretest.Packet(0x40, "\x00\x01"))
	}

	comeOnline(lost, "first", "status/back")
	comeOnline(lost, "gone", "status/gone")
	comeOnline(other, "second", "status/back")
	watcher := connect(other, "watcher", "\xc2", "")
	watcher.SendRaw(wiretest.Packet(0x82, "\x00\x01"+wiretest.Text("status/gone")+"\x00"))
	watcher.WantRaw(wiretest.Packet(0x90, "\x00\x01\x00"))
	watcher.WantRaw(wiretest.Packet(0x31, wiretest.Text("status/gone")+"online"))

	lost.Kill()
	for deadline := time.Now().Add(clustertest.RecoveryTimeout); discardedWills(t, c.Nodes[:2]) == 0; wakeup.Sleep(t.Context(),
		100*time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("no will was discarded, want that of the device that is back")
		}
	}

	watcher.WantRaw(wiretest.Packet(0x30, wiretest.Text("status/gone")+"offline"))
	watcher.SendRaw(wiretest.Packet(0x82, "\x00\x02"+wiretest.Text("status/back")+"\x00"))
	watcher.WantRaw(wiretest.Packet(0x90, "\x00\x02\x00"))
	watcher.WantRaw(wiretest.Packet(0x31, wiretest.Text("status/back")+"online"))
}

func discardedWills(t *testing.T, nodes []*harness.Node) (sum float64) {
	for _, n := range nodes {
		sum += n.Metric(t, `trivium_messages_discarded_total{reason="will_failed"}`)
	}
	return sum
}
