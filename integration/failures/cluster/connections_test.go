package cluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// connectPacket is MQTT 5's CONNECT of a client.
func connectPacket(id string) string {
	req := wiretest.ConnectRequest{
		Version:     wire.V5,
		ClientID:    id,
		Clean:       true,
		KeepAlive:   60,
		HasUser:     true,
		User:        harness.ClusterUser,
		HasPassword: true,
		Password:    []byte(harness.ClusterPassword),
	}
	return string(req.Append(nil))
}

// A client that keeps sending still receives the disconnect reason, on any node.
func TestDisconnectReasonIsDelivered(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	flood := []byte("\x30\xc4\x3e\x00\x01f\x00" + strings.Repeat("x", 8000)) // PUBLISH with QoS 0
	for round := range 10 {
		for _, n := range c.Nodes {
			id := fmt.Sprintf("twice-%d-%d", n.ID, round)
			first := clustertest.DialRaw(t, n.MQTT, connectPacket(id))

			_, err := io.ReadFull(first, make([]byte, 4))
			harness.Must(t, err)
			flooding := make(chan struct{})
			go func() {
				defer close(flooding)
				for {
					if _, err := first.Write(flood); err != nil {
						return
					}
				}
			}()

			second := clustertest.DialRaw(t, n.MQTT, connectPacket(id))
			said, err := io.ReadAll(first)
			if !strings.Contains(string(said), "session taken over") {
				t.Errorf("node %d: last bytes = %q, %v; want a session takeover DISCONNECT",
					n.ID, said[max(len(said)-100, 0):], err)
			}

			_, _ = first.Close(), second.Close()
			<-flooding
		}
	}
}

// Every node closes the socket of a terminated connection even if the client keeps it
// open.
func TestTerminatedConnectionsAreClosed(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	for _, n := range c.Nodes {
		for _, addr := range []string{n.AMQP, n.MQTT, n.Kafka} {
			t.Run(addr, func(t *testing.T) {
				t.Parallel()
				conn := clustertest.DialRaw(t, addr, strings.Repeat("\xff", 100))

				_, err := io.Copy(io.Discard, conn)
				if errors.Is(err, os.ErrDeadlineExceeded) {
					t.Fatalf("node %d did not disconnect a client that sent garbage", n.ID)
				}

				// Writing to a closed socket causes a reset.
				harness.Must(t, conn.SetDeadline(time.Now().Add(harness.Timeout)))
				for err = nil; err == nil; wakeup.Sleep(t.Context(), 50*time.Millisecond) {
					_, err = conn.Write([]byte{0})
				}
				if errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("node %d stays open for a client whose connection has ended", n.ID)
				}
			})
		}
	}
}

// TestListenersOff: a node without listeners serves the clients of those that have some.
func TestListenersOff(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	quiet, edge := c.Nodes[2], c.Nodes[0]
	_, err := quiet.Stop()
	harness.Must(t, err)
	quiet.AMQP = "off"
	quiet.MQTT = "off"
	quiet.Kafka = "off"
	harness.Must(t, quiet.Run())
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	harness.Must(t, quiet.Lead())
	for _, client := range []struct{ addr, hello string }{
		{edge.AMQP, "AMQP\x00\x00\x09\x01"},
		{edge.MQTT, connectPacket("one")},
		{edge.Kafka, "\x00\x00\x00\x0a\x00\x12\x00\x00\x00\x00\x00\x01\xff\xff"}, // ApiVersions
	} {
		if _, err := io.ReadFull(clustertest.DialRaw(t, client.addr, client.hello), make([]byte, 4)); err != nil {
			t.Errorf("no response to handshake %q: %v", client.hello, err)
		}
	}

	if leader, err := c.Leader(clustertest.RecoveryTimeout); err != nil || leader != quiet {
		t.Errorf("node without listeners is not the leader: %v", err)
	}
}
