package cluster

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// rawText and rawPacket encode an MQTT string and packet of less than 128 bytes.
func rawText(s string) string                  { return string([]byte{0, byte(len(s))}) + s }
func rawPacket(first byte, body string) string { return string([]byte{first, byte(len(body))}) + body }

// connectRaw sends the CONNECT of MQTT 3.1.1 and waits for nothing. With an id the session is kept.
func connectRaw(t *testing.T, n *harness.Node, id string) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", n.MQTT)
	harness.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	harness.Must(t, conn.SetDeadline(time.Now().Add(harness.Timeout)))
	flags := "\xc0"
	if id == "" {
		flags = "\xc2"
	}
	_, err = io.WriteString(conn, rawPacket(0x10, rawText("MQTT")+"\x04"+flags+"\x00\x00"+rawText(id)+rawText(harness.ClusterUser)+rawText(harness.ClusterPassword)))
	harness.Must(t, err)
	return conn.(*net.TCPConn)
}

// wantRaw checks the next bytes received.
func wantRaw(t *testing.T, conn net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
		t.Fatalf("from %v: % x, want % x: %v", conn.RemoteAddr(), got, want, err)
	}
}

// Each duplicate of an unanswered QoS 2 PUBLISH gets a PUBREC (MQTT 4.3.3). Paho sends
// such duplicates when it resumes a session.
func TestQoS2RepeatedBeforeItsAnswer(t *testing.T) {
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	h := subscribe311(t, a.leader()) // fails on duplicates
	for topic, n := range map[string]*harness.Node{"work/near/2": a.leader(), "work/far/2": a.follower()} {
		conn := connectRaw(t, n, homeClientID(t, n, topic))
		first, second := rawText(topic)+"\x00\x01"+"0", rawText(topic)+"\x00\x02"+"1"
		_, err := io.WriteString(conn, rawPacket(0x34, first)+rawPacket(0x3c, first)+rawPacket(0x3c, first)+rawPacket(0x34, second))
		harness.Must(t, err)
		one := rawPacket(0x50, "\x00\x01")
		wantRaw(t, conn, rawPacket(0x20, "\x00\x00")+one+one+one+rawPacket(0x50, "\x00\x02"))
		h.has(topic, 2)
	}
}

// A PUBREL must not overtake a duplicate PUBLISH, which would then be stored
// again.
func TestQoS2RepeatedBeforeItsRelease(t *testing.T) {
	const topic, count = "work/far/2", 200
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	h := subscribe311(t, a.leader())
	conn := connectRaw(t, a.follower(), "") // a session that is not kept: its releases wait for no log
	wantRaw(t, conn, rawPacket(0x20, "\x00\x00"))
	for n := range count {
		id := string([]byte{1, byte(n)})
		message := rawText(topic) + id + strconv.Itoa(n)
		harness.Must(t, conn.SetDeadline(time.Now().Add(harness.Timeout)))
		_, err := io.WriteString(conn, rawPacket(0x34, message))
		harness.Must(t, err)
		wantRaw(t, conn, rawPacket(0x50, id))
		_, err = io.WriteString(conn, rawPacket(0x3c, message)+rawPacket(0x62, id))
		harness.Must(t, err)
		wantRaw(t, conn, rawPacket(0x50, id)+rawPacket(0x70, id))
	}
	h.has(topic, count)
}

// A client leaves a paused node with a QoS 2 publish unanswered, and resends it to another. The
// paused node must not store its copy when it continues, whichever data groups it led.
func TestQoS2ResentAfterPause(t *testing.T) {
	requireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(recoveryTimeout))
	queues := []string{"q1", "q2", "q3"} // in different data groups
	setup := openAMQP(t, c.Nodes[0], false)
	for _, q := range queues {
		_, err := setup.ch.QueueDeclare(q, true, false, false, false, nil)
		harness.Must(t, err)
		harness.Must(t, setup.ch.QueueBind(q, "t", "amq.topic", false, nil))
	}
	write := func(conn net.Conn, packets string) {
		t.Helper()
		_, err := io.WriteString(conn, packets)
		harness.Must(t, err)
	}
	const id = "\x00\x01"
	var want []string
	complete := func(conn net.Conn, first byte, payload string) {
		t.Helper()
		write(conn, rawPacket(first, rawText("t")+id+payload))
		wantRaw(t, conn, rawPacket(0x50, id))
		write(conn, rawPacket(0x62, id))
		wantRaw(t, conn, rawPacket(0x70, id))
		want = append(want, payload)
	}
	for i, n := range c.Nodes {
		client, other := homeClientID(t, n, fmt.Sprint("c", i)), c.Nodes[(i+1)%3]
		old := connectRaw(t, n, client)
		wantRaw(t, old, rawPacket(0x20, "\x00\x00"))
		complete(old, 0x34, client+" before")
		harness.Must(t, n.Pause())
		write(old, rawPacket(0x34, rawText("t")+id+client+" resent"))
		conn := connectRaw(t, other, client)
		wantRaw(t, conn, rawPacket(0x20, "\x01\x00"))
		complete(conn, 0x3c, client+" resent")
		harness.Must(t, n.Continue())
		if answer, err := io.ReadAll(old); len(answer) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("the old connection got % x, %v; want it closed without PUBREC", answer, err)
		}
		complete(conn, 0x34, client+" after")
		harness.Must(t, c.WaitHealthy(recoveryTimeout))
	}
	check := openAMQP(t, c.Nodes[0], false)
	for _, q := range queues {
		var got []string
		for {
			m, ok, err := check.ch.Get(q, true)
			harness.Must(t, err)
			if !ok {
				break
			}
			got = append(got, string(m.Body))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has %q, want %q", q, got, want)
		}
	}
}
