package edge

import (
	"context"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// forgetful is a host that does a deletion, and is lost then: lost says what happens before
// anybody is told that nobody knows.
type forgetful struct {
	Host
	lost func()
}

type forgetfulLink struct {
	Link
	h *forgetful
}

func (h *forgetful) Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (Link, error) {
	l, err := h.Host.Connect(id, info, end)
	return forgetfulLink{l, h}, err
}

func (l forgetfulLink) DeleteQueue(ctx context.Context, name string, ifUnused, ifEmpty bool) (int64, error) {
	if _, err := l.Link.DeleteQueue(ctx, name, ifUnused, ifEmpty); err != nil {
		return 0, err
	}
	l.h.lost()
	return 0, kernel.Errorf(kernel.CodeUnknown, "", "", "the outcome in the catalog is unknown")
}

// TestDoneOnceByAHostOfTheProcess: a host of the client's own node that does not know what has
// become of a call, as it leads no more, leaves that to the next one, which leaves alone
// what was declared since.
func TestDoneOnceByAHostOfTheProcess(t *testing.T) {
	t.Run("durable", func(t *testing.T) { deletedOnce(t, newQueue) })
	t.Run("listed", func(t *testing.T) { deletedOnce(t, broker.QueueSpec{Name: "q"}) })
}

func deletedOnce(t *testing.T, q broker.QueueSpec) {
	w := newWorld(t)
	w.serve()
	w.rest() // the first facade of a single node lists none
	b, err := w.node.Serve(soon(t))
	must(t, err)
	w.now = b
	var theirs *broker.Conn
	w.Set(&forgetful{Local(b), func() {
		w.Set(nil)
		w.rest()
		b, err := w.node.Serve(soon(t))
		must(t, err)
		w.now = b
		theirs, err = b.Connect(kernel.Identity{User: "guest", Tenant: "/"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
		must(t, err)
		t.Cleanup(theirs.Close)
		if _, err := theirs.Queue("q"); kernel.CodeOf(err) != kernel.CodeNotFound {
			t.Errorf("it was not deleted: %v", err)
		}
		_, err = theirs.DeclareQueue(soon(t), q)
		must(t, err)
		w.Set(Local(b))
	}})
	c := w.conn()
	_, err = c.DeclareQueue(soon(t), q)
	must(t, err)
	_, err = c.DeleteQueue(soon(t), "q", false, false)
	must(t, err)
	if _, err := theirs.Queue("q"); err != nil {
		t.Errorf("it was deleted twice: %v", err)
	}
	_, err = c.DeleteQueue(soon(t), "q", false, false)
	must(t, err)
	if _, err := theirs.Queue("q"); kernel.CodeOf(err) != kernel.CodeNotFound {
		t.Errorf("another deletion is taken for the same: %v", err)
	}
}
