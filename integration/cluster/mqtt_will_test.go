package cluster

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// The will of a clean session is published once when its node is lost, also if that node led
// the group that stores the session. Clients of other nodes keep theirs.
func TestWillOfCleanSessionSurvivesNodeLoss(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(recoveryTimeout))
	lost, other := c.Nodes[0], c.Nodes[1]
	harness.Must(t, lost.Lead())
	a := openAMQP(t, other, false)
	_, err := a.ch.QueueDeclare("q", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, a.ch.QueueBind("q", "will", "amq.topic", false, nil))
	messages, err := a.ch.Consume("q", "", false, false, false, false, nil)
	harness.Must(t, err)
	connect := func(n *harness.Node, id string) net.Conn {
		conn, err := net.Dial("tcp", n.MQTT)
		harness.Must(t, err)
		t.Cleanup(func() { conn.Close() })
		const flags = "\xce" // credentials, a will with QoS 1, and a clean session
		_, err = io.WriteString(conn, rawPacket(0x10, rawText("MQTT")+"\x04"+flags+"\x00\x00"+rawText(id)+
			rawText("will")+rawText("will of "+id)+rawText(harness.ClusterUser)+rawText(harness.ClusterPassword)))
		harness.Must(t, err)
		wantRaw(t, conn, rawPacket(0x20, "\x00\x00"))
		return conn
	}
	next := func(want string) {
		t.Helper()
		select {
		case m := <-messages:
			if !strings.Contains(string(m.Body), want) {
				t.Fatalf("got message %q, want one with %q", m.Body, want)
			}
		case <-time.After(recoveryTimeout):
			t.Fatalf("timed out waiting for a message with %q", want)
		}
	}
	lostID, staysID := homeClientID(t, other, "lost"), homeClientID(t, other, "stays")
	for _, id := range []string{lostID, staysID} { // the events of the clients that found the IDs may be late
		harness.Must(t, a.ch.QueueBind("q", "$SYS.clients."+id+".disconnected", "amq.topic", false, nil))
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
	harness.Must(t, c.WaitHealthy(recoveryTimeout))
	lost, other := c.Nodes[2], c.Nodes[0]
	connect := func(n *harness.Node, id, flags, will string) net.Conn {
		conn, err := net.Dial("tcp", n.MQTT)
		harness.Must(t, err)
		t.Cleanup(func() { conn.Close() })
		_, err = io.WriteString(conn, rawPacket(0x10, rawText("MQTT")+"\x04"+flags+"\x00\x00"+rawText(id)+will+
			rawText(harness.ClusterUser)+rawText(harness.ClusterPassword)))
		harness.Must(t, err)
		wantRaw(t, conn, rawPacket(0x20, "\x00\x00"))
		return conn
	}
	comeOnline := func(n *harness.Node, id, topic string) {
		conn := connect(n, id, "\xee", rawText(topic)+rawText("offline")) // a retained will with QoS 1
		_, err := io.WriteString(conn, rawPacket(0x33, rawText(topic)+"\x00\x01online"))
		harness.Must(t, err)
		wantRaw(t, conn, rawPacket(0x40, "\x00\x01"))
	}
	comeOnline(lost, "first", "status/back")
	comeOnline(lost, "gone", "status/gone")
	comeOnline(other, "second", "status/back")
	watcher := connect(other, "watcher", "\xc2", "")
	_, err := io.WriteString(watcher, rawPacket(0x82, "\x00\x01"+rawText("status/gone")+"\x00"))
	harness.Must(t, err)
	wantRaw(t, watcher, rawPacket(0x90, "\x00\x01\x00"))
	wantRaw(t, watcher, rawPacket(0x31, rawText("status/gone")+"online"))

	lost.Kill()
	for deadline := time.Now().Add(recoveryTimeout); discardedWills(t, c.Nodes[:2]) == 0; pause(t.Context(), 100*time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("no will was discarded, want that of the device that is back")
		}
	}
	harness.Must(t, watcher.SetDeadline(time.Now().Add(recoveryTimeout)))
	wantRaw(t, watcher, rawPacket(0x30, rawText("status/gone")+"offline"))
	_, err = io.WriteString(watcher, rawPacket(0x82, "\x00\x02"+rawText("status/back")+"\x00"))
	harness.Must(t, err)
	wantRaw(t, watcher, rawPacket(0x90, "\x00\x02\x00"))
	wantRaw(t, watcher, rawPacket(0x31, rawText("status/back")+"online"))
}

func discardedWills(t *testing.T, nodes []*harness.Node) (sum float64) {
	for _, n := range nodes {
		sum += n.Metric(t, `trivium_messages_discarded_total{reason="will_failed"}`)
	}
	return sum
}
