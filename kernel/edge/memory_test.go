package edge

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// TestMemoryIsBounded: a connection that declares for ever is remembered the latest of.
func TestMemoryIsBounded(t *testing.T) {
	var m memory
	for i := range maxMemory + 10 {
		name := fmt.Sprint(i)
		m.exchange(kernel.Exchange{Name: name})
		m.queue(broker.QueueSpec{Name: name}, false)
		m.bind(kernel.Binding{Exchange: name, Queue: name})
		m.bind(kernel.Binding{Exchange: "", Queue: name, Key: "k"})
	}
	if len(m.exchanges) != maxMemory || len(m.queues) != maxMemory || len(m.bindings) > maxMemory {
		t.Errorf("%d exchanges, %d queues, %d bindings", len(m.exchanges), len(m.queues), len(m.bindings))
	}
	for _, q := range m.queues {
		if q.Name == "9" {
			t.Error("the oldest are remembered")
		}
	}
	if m.bindings[len(m.bindings)-1].Queue != fmt.Sprint(maxMemory+9) {
		t.Error("the latest is not")
	}
}

// TestListedQueueThatHasGone: who still consumes it has it again, with its binding: it may have gone
// as unused while his node hung. For who has only declared it, it is deleted.
func TestListedQueueThatHasGone(t *testing.T) {
	w := newWorld(t)
	w.serve()
	w.move() // the first facade of a single node lists none
	c, names := w.conn(), []string{"consumed", "declared"}
	for _, name := range names {
		_, err := c.DeclareQueue(soon(t), broker.QueueSpec{Name: name, AutoDelete: true})
		must(t, err)
		must(t, c.Bind(soon(t), kernel.Binding{Exchange: "amq.fanout", Queue: name}))
	}
	_, err := c.Join(soon(t), kernel.QueueAddress("/", "consumed"), kernel.ConsumerOptions{}, nil, newReader())
	must(t, err)
	w.rest()
	w.now, err = w.node.Serve(soon(t)) // which the edge does not know yet
	must(t, err)
	other, err := w.now.Connect(kernel.Identity{User: "guest", Tenant: "/"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	must(t, err)
	defer other.Close()
	for _, name := range names {
		_, err := other.DeleteQueue(soon(t), name, false, false)
		must(t, err)
	}
	w.Set(Local(w.now))
	info, err := c.Queue("consumed")
	if bound := w.now.Bindings("/"); err != nil || info.Consumers != 1 || len(bound) != 1 || bound[0].Queue != "consumed" {
		t.Errorf("%+v, %v; bindings %+v", info, err, bound)
	}
}
