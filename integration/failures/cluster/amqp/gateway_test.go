package amqp

import (
	"context"
	"fmt"
	"maps"
	"net"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// On every node, a failed publish closes the channel and later publishes are discarded.
func TestPublishErrorClosesChannel(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	for _, n := range c.Nodes {
		for _, confirm := range []bool{false, true} {
			conn := clustertest.OpenAMQP(t, n, confirm)
			q, err := conn.Channel.QueueDeclare("", false, false, true, false, nil)
			harness.Must(t, err)
			closed := conn.Channel.NotifyClose(make(chan *amqp.Error, 1))
			to := func(exchange string) error {
				return conn.Channel.PublishWithContext(t.Context(), exchange, q.Name, false, false, amqp.Publishing{})
			}
			harness.Must(t, to(""))
			harness.Must(t, to("missing"))
			_ = to("")
			e := harness.Receive(t, closed)

			if e == nil || e.Code != amqp.NotFound || !strings.Contains(e.Reason, "no exchange 'missing' in vhost '/'") {
				t.Errorf("node %d: channel error = %v, want 404", n.ID, e)
			}

			ch, err := conn.Conn.Channel()
			harness.Must(t, err)
			if q, err = ch.QueueDeclarePassive(q.Name, false, false, true, false, nil); err != nil || q.Messages != 1 {
				t.Errorf("node %d: %d messages, %v", n.ID, q.Messages, err)
			}
		}
	}
}

// TestConnectionsShowTheirNode: listings name the node that holds a connection's socket,
// whichever is asked.
func TestConnectionsShowTheirNode(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	ports := map[int]string{}
	for _, n := range c.Nodes {
		conn := clustertest.OpenAMQP(t, n, false)
		ports[conn.Conn.LocalAddr().(*net.TCPAddr).Port] = fmt.Sprint("trivium@", n.ID)
	}

	for _, n := range c.Nodes {
		var rows []struct {
			Node string `json:"node"`
			Port int    `json:"peer_port"`
		}

		harness.Must(t, n.Get("/api/connections", &rows))
		shown := map[int]string{}
		for _, x := range rows {
			shown[x.Port] = x.Node
		}
		if !maps.Equal(shown, ports) {
			t.Errorf("node %d shows %v, want %v", n.ID, shown, ports)
		}
	}
}

// The clients of a leader that is cut off for less than the node timeout only wait. Their publishes
// are stored once when the partition heals.
func TestClientsOfLeaderCutOff(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      3,
		Network:    true,
		DataGroups: 1,
		Args:       []string{"--cluster-node-timeout", "20s"},
	})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	last, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	heard := clustertest.OpenAMQP(t, last, true)
	unheard := clustertest.OpenAMQP(t, last, false)
	idle := clustertest.OpenAMQP(t, last, true)
	_, err = idle.Channel.QueueDeclare("q", true, false, false, false, nil)
	harness.Must(t, err)
	mine, err := idle.Channel.QueueDeclare("", false, false, true, false, nil)
	harness.Must(t, err)
	harness.Must(t, idle.Channel.QueueBind(mine.Name, "key", "amq.direct", false, nil))
	publish := func(c *clustertest.Connection, exchange, key string) *amqp.DeferredConfirmation {
		t.Helper()
		d, err := c.Channel.PublishWithDeferredConfirm(exchange, key, true, false, amqp.Publishing{DeliveryMode: amqp.Persistent})
		harness.Must(t, err)
		return d
	}

	confirmed := func(d *amqp.DeferredConfirmation) bool {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), clustertest.RecoveryTimeout)
		defer cancel()
		acked, err := d.WaitContext(ctx)
		harness.Must(t, err)
		return acked
	}

	if !confirmed(publish(heard, "", "q")) {
		t.Fatal("not confirmed")
	}

	for _, n := range c.Nodes {
		if n != last {
			c.Net.Both(last.ID, n.ID, harness.Link{Cut: true})
		}
	}

	held := publish(heard, "", "q")
	publish(unheard, "", "q")
	next, err := c.NextLeader(last, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	if !confirmed(publish(clustertest.OpenAMQP(t, next, true), "", "q")) {
		t.Error("not confirmed by the others")
	}
	if held.Acked() {
		t.Error("a node that is cut off has confirmed")
	}

	c.Net.Heal()
	if !confirmed(held) {
		t.Error("not confirmed when the node is back")
	}

	until := time.Now().Add(clustertest.RecoveryTimeout)
	for !confirmed(publish(idle, "amq.direct", "key")) && time.Now().Before(until) {
	}
	if q, err := idle.Channel.QueueDeclarePassive(mine.Name, false, false, true, false, nil); err != nil || q.Messages < 1 {
		t.Errorf("exclusive queue has %d messages, %v; want at least 1", q.Messages, err)
	}
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the queue has each of the 4 messages once", func() bool {
		q, err := idle.Channel.QueueDeclarePassive("q", true, false, false, false, nil)
		return err == nil && q.Messages == 4
	})

	for _, conn := range []*clustertest.Connection{heard, unheard, idle} {
		if conn.Conn.IsClosed() {
			t.Error("a connection was closed")
		}
	}
}
