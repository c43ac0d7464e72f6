package inbox_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

func numbers(from, to int) (values []string) {
	for i := from; i < to; i++ {
		values = append(values, fmt.Sprint(i))
	}
	return values
}

func TestSessionHasOneOrderAcrossBlocksAndTails(t *testing.T) {
	f := newFixture(t)
	f.attach("c").subscribe(subscription("a/0", 1), subscription("a/#", 1), subscription("a/1", 2)).detach()
	var want []string
	for i, value := range numbers(0, 3000) {
		f.send(message(fmt.Sprint("a/", i%3), value))
		want = append(want, slices.Repeat([]string{value}, min(2, 3-i%3))...)
		if i == 2000 {
			f.until("blocks are stored", func() bool { return f.blocks() > 0 })
		}
	}
	f.attach("c").join(10_000).want(want...)
}

func TestMessageIsStoredOnceAndOnlyIfWanted(t *testing.T) {
	f := newFixture(t)
	for _, id := range numbers(0, 10) {
		f.attach(id).subscribe(subscription("all", 1)).detach()
	}
	f.publish("all", "m")
	put := message("other", "unwanted")
	put.Puts = []kernel.KV{{Key: []byte("test/k"), Value: []byte("v")}}
	for _, a := range []datagroup.Append{message("other", "unwanted"), put} {
		if res := f.append(a); !res.Unmatched {
			t.Errorf("outcome without a subscription: got %+v, want Unmatched", res)
		}
	}

	if _, end := f.bounds(); end != 1 || f.keys("test/") != 1 {
		t.Errorf("records and written keys: got %d and %d, want 1 and 1", end, f.keys("test/"))
	}
	f.until("offline sessions leave memory", func() bool { return f.x.SessionsInMemory(f.topic) == 0 })

	late := f.attach("late").subscribe(subscription("all", 1)).join(10)
	f.publish("all", "n")
	late.want("n")

	for _, id := range numbers(0, 10) {
		f.attach(id).join(10).want("m", "n")
	}
}

func TestOnlySentMessagesAreRedelivered(t *testing.T) {
	f := newFixture(t)
	c := f.attach("c").subscribe(subscription("a", 1)).join(4)
	f.publish("a", numbers(0, 5)...)
	c.want("0", "1", "2", "3")

	c.settle(kernel.Accept, "1")
	c.settle(kernel.Cancel, "3")
	c.detach()
	f.until("the session leaves memory", func() bool { return f.x.SessionsInMemory(f.topic) == 0 })

	c = f.attach("c").join(10)
	c.want("0*", "2*", "3", "4")

	old := c
	c = f.attach("c").join(0)
	old.until("the old consumer ends", func() bool { return kernel.CodeOf(old.ended) == kernel.CodeFenced })

	records := append(old.recordsOf("2"), kernel.RecordID{Partition: 1, Offset: 1})
	if got := c.Reacquire(records); !slices.Equal(got, []bool{true, false}) {
		t.Errorf("Reacquire of an unacknowledged and an acknowledged message: got %v", got)
	}

	c.Credit(10)
	c.want("0*", "3*", "4*")
}

func TestQoS0ReachesOnlyConnectedSessions(t *testing.T) {
	f := newFixture(t)
	f.attach("one").subscribe(subscription("a", 1)).detach()
	f.attach("zero").subscribe(subscription("a", 0)).detach()
	if res := f.append(message("a", "nobody", qos0)); res.Unmatched || res.Offset >= 0 {
		t.Errorf("QoS 0 message for offline sessions: got %+v, want it matched and not stored", res)
	}

	online := f.attach("online").subscribe(subscription("a", 0)).join(10)
	f.append(message("a", "early", qos0))
	f.publish("a", "queued")
	one, zero := f.attach("one").join(10), f.attach("zero").join(10)
	f.append(message("a", "late", qos0))
	online.want("early", "queued", "late")
	one.want("queued", "late")
	zero.want("late")
}

func TestQoS0IsQueuedIfConfigured(t *testing.T) {
	f := newFixture(t, func(cfg *broker.Config) { cfg.Limits.Sessions.QueueQoS0 = true })
	f.attach("c").subscribe(subscription("a", 0)).detach()
	f.append(message("a", "m", qos0))
	f.until("a block is stored", func() bool { return f.blocks() > 0 })
	f.attach("c").join(10).want("m")
}

func TestPlainBatchReachesOnlyLinkedSubscriptions(t *testing.T) {
	f := newFixture(t)
	sub := subscription("q", 1)
	unlinked := f.attach("unlinked").subscribe(sub, subscription("#", 1)).join(10)
	sub.Linked = true
	linked := f.attach("linked").subscribe(sub).join(10)
	f.append(datagroup.Append{Names: []kernel.InboxName{{Name: "q", Plain: true}}, Batch: brokertest.BatchOf("k1", "k2")})
	f.publish("q", "m")

	linked.want("k1", "k2", "m")
	unlinked.want("m", "m")
}

func TestPartlyRefusedBatchHasAFinalOutcome(t *testing.T) {
	f := newFixture(t, func(cfg *broker.Config) { cfg.Limits.Store.RecordBytes = 100 << 10 })
	f.attach("c").subscribe(subscription("a", 1)).detach()
	batch := brokertest.BatchOf("fits", strings.Repeat("x", 200<<10))
	err := f.outcomes.Wait(t, f.send(datagroup.Append{Names: []kernel.InboxName{{Name: "a"}}, Batch: batch})).Err
	if err == nil || kernel.CodeOf(err) != kernel.CodeLimit {
		t.Errorf("outcome = %v (code %d), want CodeLimit, after which a node does not send the batch again",
			err, kernel.CodeOf(err))
	}
}

func TestLoweringQoSKeepsTheBacklog(t *testing.T) {
	f := newFixture(t)
	f.attach("c").subscribe(subscription("a", 1)).detach()
	f.publish("a", "0", "1", "2")
	c := f.attach("c").subscribe(subscription("a", 0)).join(1)
	c.want("0")

	c.settle(kernel.Accept, "0")
	c.detach()
	f.publish("a", "offline")
	f.until("the backlog is stored, and the session leaves memory", func() bool {
		return f.blocks() > 0 && f.x.SessionsInMemory(f.topic) == 0
	})

	c = f.attach("c").subscribe(subscription("a", 1)).subscribe(subscription("a", 0)).join(10)
	f.publish("a", "online")
	c.want("1", "2", "online")
	c.settle(kernel.Accept, "1", "2", "online")
	c.detach()
	f.wantEmptyLog()
}

func TestUnlinkingDiscardsOnlyPlainMessages(t *testing.T) {
	f := newFixture(t)
	sub := subscription("q", 1)
	sub.Linked = true
	c := f.attach("c").subscribe(sub).join(2)
	for _, suffix := range []string{"0", "1"} {
		f.append(datagroup.Append{Names: []kernel.InboxName{{Name: "q", Plain: true}}, Batch: brokertest.BatchOf("k" + suffix)})
		f.publish("q", "m"+suffix)
	}

	c.want("k0", "m0")
	c.detach()
	f.until("the session leaves memory", func() bool { return f.x.SessionsInMemory(f.topic) == 0 })

	f.attach("c").subscribe(subscription("q", 1)).join(10).want("m0*", "m1")
	f.wantDiscards(kernel.DiscardDeleted, 2)
}

func TestForgedNamesAreIgnored(t *testing.T) {
	f := newFixture(t)
	victim := f.attach("victim").subscribe(subscription("secret", 1)).join(10)
	f.attach("other").subscribe(subscription("open", 1))
	f.append(message("open", "forged", kernel.Header{Key: kernel.InboxHeader, Value: []byte("\x0csecret")}))
	f.publish("secret", "m")
	victim.want("m")
}

func TestDeduplicationIsPerTopicName(t *testing.T) {
	f := newFixture(t)
	c := f.attach("c").subscribe(subscription("+", 1)).join(10)
	for _, name := range []string{"a", "a", "b"} {
		a := message(name, name)
		a.Key.ID = kernel.NewDedupID([]byte("id"))
		f.append(a)
	}
	c.want("a", "b")
}

func TestQoS2PacketIDsOutliveConnectionsAndSubscriptions(t *testing.T) {
	f := newFixture(t)
	c := f.attach("c").subscribe(subscription("a", 2)).join(10)
	f.publish("a", "0", "1", "2")
	c.want("0", "1", "2")

	first, second := kernel.QoS2ID{PacketID: 7, Count: 1}, kernel.QoS2ID{PacketID: 8, Count: 2}
	c.BindQoS2(first, 1, 0)
	c.BindQoS2(second, 1, 1)
	c.AcceptQoS2(first, 1, 0)
	c.until("the calls are committed", func() bool { return c.events == 3 })

	c.detach()
	f.until("the session leaves memory", func() bool { return f.x.SessionsInMemory(f.topic) == 0 })

	c = f.attach("c").join(10)
	want := []kernel.QoS2Delivery{{QoS2ID: first, Received: true, Partition: 1}, {QoS2ID: second, Partition: 1, Offset: 1}}
	if !slices.Equal(c.state.Deliveries, want) {
		t.Errorf("deliveries: got %v, want %v", c.state.Deliveries, want)
	}
	c.want("2*")

	c.CompleteQoS2(first)
	brokertest.Must(t, f.x.Unsubscribe(brokertest.Soon(t), f.name("c"), []string{"a"}, nil))
	want[1].Received = true
	if got := f.attach("c").state; !slices.Equal(got.Deliveries, want[1:]) || got.Topic != f.topic {
		t.Errorf("state after Unsubscribe: got %v, want the topic and %v", got, want[1:])
	}
}

func TestStalledConsumerDoesNotDelayOthers(t *testing.T) {
	f := newFixture(t)
	stalled := f.attach("stalled").subscribe(subscription("a", 1)).join(1)
	fast := f.attach("fast").subscribe(subscription("a", 1)).join(5000)
	f.publish("a", numbers(0, 5000)...)
	fast.want(numbers(0, 5000)...)
	stalled.want("0")

	backlogs, err := f.x.Backlogs(brokertest.Soon(t), f.name("stalled"))
	if err != nil || backlogs[0].Ready != 4999 || backlogs[0].Unacked != 1 {
		t.Errorf("backlog: got %+v, %v, want 4999 ready and 1 unacknowledged", backlogs, err)
	}
	if n, err := f.x.Purge(brokertest.Soon(t), f.name("stalled")); n != 4999 || err != nil {
		t.Errorf("purged: got %d, %v, want 4999", n, err)
	}

	stalled.Credit(10)
	f.publish("a", "last")
	stalled.want("last")
}

func TestOneCopyIsForTheHighestQoS(t *testing.T) {
	f := newFixture(t)
	f.attach("c").subscribe(subscription("a/0", 1), subscription("a/#", 1), subscription("a/1", 2)).detach()
	values := numbers(0, 1500)
	for i, value := range values {
		f.send(message(fmt.Sprint("a/", i%3), value))
		if i == 1000 {
			f.until("blocks are stored", func() bool { return f.blocks() > 0 })
		}
	}

	c := f.attach("c").joinForOneCopy(10_000)
	c.want(values...)
	for i, value := range values {
		if got, want := c.recordsOf(value)[0].Partition, []int32{1, 3, 2}[i%3]; got != want {
			t.Fatalf("subscription of message %d: got %d, want %d", i, got, want)
		}
	}

	c.settle(kernel.Accept, values...)
	f.wantEmptyLog()
}

func TestOneCopyIsRedeliveredOnce(t *testing.T) {
	f := newFixture(t)
	old := f.attach("c").subscribe(subscription("a", 2), subscription("#", 1)).joinForOneCopy(10)
	f.publish("a", numbers(0, 4)...)
	old.want(numbers(0, 4)...)

	old.settle(kernel.Accept, "0")
	id := kernel.QoS2ID{PacketID: 7, Count: 1}
	old.BindQoS2(id, 1, 1)
	old.until("the packet ID is committed", func() bool { return old.events == 1 })

	old.detach()
	f.until("the session leaves memory", func() bool { return f.x.SessionsInMemory(f.topic) == 0 })

	c := f.attach("c").joinForOneCopy(0)
	c.Reacquire(old.recordsOf("2"))
	c.Credit(10)
	c.want("3*")
	c.AcceptQoS2(id, 1, 1)
	c.Settle(kernel.Accept, 1, 2, 3)
	f.wantEmptyLog()
}

func TestOneCopySurvivesTheRemovalOfItsSubscription(t *testing.T) {
	f := newFixture(t)
	c := f.attach("c").subscribe(subscription("a", 1), subscription("#", 1)).joinForOneCopy(10)
	f.publish("a", "m")
	c.want("m")
	brokertest.Must(t, f.x.Unsubscribe(brokertest.Soon(t), f.name("c"), []string{"a"}, nil))
	c.want("m")
	c.settle(kernel.Accept, "m")
	f.wantEmptyLog()
}
