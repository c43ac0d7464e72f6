package inbox_test

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
)

func scoped(filter, scope string) inbox.Subscription {
	sub := subscription(filter, 1)
	sub.Scope = scope
	return sub
}

func TestSubscriptionKeepsOnlyTheMessagesOfItsScope(t *testing.T) {
	f := newFixture(t)
	f.attach("d1").subscribe(scoped("dev/+/cmd", "dev/d1/cmd")).detach()

	other := f.append(message("dev/d2/cmd", "other"))
	f.publish("dev/d1/cmd", "own")

	if !other.Unmatched {
		t.Errorf("a message outside the scope: got %+v, want it unmatched", other)
	}
	f.attach("d1").join(10).want("own")
}

func TestWiderScopeKeepsTheBacklogAndRepeatsNothing(t *testing.T) {
	for _, reload := range []bool{false, true} {
		f := newFixture(t)
		// it shares two of the lists
		f.attach("neighbour").subscribe(subscription("dev/d1/cmd", 1), subscription("dev/#", 1)).detach()
		f.attach("d1").subscribe(scoped("dev/#", "dev/d1/cmd")).detach()
		backlog := numbers(0, 1200)
		f.publish("dev/d1/cmd", backlog...)
		f.publish("dev/d2/cmd", "never")

		c := f.attach("d1").subscribe(scoped("dev/#", "dev/d1/#"))
		f.publish("dev/d1/cmd", "a")
		f.publish("dev/d1/config", "b")
		c.subscribe(scoped("dev/#", "")).detach()
		f.publish("dev/d1/cmd", "c")
		f.publish("dev/d2/cmd", "d")
		if reload {
			f.until("blocks are stored", func() bool { return f.blocks() > 0 })
			f.x.Reload(f.topic)
		}

		want := slices.Concat(backlog, []string{"a", "b", "c", "d"})
		var counts []inbox.Backlog
		var err error
		f.until("the inbox set is open", func() bool {
			counts, err = f.x.Backlogs(brokertest.Soon(t), f.name("d1"))
			return err == nil
		})
		if len(counts) != 1 || counts[0].Ready != int64(len(want)) {
			t.Fatalf("the backlog: got %+v, want one subscription with %d messages", counts, len(want))
		}

		c = f.attach("d1").join(2000)
		c.want(want...)

		c.settle(kernel.Accept, want...)
		f.publish("dev/d1/cmd", "e")
		c.want("e")
		c.settle(kernel.Accept, "e")
		brokertest.Must(t, f.x.Unsubscribe(brokertest.Soon(t), f.name("d1"), []string{"dev/#"}, nil))
		_, err = f.x.Delete(brokertest.Soon(t), []inbox.Name{f.name("neighbour")}, nil)
		brokertest.Must(t, err)
		f.until("no list is left", func() bool { return f.blocks() == 0 })
	}
}
