package cluster

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
)

// TestTransientExchangesOutlastTheLeader: an exchange that is not durable, as many libraries declare
// them by default, keeps its bindings over a drain and a kill, although who has declared it has
// gone. What another connection has taken away does not come back.
func TestTransientExchangesOutlastTheLeader(t *testing.T) {
	a := newQuiet(t, harness.ClusterConfig{Nodes: 3})
	first := a.leader()
	gone, stays := openAMQP(t, first, false), openAMQP(t, first, true)
	for name, c := range map[string]*connection{"kept": gone, "unbound": stays} {
		harness.Must(t, c.ch.ExchangeDeclare(name, "fanout", false, false, false, false, nil))
		_, err := c.ch.QueueDeclare(name, true, false, false, false, nil)
		harness.Must(t, err)
		harness.Must(t, c.ch.QueueBind(name, "", name, false, nil))
	}
	harness.Must(t, gone.ch.QueueUnbind("unbound", "", "unbound", nil))
	gone.close()

	check := func(published int) {
		t.Helper()
		for name, want := range map[string]int{"kept": published, "unbound": 0} {
			harness.Must(t, stays.ch.ExchangeDeclare(name, "fanout", false, false, false, false, nil))
			harness.Wait(t, healed, "a confirm", func() bool {
				confirm, err := stays.ch.PublishWithDeferredConfirm(name, "", false, false, amqp.Publishing{})
				harness.Must(t, err)
				return confirm.Wait()
			})
			q, err := stays.ch.QueueDeclarePassive(name, true, false, false, false, nil)
			if err != nil || q.Messages < want || want == 0 && q.Messages > 0 {
				t.Fatalf("queue %s has %d messages, want %d: %v", name, q.Messages, want, err)
			}
		}
	}
	harness.Must(t, first.Drain())
	second, err := a.c.NextLeader(first, healed)
	harness.Must(t, err)
	check(1)
	harness.Must(t, first.Undrain())
	second.Kill()
	_, err = a.c.NextLeader(second, healed)
	harness.Must(t, err)
	check(2)
}
