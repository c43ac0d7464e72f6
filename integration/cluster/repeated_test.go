package cluster

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// rawText and rawPacket encode short ones of MQTT.
func rawText(s string) string                  { return string([]byte{0, byte(len(s))}) + s }
func rawPacket(first byte, body string) string { return string([]byte{first, byte(len(body))}) + body }

// connectRaw sends the CONNECT of MQTT 3.1.1 for a session that is kept, and waits for nothing.
func connectRaw(t *testing.T, n *harness.Node, id string) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", n.MQTT)
	harness.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	harness.Must(t, conn.SetDeadline(time.Now().Add(harness.Patience)))
	_, err = io.WriteString(conn, rawPacket(0x10, rawText("MQTT")+"\x04\xc0\x00\x00"+rawText(id)+rawText(harness.ClusterUser)+rawText(harness.ClusterPassword)))
	harness.Must(t, err)
	return conn.(*net.TCPConn)
}

// wantRaw reads what is to come next.
func wantRaw(t *testing.T, conn net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
		t.Fatalf("from %v: % x, want % x: %v", conn.RemoteAddr(), got, want, err)
	}
}

// TestQoS2RepeatedBeforeItsAnswer: Paho does that on one connection, when it resumes a session while
// it publishes. Each gets its PUBREC (4.3.3); the first had none, nor had anything behind it.
func TestQoS2RepeatedBeforeItsAnswer(t *testing.T) {
	a := newQuiet(t, harness.ClusterConfig{Nodes: 3})
	h := hear311(t, a.leader()) // it minds what comes twice
	for topic, n := range map[string]*harness.Node{"work/near/2": a.leader(), "work/far/2": a.follower()} {
		conn := connectRaw(t, n, topic)
		first, second := rawText(topic)+"\x00\x01"+"0", rawText(topic)+"\x00\x02"+"1"
		_, err := io.WriteString(conn, rawPacket(0x34, first)+rawPacket(0x3c, first)+rawPacket(0x3c, first)+rawPacket(0x34, second))
		harness.Must(t, err)
		one := rawPacket(0x50, "\x00\x01")
		wantRaw(t, conn, rawPacket(0x20, "\x00\x00")+one+one+one+rawPacket(0x50, "\x00\x02"))
		h.has(topic, 2)
	}
}
