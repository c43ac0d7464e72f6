package mqtt

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"testing"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// A persistent session gets its backlog in publish order across its subscriptions: on another node
// than the leader, with a small Receive Maximum, and while the leader changes.
func TestSessionOrderAcrossNodes(t *testing.T) {
	slow.Skip(t)
	const filters, messages = 5, 900
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	for _, qos := range []byte{1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			harness.Must(t, c.Nodes[0].Lead())
			id, received := harness.Name("device"), make(chan string)
			device := connectOrdered(t, c.Nodes[2], id, received)
			for i := range filters {
				_, err := device.Subscribe(t.Context(), &paho.Subscribe{
					Subscriptions: []paho.SubscribeOptions{{Topic: fmt.Sprint(id, "/", i), QoS: qos}},
				})
				harness.Must(t, err)
			}

			harness.Must(t, device.Disconnect(&paho.Disconnect{}))
			publisher := subscribeTo(t, c.Nodes[0], true)
			for i := range messages {
				clustertest.Done(t, publisher.Publish(fmt.Sprint(id, "/", i*i/7%filters), qos, false, strconv.Itoa(i)))
			}

			connectOrdered(t, c.Nodes[2], id, received)
			for i := range messages {
				if got := harness.Receive(t, received); got != strconv.Itoa(i) {
					t.Fatalf("got message %s, want %d", got, i)
				}
				if i%300 == 150 {
					harness.Must(t, c.Nodes[(i/300+1)%3].Lead())
				}
			}
		})
	}
}

// connectOrdered resumes a session. It acknowledges a message once its payload was read from
// received.
func connectOrdered(t *testing.T, n *harness.Node, id string, received chan<- string) *paho.Client {
	t.Helper()
	conn, err := net.Dial("tcp", n.MQTT)
	harness.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	client := paho.NewClient(paho.ClientConfig{
		Conn: packets.NewThreadSafeConn(conn),
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){func(m paho.PublishReceived) (bool, error) {
			select {
			case received <- string(m.Packet.Payload):
			case <-t.Context().Done():
			}
			return true, nil
		}},
	})

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	_, err = client.Connect(ctx, &paho.Connect{
		ClientID:   id,
		KeepAlive:  60,
		Properties: &paho.ConnectProperties{SessionExpiryInterval: paho.Uint32(600), ReceiveMaximum: paho.Uint16(20)},
	})
	harness.Must(t, err)
	return client
}
