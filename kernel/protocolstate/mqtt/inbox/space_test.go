package inbox_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox/superset"
)

func (f *fixture) wantEmptyLog() {
	f.t.Helper()
	f.until("the blocks are deleted and the log is trimmed", func() bool {
		start, end := f.bounds()
		return start == end && f.blocks() == 0
	})
}

func TestLogIsTrimmedOnceNoSessionNeedsIt(t *testing.T) {
	f := newFixture(t)
	for _, id := range []string{"acks", "unsubscribes", "deleted"} {
		f.attach(id).subscribe(subscription("a", 1), subscription(id, 1)).detach()
	}
	f.attach("zero").subscribe(subscription("a", 0)).detach()
	f.publish("a", numbers(0, 1200)...)
	f.until("the backlog is reported", func() bool { return f.x.Totals()[f.tenant].Ready == 3600 })

	brokertest.Must(t, f.x.Unsubscribe(brokertest.Soon(t), f.name("unsubscribes"), []string{"a"}, nil))
	if n, err := f.x.Delete(brokertest.Soon(t), []inbox.Name{f.name("deleted"), f.name("missing")}, nil); n != 1200 ||
		err != nil {
		t.Errorf("messages of the deleted session: got %d, %v, want 1200", n, err)
	}
	f.wantDiscards(kernel.DiscardDeleted, 2400)

	c := f.attach("acks").join(2000)
	c.want(numbers(0, 1200)...)
	c.settle(kernel.Accept, numbers(0, 700)...)
	f.until("the acknowledged records are trimmed", func() bool {
		start, _ := f.bounds()
		return start == 700
	})

	c.settle(kernel.Accept, numbers(700, 1200)...)
	f.wantEmptyLog()
	if got := f.attach("deleted").state; len(got.Subscriptions) != 0 {
		t.Errorf("subscriptions of a deleted session: got %v, want none", got.Subscriptions)
	}
}

func TestBacklogLimitsDropTheOldestMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(cfg *broker.Config) {
			cfg.Limits.Sessions.BacklogBytes = 3500
			cfg.Limits.Sessions.BacklogAge = 10 * time.Minute
		})

		for _, id := range []string{"returns", "stays"} {
			f.attach(id).subscribe(subscription("a", 1), subscription("expiring", 1)).detach()
		}
		values := numbers(0, 10)
		for i := range values {
			values[i] += strings.Repeat(" ", 1000)
		}
		f.publish("a", values...)
		f.wantDiscards(kernel.DiscardSessionBacklog, 2*7)

		expires := fmt.Append(nil, time.Now().Add(time.Minute).UnixMilli())
		f.append(message("expiring", "m", kernel.Header{Key: kernel.HeaderExpiresAt, Value: expires}))
		brokertest.Pass(2 * time.Minute)
		f.wantDiscards(kernel.DiscardExpired, 2)

		c := f.attach("returns").join(10)
		c.want(values[7:]...)
		c.settle(kernel.Accept, values[7:]...)
		c.detach()
		brokertest.Pass(10 * time.Minute)
		f.wantDiscards(kernel.DiscardSessionBacklog, 2*7+3)
		f.wantEmptyLog()
	})
}

func TestPendingMessageDoesNotPinOtherTraffic(t *testing.T) {
	slow.Skip(t)
	f := newFixture(t, func(cfg *broker.Config) { cfg.Limits.Store.FlushBytes = 4 << 20 })

	f.attach("offline").subscribe(subscription("cmd", 1)).detach()
	busy := f.attach("busy").subscribe(subscription("data", 1)).join(1000)
	f.publish("cmd", "pending")
	for i := range 200 {
		value := fmt.Sprint(i, strings.Repeat(" ", 256<<10))
		f.publish("data", value)
		busy.want(value)
		busy.settle(kernel.Accept, value)
	}

	f.until("at most a fifth of the 50 MiB remains", func() bool {
		_, size, _ := f.leader.Store().PartitionUsage(f.topic, 0)
		return size < 10<<20
	})
	f.attach("offline").join(10).want("pending")
}

func TestSupersetShrinksAfterUnsubscribe(t *testing.T) {
	slow.Skip(t)
	f := newFixture(t)

	f.attach("c").subscribe(subscription("cmd/+", 1), subscription("telemetry/#", 1))
	brokertest.Must(t, f.x.Unsubscribe(brokertest.Soon(t), f.name("c"), []string{"telemetry/#"}, nil))
	f.until("the superset has only the remaining filter", func() bool {
		topic, _ := f.broker.View.State().TopicByID(f.topic)
		set := superset.New(topic.Filters)
		return set.Covers(superset.Subscription{ClientID: "c", Filter: "cmd/+"}) &&
			!set.Covers(superset.Subscription{ClientID: "c", Filter: "telemetry/#"})
	})
}

func TestDeletedTenantLeavesNothing(t *testing.T) {
	f := newFixture(t)
	f.tenant = "fleet"
	brokertest.Must(t, f.broker.Topology.PutTenant(brokertest.Soon(t), kernel.Tenant{Name: f.tenant}))
	f.use(f.broker)
	f.attach("c").subscribe(subscription("a", 1)).detach()
	f.publish("a", "m")
	brokertest.Must(t, f.broker.Topology.DropTenant(brokertest.Soon(t), f.tenant))
	brokertest.Must(t, f.broker.Topology.PutTenant(brokertest.Soon(t), kernel.Tenant{Name: f.tenant}))

	if got := f.attach("c").state; len(got.Subscriptions) != 0 {
		t.Errorf("subscriptions in the new tenant: got %v, want none", got.Subscriptions)
	}
	f.until("the keys are deleted", func() bool { return f.keys("i/") == 0 })
}

func padded(from, to int) []string {
	values := numbers(from, to)
	for i := range values {
		values[i] += strings.Repeat(" ", 1000)
	}
	return values
}

func TestBacklogLimitsApplyToAllFiltersOfASession(t *testing.T) {
	slow.Skip(t)
	for name, limit := range map[string]func(*broker.Config){
		"bytes":    func(cfg *broker.Config) { cfg.Limits.Sessions.BacklogBytes = 4500 },
		"messages": func(cfg *broker.Config) { cfg.Limits.Sessions.BacklogMessages = 4 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, limit)

			f.attach("wide").subscribe(subscription("0", 1), subscription("1", 1), subscription("2", 1)).detach()
			f.attach("narrow").subscribe(subscription("0", 1)).detach()
			f.attach("overlapping").subscribe(subscription("1", 1), subscription("1/#", 1)).detach()
			values := padded(0, 9)
			for i, value := range values {
				f.publish(fmt.Sprint(i%3), value)
			}

			f.wantDiscards(kernel.DiscardSessionBacklog, 5)
			f.attach("wide").join(10).want(values[5:]...)
			f.attach("narrow").join(10).want(values[0], values[3], values[6])
			f.attach("overlapping").joinForOneCopy(10).want(values[1], values[4], values[7])
		})
	}
}

func TestExpiredMessagesDoNotCountAgainstTheLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(cfg *broker.Config) {
			cfg.Limits.Sessions.BacklogMessages = 5
		})

		f.attach("c").subscribe(subscription("a", 1)).detach()
		expires := kernel.Header{Key: kernel.HeaderExpiresAt, Value: fmt.Append(nil, time.Now().Add(time.Minute).UnixMilli())}
		f.publish("a", "command")
		for range 4 {
			f.append(message("a", "tick", expires))
		}

		f.until("the backlog is stored", func() bool { return f.x.Totals()[f.tenant].Ready == 5 })
		brokertest.Pass(2 * time.Minute)
		f.publish("a", numbers(0, 4)...)
		f.wantDiscards(kernel.DiscardExpired, 4)
		f.until("the rewritten blocks are counted", func() bool { return f.x.Totals()[f.tenant].Ready == 5 })

		c := f.attach("c").join(10)
		want := append([]string{"command"}, numbers(0, 4)...)
		c.want(want...)

		c.settle(kernel.Accept, want...)
		f.wantEmptyLog()
	})
}

func TestBacklogOfAnEndedSessionIsEstimated(t *testing.T) {
	f := newFixture(t)
	f.attach("c").subscribe(subscription("a", 1)).detach()
	f.publish("a", numbers(0, 2000)...)
	f.until("the backlog is stored", func() bool { return f.x.Totals()[f.tenant].Ready == 2000 })
	brokertest.Must(t, f.x.SpoilLastBlock(f.topic))
	if n, err := f.x.Delete(brokertest.Soon(t), []inbox.Name{f.name("c")}, nil); n != 2000 || err != nil {
		t.Errorf("messages of a session whose last block cannot be read: got %d, %v, want 2000", n, err)
	}
}
