package mqtt

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// Each duplicate of an unanswered QoS 2 PUBLISH gets a PUBREC (MQTT 4.3.3). Paho sends
// such duplicates when it resumes a session.
func TestQoS2RepeatedBeforeItsAnswer(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	h := subscribe311(t, a.Leader()) // fails on duplicates
	for topic, n := range map[string]*harness.Node{"work/near/2": a.Leader(), "work/far/2": a.Follower()} {
		conn := clustertest.ConnectRaw(t, n, homeClientID(t, n, topic))
		first, second := wiretest.Text(topic)+"\x00\x01"+"0", wiretest.Text(topic)+"\x00\x02"+"1"
		conn.SendRaw(wiretest.Packet(0x34, first) + wiretest.Packet(0x3c,
			first) + wiretest.Packet(0x3c, first) + wiretest.Packet(0x34, second))
		one := wiretest.Packet(0x50, "\x00\x01")
		conn.WantRaw(wiretest.Packet(0x20, "\x00\x00") + one + one + one + wiretest.Packet(0x50, "\x00\x02"))
		h.has(topic, 2)
	}
}

// A PUBREL must not overtake a duplicate PUBLISH, which would then be stored
// again.
func TestQoS2RepeatedBeforeItsRelease(t *testing.T) {
	const topic, count = "work/far/2", 200
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	h := subscribe311(t, a.Leader())
	conn := clustertest.ConnectRaw(t, a.Follower(), "") // a session that is not kept: its releases wait for no log
	conn.WantRaw(wiretest.Packet(0x20, "\x00\x00"))

	for n := range count {
		id := string([]byte{1, byte(n)})
		message := wiretest.Text(topic) + id + strconv.Itoa(n)
		conn.SendRaw(wiretest.Packet(0x34, message))
		conn.WantRaw(wiretest.Packet(0x50, id))
		conn.SendRaw(wiretest.Packet(0x3c, message) + wiretest.Packet(0x62, id))
		conn.WantRaw(wiretest.Packet(0x50, id) + wiretest.Packet(0x70, id))
	}
	h.has(topic, count)
}

// A client leaves a paused node with a QoS 2 publish unanswered, and resends it to another. The
// paused node must not store its copy when it continues, whichever data groups it led.
func TestQoS2ResentAfterPause(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	queues := []string{"q1", "q2", "q3"} // in different data groups
	setup := clustertest.OpenAMQP(t, c.Nodes[0], false)
	for _, q := range queues {
		_, err := setup.Channel.QueueDeclare(q, true, false, false, false, nil)
		harness.Must(t, err)
		harness.Must(t, setup.Channel.QueueBind(q, "t", "amq.topic", false, nil))
	}

	const id = "\x00\x01"
	var want []string
	complete := func(conn *wiretest.Client, first byte, payload string) {
		t.Helper()
		conn.SendRaw(wiretest.Packet(first, wiretest.Text("t")+id+payload))
		conn.WantRaw(wiretest.Packet(0x50, id))
		conn.SendRaw(wiretest.Packet(0x62, id))
		conn.WantRaw(wiretest.Packet(0x70, id))
		want = append(want, payload)
	}

	for i, n := range c.Nodes {
		client, other := homeClientID(t, n, fmt.Sprint("c", i)), c.Nodes[(i+1)%3]
		old := clustertest.ConnectRaw(t, n, client)

		old.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
		complete(old, 0x34, client+" before")
		harness.Must(t, n.Pause())
		old.SendRaw(wiretest.Packet(0x34, wiretest.Text("t")+id+client+" resent"))
		conn := clustertest.ConnectRaw(t, other, client)
		conn.WantRaw(wiretest.Packet(0x20, "\x01\x00"))

		complete(conn, 0x3c, client+" resent")
		harness.Must(t, n.Continue())
		if answer, err := io.ReadAll(old); len(answer) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("the old connection got % x, %v; want it closed without PUBREC", answer, err)
		}

		complete(conn, 0x34, client+" after")
		harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	}

	check := clustertest.OpenAMQP(t, c.Nodes[0], false)
	for _, q := range queues {
		var got []string
		for {
			m, ok, err := check.Channel.Get(q, true)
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
