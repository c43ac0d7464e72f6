//go:build unported

package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// TestAbandonedExchangesAreDeleted checks that an auto-delete exchange that lost its last
// binding in a failover is deleted unless a client declares or binds it again.
func TestAbandonedExchangesAreDeleted(t *testing.T) {
	slow.Skip(t)
	exchange := func(c *Conn, name string) {
		t.Helper()
		if err := c.DeclareExchange(soon(t), kernel.Exchange{Name: name, Type: kernel.Fanout, AutoDelete: name != "plain"}); err != nil {
			t.Fatal(err)
		}
	}
	n, b := serveNode(t)
	c := connect(t, b)
	declare(t, c, QueueSpec{Name: "mine", Exclusive: true})
	kept := []string{"bound", "declared", "plain"}
	for _, name := range append(kept, "unused") { // checked in name order, so "unused" is last
		exchange(c, name)
		bind(t, c, name, "mine", "")
	}
	c = connect(t, serveAgain(t, n))
	exchange(c, "declared")
	declare(t, c, QueueSpec{Name: "mine", Exclusive: true})
	bind(t, c, "bound", "mine", "")
	until(t, "the abandoned one is gone", func() bool { _, err := c.Exchange("unused"); return err != nil })
	for _, name := range kept {
		if _, err := c.Exchange(name); err != nil {
			t.Error(err)
		}
	}
}

// TestAbandonedQueuesAreDeleted checks that a non-durable auto-delete queue is deleted
// after a failover unless a client declares or consumes it again.
func TestAbandonedQueuesAreDeleted(t *testing.T) {
	slow.Skip(t)
	n, _ := serveNode(t)
	c := connect(t, serveAgain(t, n)) // a single node's first broker does not replicate non-durable queues
	kept := []string{"consumed", "declared", "plain"}
	for _, name := range append(kept, "unused") {
		declare(t, c, QueueSpec{Name: name, AutoDelete: name != "plain"})
	}
	c = connect(t, serveAgain(t, n))
	declare(t, c, QueueSpec{Name: "declared", AutoDelete: true, Redeclare: true, Replicated: true})
	consume(t, c, "consumed", kernel.ConsumerOptions{}, 1)
	until(t, "the abandoned one is gone", func() bool { _, err := c.plainTopic("unused"); return err != nil })
	c = connect(t, serveAgain(t, n))
	for _, name := range kept {
		if topic, err := c.plainTopic(name); err != nil || !topic.Volatile {
			t.Errorf("%s: %+v, %v", name, topic, err)
		}
	}
	_, err := c.DeclareQueue(soon(t), QueueSpec{Name: "unused", AutoDelete: true, Redeclare: true, Replicated: true})
	wantCode(t, err, kernel.CodeNotFound)
}

// TestDeleteNonDurableQueueWithOtherGroups checks that the topic remains for the other
// groups but leaves the catalog.
func TestDeleteNonDurableQueueWithOtherGroups(t *testing.T) {
	n, _ := serveNode(t)
	c := connect(t, serveAgain(t, n))
	declare(t, c, QueueSpec{Name: "q"})
	bind(t, c, "amq.fanout", "q", "")
	declare(t, c, QueueSpec{Name: "$share/g/q", Durable: true})
	if _, err := c.DeleteQueue(soon(t), "q", false, false); err != nil {
		t.Fatal(err)
	}
	_, err := connect(t, serveAgain(t, n)).Queue("q")
	wantCode(t, err, kernel.CodeNotFound)
}

// TestNonDurableQueueEndsWithSingleNodeRestart checks that a non-durable queue does not
// survive the restart of a single node.
func TestNonDurableQueueEndsWithSingleNodeRestart(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	b.failoverWait = reattachTimeout
	c := connect(t, b)
	if info, err := c.DeclareQueue(soon(t), QueueSpec{Name: "q"}); err != nil || !info.Replicated {
		t.Fatalf("%+v, %v", info, err)
	}
	bind(t, c, "amq.fanout", "q", "")
	c.Close()
	shut(t, b)
	b = open(t, dir)
	if info, err := connect(t, b).DeclareQueue(soon(t), QueueSpec{Name: "q"}); err != nil || info.Replicated || len(b.Bindings(kernel.DefaultTenant)) > 0 {
		t.Errorf("%+v, %v, bindings %v", info, err, b.Bindings(kernel.DefaultTenant))
	}
}
