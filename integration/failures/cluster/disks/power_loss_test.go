package disks

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A leader replicates a message while it syncs it, and confirms it only afterwards. If it loses power first,
// the next leader commits the message, and the peers accept the former leader although its log is shorter.
func TestLeaderRejoinsAfterPowerLossInSync(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1, Faults: true, LoseUnsynced: true})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	leader, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)

	_, ch := leader.DialAMQP(t)
	harness.Declare(t, ch, "q")
	harness.Must(t, ch.Confirm(false))
	publish := func(body string) *amqp.DeferredConfirmation {
		confirm, err := ch.PublishWithDeferredConfirm("", "q", false, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent,
			Body:         []byte(body),
		})
		harness.Must(t, err)
		return confirm
	}

	if !publish("synced").Wait() {
		t.Fatal("the first message was not confirmed")
	}

	harness.Must(t, leader.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: time.Hour}))
	select {
	case <-publish("unsynced").Done():
		t.Fatal("a message got its outcome before the leader had synced it")
	case <-time.After(3 * time.Second): // long enough for heartbeats that report the entry
	}
	leader.Kill()

	_, err = c.NextLeader(leader, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	harness.Must(t, leader.Run())
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	harness.Must(t, leader.Lead())

	_, ch = leader.DialAMQP(t)
	for _, want := range []string{"synced", "unsynced"} {
		wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "next message at the former leader", want, func() string {
			m, _, err := ch.Get("q", true)
			harness.Must(t, err)
			return string(m.Body)
		})
	}
	harness.Must(t, c.SameChecksums(clustertest.RecoveryTimeout))
}
