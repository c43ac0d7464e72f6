package mqtt

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// TestAbandonedConnect checks that a paused node, once resumed, does not take over a
// session for a CONNECT that the client has abandoned.
func TestAbandonedConnect(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	serves, hangs := a.Leader(), a.Follower()
	accepted := wiretest.Packet(0x20, "\x00\x00")
	h := subscribe311(t, serves)
	deviceID, patientID := homeClientID(t, serves, "device"), homeClientID(t, serves, "patient")
	hasty := func(id, topic string) { // a client that merely does not wait for CONNACK is served
		conn := clustertest.ConnectRaw(t, hangs, id)
		conn.SendRaw(wiretest.Packet(0x34, wiretest.Text(topic)+"\x00\x01"+"0"))
		harness.Must(t, conn.Conn.(*net.TCPConn).CloseWrite())
	}

	hasty("hasty", "work/early/2")
	h.has("work/early/2", 1)

	harness.Must(t, hangs.Pause())
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the node is missed", func() bool {
		s, err := serves.Status()
		return err == nil && s.Nodes[hangs.ID-1].State == "unreachable"
	})

	hasty("", "work/late/2")
	abandoned, patient := clustertest.ConnectRaw(t, hangs, deviceID), clustertest.ConnectRaw(t, hangs, patientID)
	harness.Must(t, abandoned.SetReadDeadline(time.Now().Add(2500*time.Millisecond)))
	if _, err := abandoned.Read(make([]byte, 1)); err == nil {
		t.Fatal("a node that hangs answers")
	}

	harness.Must(t, abandoned.Conn.(*net.TCPConn).CloseWrite())
	device := clustertest.ConnectRaw(t, serves, deviceID)
	device.WantRaw(accepted)

	harness.Must(t, hangs.Continue())
	harness.Must(t, abandoned.SetReadDeadline(time.Now().Add(clustertest.RecoveryTimeout)))
	if answer, err := io.ReadAll(abandoned); len(answer) > 0 || err != nil {
		t.Fatalf("answer to the abandoned CONNECT: got %x and %v, want only a closed connection", answer, err)
	}
	patient.WantRaw(accepted)
	h.has("work/late/2", 1)
	device.SendRaw(wiretest.Packet(0xc0, ""))
	device.WantRaw(wiretest.Packet(0xd0, ""))
}
