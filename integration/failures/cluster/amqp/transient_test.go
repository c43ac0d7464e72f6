package amqp

import (
	"errors"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A non-durable exchange keeps its current bindings across a drain and a crash, even
// after its declarer disconnects.
func TestTransientExchangesSurviveFailover(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	first := a.Leader()
	gone, stays := clustertest.OpenAMQP(t, first, false), clustertest.OpenAMQP(t, first, true)
	for name, c := range map[string]*clustertest.Connection{"kept": gone, "unbound": stays} {
		harness.Must(t, c.Channel.ExchangeDeclare(name, "fanout", false, false, false, false, nil))
		_, err := c.Channel.QueueDeclare(name, true, false, false, false, nil)
		harness.Must(t, err)
		harness.Must(t, c.Channel.QueueBind(name, "", name, false, nil))
	}

	harness.Must(t, gone.Channel.QueueUnbind("unbound", "", "unbound", nil))
	gone.Close()

	check := func(published int) {
		t.Helper()
		for name, want := range map[string]int{"kept": published, "unbound": 0} {
			harness.Must(t, stays.Channel.ExchangeDeclare(name, "fanout", false, false, false, false, nil))
			wait.For(wait.Within(t, clustertest.RecoveryTimeout), "a confirm", func() bool {
				confirm, err := stays.Channel.PublishWithDeferredConfirm(name, "", false, false, amqp.Publishing{})
				harness.Must(t, err)
				return confirm.Wait()
			})

			q, err := stays.Channel.QueueDeclarePassive(name, true, false, false, false, nil)
			if err != nil || q.Messages < want || want == 0 && q.Messages > 0 {
				t.Fatalf("queue %s has %d messages, want %d: %v", name, q.Messages, want, err)
			}
		}
	}

	harness.Must(t, first.Drain())
	second, err := a.Cluster.NextLeader(first, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	check(1)

	harness.Must(t, first.Undrain())
	second.Kill()
	_, err = a.Cluster.NextLeader(second, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	check(2)
}

// Non-durable queues, their bindings and their messages survive a node drain and a node crash.
// Deleted queues stay deleted.
func TestTransientQueuesSurviveFailover(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	first := a.Leader()
	gone, stays := clustertest.OpenAMQP(t, a.Follower(), false), clustertest.OpenAMQP(t, first, true)
	declare := func(c *clustertest.Connection, name string, durable bool) {
		_, err := c.Channel.QueueDeclare(name, durable, false, false, false, nil)
		harness.Must(t, err)
	}

	for name, by := range map[string][2]*clustertest.Connection{
		"left":  {gone, gone},
		"bound": {stays, gone},
		"unbound": {stays,
			stays},
		"deleted": {stays, stays},
		"remade":  {stays, stays},
	} {
		declare(by[0], name, false)
		harness.Must(t, by[1].Channel.QueueBind(name, "", "amq.fanout", false, nil))
	}

	harness.Must(t, gone.Channel.QueueUnbind("unbound", "", "amq.fanout", nil))
	for _, name := range []string{"deleted", "remade"} {
		_, err := gone.Channel.QueueDelete(name, false, false, false)
		harness.Must(t, err)
	}

	declare(gone, "remade", true)
	gone.Close()

	check := func(published int) {
		t.Helper()
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "a confirm", func() bool {
			confirm, err := stays.Channel.PublishWithDeferredConfirm("amq.fanout", "", false, false, amqp.Publishing{})
			harness.Must(t, err)
			return confirm.Wait()
		})

		for name, want := range map[string]int{"left": published, "bound": published, "unbound": 0, "remade": 0} {
			if q, err := stays.Channel.QueueDeclarePassive(name, false, false, false, false, nil); err != nil ||
				q.Messages < want || want == 0 && q.Messages > 0 {
				t.Fatalf("queue %s has %d messages, want %d: %v", name, q.Messages, want, err)
			}
		}

		asks := clustertest.OpenAMQP(t, first, false)
		defer asks.Close()
		_, err := asks.Channel.QueueDeclarePassive("deleted", false, false, false, false, nil)
		if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != amqp.NotFound {
			t.Fatalf("passive declare of deleted queue = %v, want 404", err)
		}
	}

	harness.Must(t, first.Drain())
	second, err := a.Cluster.NextLeader(first, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	check(1)

	harness.Must(t, first.Undrain())
	second.Kill()
	_, err = a.Cluster.NextLeader(second, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	check(2)
}
