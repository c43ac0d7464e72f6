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
