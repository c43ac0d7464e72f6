package cluster

import (
	"context"
	"strings"
	"sync"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The other nodes accept logins while the leader hangs.
func TestLoginsWhileTheLeaderHangs(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	leader, at := a.Leader(), a.Follower()
	a.WaitAvailable(at)
	harness.Must(t, leader.Pause())
	defer func() { a.Must(leader.Continue(), "continue") }()
	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() {
		c, _, err := clustertest.DialMQTT(t.Context(), at, "new", nil)
		a.Must(err, "MQTT")
		if err == nil {
			_ = c.Disconnect(&paho.Disconnect{})
		}
	})

	clients.Go(func() {
		c, err := clustertest.KafkaClient([]*harness.Node{at})
		a.Must(err, "Kafka")
		if err == nil {
			defer c.Close()
			ctx, cancel := context.WithTimeout(t.Context(), clustertest.RecoveryTimeout)
			defer cancel()
			a.Must(c.Ping(ctx), "Kafka")
		}
	})

	if method, code := clustertest.LogIn(t, at); method != clustertest.ConnectionTune {
		t.Errorf("AMQP: method %d with %d", method, code)
	}
}

// Without a quorum a login ends unanswered once the node's lease has expired.
func TestLoginWithoutAMajority(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	last := a.Follower()
	for _, n := range a.Without(last) {
		n.Kill()
	}
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the lease expires", func() bool { return clustertest.NotReady(last) })
	if method, code := clustertest.LogIn(t, last); method != 0 {
		t.Errorf("AMQP 0-9-1: got method %d with %d, want a close before connection.start", method, code)
	}

	ctx, cancel := context.WithTimeout(t.Context(), clustertest.RecoveryTimeout)
	defer cancel()
	_, err := amqp10.Dial(ctx, "amqp://"+last.AMQP, &amqp10.ConnOptions{
		SASLType: amqp10.SASLTypePlain(harness.ClusterUser, harness.ClusterPassword),
	})
	if err == nil || !strings.Contains(err.Error(), "EOF") {
		t.Errorf("AMQP 1.0: got %v, want a closed socket", err)
	}
}
