package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// TestAbandonedExchangesGo: an exchange that is to go with its last binding has lost that with
// the facade before. It goes unless its client comes back to declare or to bind it.
func TestAbandonedExchangesGo(t *testing.T) {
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
	for _, name := range append(kept, "unused") { // they are looked at by name: this one last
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

// TestAbandonedQueuesGo: a listed queue that is to go with its last consumer may have lost that
// with the facade before. It goes unless somebody comes back to declare it or to consume.
func TestAbandonedQueuesGo(t *testing.T) {
	slow.Skip(t)
	n, _ := serveNode(t)
	c := connect(t, serveAgain(t, n)) // the first facade of a single node lists none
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

// TestListedQueueWithOtherReaders: its topic stays for them when it is deleted, but not in the catalog.
func TestListedQueueWithOtherReaders(t *testing.T) {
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

// TestListedQueueEndsWithASingleNode: there a start is a restart of the broker.
func TestListedQueueEndsWithASingleNode(t *testing.T) {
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
