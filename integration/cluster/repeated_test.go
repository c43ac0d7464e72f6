package cluster

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// TestQoS2RepeatedBeforeItsAnswer: Paho does that on one connection, when it resumes a session while
// it publishes. Each gets its PUBREC (4.3.3); the first had none, nor had anything behind it.
func TestQoS2RepeatedBeforeItsAnswer(t *testing.T) {
	a := newQuiet(t, harness.ClusterConfig{Nodes: 3})
	h := hear311(t, a.leader()) // it minds what comes twice
	text := func(s string) string { return string([]byte{0, byte(len(s))}) + s }
	packet := func(first byte, body string) string { return string([]byte{first, byte(len(body))}) + body }
	for topic, n := range map[string]*harness.Node{"work/near/2": a.leader(), "work/far/2": a.follower()} {
		conn, err := net.Dial("tcp", n.MQTT)
		harness.Must(t, err)
		defer conn.Close()
		harness.Must(t, conn.SetDeadline(time.Now().Add(harness.Patience)))
		first, second := text(topic)+"\x00\x01"+"0", text(topic)+"\x00\x02"+"1"
		_, err = io.WriteString(conn, packet(0x10, text("MQTT")+"\x04\xc0\x00\x00"+text(topic)+text(harness.ClusterUser)+text(harness.ClusterPassword))+
			packet(0x34, first)+packet(0x3c, first)+packet(0x3c, first)+packet(0x34, second))
		harness.Must(t, err)
		one := packet(0x50, "\x00\x01")
		want := packet(0x20, "\x00\x00") + one + one + one + packet(0x50, "\x00\x02")
		got := make([]byte, len(want))
		if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
			t.Fatalf("%s: % x, %v", topic, got, err)
		}
		h.has(topic, 2)
	}
}
