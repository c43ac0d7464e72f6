package scenarios

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
)

// flushCounter counts the outcomes that a client would have been sent, and the flushes that have sent some.
type flushCounter struct{ pending, sent, flushes atomic.Int32 }

func (c *flushCounter) Completed(_ uint64, res kernel.Result) {
	if res.Err == nil {
		c.pending.Add(1)
	}
}

func (c *flushCounter) Flush() {
	if n := c.pending.Swap(0); n > 0 {
		c.sent.Add(n)
		c.flushes.Add(1)
	}
}

func TestBurstSharesOneCommitAndOneFlush(t *testing.T) {
	const messages = 20
	subscribe := func(expiry time.Duration, filter string) func(*testing.T, *broker.Conn) {
		return func(t *testing.T, c *broker.Conn) {
			s, _ := brokertest.AttachSession(t, c, "device", true, expiry)
			brokertest.Subscribe(t, s, filter, 1)
			s.Detach(session.Ending{Expiry: expiry})
		}
	}

	for _, target := range []struct {
		name    string
		prepare func(*testing.T, *broker.Conn)
		entries uint64
	}{
		{"a queue", func(t *testing.T, c *broker.Conn) {
			brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
			brokertest.Bind(t, c, kernel.ExchangeTopic, "q", "a.*")
		}, 1},
		{"an inbox", subscribe(time.Hour, "a/+"), 1},
		{"an inbox that does not want them", subscribe(time.Hour, "a/other"), 0},
		{"nobody", func(*testing.T, *broker.Conn) {}, 0},
	} {
		brokertest.Run(t, target.name, func(t *testing.T) {
			b := brokertest.Open(t, t.TempDir())
			c := brokertest.Connect(t, b)
			topic, err := c.CreateTopic(t.Context(), topology.TopicSpec{Name: "unused", Partitions: 1})
			brokertest.Must(t, err)
			target.prepare(t, c)
			brokertest.NewPublisher(t, c).ToTopic("a/0", "first")
			brokertest.Pass(5*time.Second + time.Second/2)

			var done flushCounter
			p := c.Publisher(&done)
			defer p.Close()
			entries := &brokertest.StoreOf(t, b, topic).Metrics().Entries
			entriesBefore, receivedBefore := entries.Load(), c.Counters().In.Load()

			var burst kernel.Burst
			for i := range messages {
				_, err := p.Send(fmt.Sprint("a/", i), &kernel.Record{Value: []byte("x")}, publish.Options{Burst: &burst}, uint64(i))
				brokertest.Must(t, err)
				synctest.Wait() // a commit that has begun would end now
			}
			burst.End()
			synctest.Wait() // no time passes, so no timer helps

			if sent, flushes := done.sent.Load(), done.flushes.Load(); sent != messages || flushes != 1 {
				t.Errorf("got %d confirms in %d flushes, want %d in one", sent, flushes, messages)
			}
			if got := entries.Load() - entriesBefore; got != target.entries {
				t.Errorf("got %d log entries, want %d", got, target.entries)
			}
			if got := c.Counters().In.Load() - receivedBefore; got != messages {
				t.Errorf("got a count of %d publishes, want %d", got, messages)
			}
			if got := b.Publish.ExchangeTraffic(c.Tenant().Name(), kernel.ExchangeTopic).In; got != messages+1 {
				t.Errorf("got a count of %d publishes to the exchange, want %d", got, messages+1)
			}
		})
	}
}
