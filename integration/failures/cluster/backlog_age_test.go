package cluster

import (
	"fmt"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Mosquitto keeps 1,000 messages for a session, whatever their age.
func TestDeviceThatIsAwayForEightDaysGetsItsCommand(t *testing.T) {
	clustertest.RequireNemeses(t)
	const spared, excess = 1000, 100
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: size, Guest: true, Faults: true, ClockSteps: true})
			first, last := cluster.Nodes[0], cluster.Nodes[size-1]
			payloads := make(chan string, 1)
			persistent := func(o *mqtt.ClientOptions) {
				o.SetCleanSession(false)
				o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { payloads <- string(m.Payload()) })
			}
			for _, name := range []string{"valve", "archive"} {
				device := first.DialMQTT(t, name, persistent)
				harness.WaitToken(t, device.Subscribe(name, 1, nil))
				device.Disconnect(0)
			}
			backend := first.DialMQTT(t, "backend")
			harness.WaitToken(t, backend.Publish("valve", 1, false, "close"))
			for range spared + excess {
				harness.WaitToken(t, backend.Publish("archive", 1, false, "reading"))
			}

			for _, n := range cluster.Nodes {
				harness.Must(t, n.StepClock(8*24*time.Hour))
			}

			wait.Equal(wait.Within(t, 3*time.Minute), "the discards", excess, func() (count int) {
				for _, n := range cluster.Nodes {
					count += n.Discards(t)["session_backlog"]
				}
				return count
			})
			last.DialMQTT(t, "valve", persistent)
			if got := harness.Receive(t, payloads); got != "close" {
				t.Errorf("got %q, want the command", got)
			}
		})
	}
}
