package session_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// queues are bound to the topic "t". Each is in its own data group.
var queues = []string{"q1", "q2"}

// world is a node with two data groups and one client that publishes with QoS 2.
type world struct {
	t     *testing.T
	ctx   context.Context
	fs    *vfstest.MemFS
	b     *broker.Broker
	admin *broker.Conn
	conn  *connection
}

// connection is one connection of the client.
type connection struct {
	*session.Session
	conn     *broker.Conn
	outcomes outcomes
}

type outcomes chan error

func (o outcomes) Completed(_ uint64, res kernel.Result) { o <- res.Err }

func (o outcomes) Flush() {}

func newWorld(t *testing.T) *world {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	w := &world{t: t, ctx: ctx, fs: vfstest.NewMem()}
	t.Cleanup(cancel)
	w.start()
	t.Cleanup(w.stop)

	for i, q := range queues {
		for {
			changed := w.b.Controller.Changed()
			if g, ok := w.b.View.State().DataGroup(uint32(i + 1)); ok && g.Ready {
				break
			}
			select {
			case <-changed:
			case <-ctx.Done():
				t.Fatalf("data group %d did not become ready", i+1)
			}
		}

		_, err := w.admin.DeclareQueue(ctx, topology.QueueSpec{
			Name:      q,
			Durable:   true,
			Arguments: []kernel.Argument{{Name: "x-data-group", Value: int64(i + 1)}},
		})
		w.must(err)
		w.must(w.admin.Bind(ctx, binding(q)))
	}

	w.reconnect(true)
	return w
}

func binding(queue string) kernel.Binding {
	return kernel.Binding{Exchange: kernel.ExchangeTopic, Queue: queue, Key: "t"}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) start() {
	cfg := broker.Config{DataDir: "data", FS: w.fs}
	cfg.Cluster.Listen = "127.0.0.1:0" // only a cluster has several data groups
	cfg.Cluster.DataGroups, cfg.Limits.Sessions.TakeoverBurst = len(queues), 1000
	b, err := broker.Open(w.ctx, cfg)
	w.must(err)
	w.must(b.WaitReady(w.ctx))
	w.b = b
	w.admin = w.connect()
}

// stop closes the node without waiting for its connections.
func (w *world) stop() {
	ctx, cancel := context.WithCancel(w.ctx)
	cancel()
	_ = w.b.Close(ctx) // it may report the canceled context
}

// crash restarts the node with what it had synced.
func (w *world) crash() {
	w.fs = w.fs.CrashClone(nil)
	w.stop()
	w.start()
}

func (w *world) connect() *broker.Conn {
	c, err := w.b.Connect(kernel.Identity{User: "guest", Tenant: kernel.DefaultTenant},
		kernel.ConnectionInfo{Protocol: "test"}, nil)
	w.must(err)
	return c
}

func (w *world) reconnect(clean bool) {
	w.t.Helper()
	c := w.connect()
	s, present, err := c.AttachSession(w.ctx, session.Request{ClientID: "c", Clean: clean, Expiry: time.Hour}, nil)
	w.must(err)
	if present == clean {
		w.t.Fatalf("present = %v after an attach with clean = %v", present, clean)
	}
	w.conn = &connection{s, c, make(outcomes, 1024)}
}

// send publishes without waiting; its outcome follows in c.outcomes.
func (c *connection) send(packetID uint16, value string) {
	r := &kernel.Record{Key: []byte("t"), Value: []byte(value)}
	if _, err := c.PublishQoS2(c.conn.Publisher(nil), packetID, "t", r, publish.Options{}, c.outcomes, 0); err != nil {
		c.outcomes <- err
	}
}

func (c *connection) publish(packetID uint16, value string) error {
	c.send(packetID, value)
	return <-c.outcomes
}

func (c *connection) release(packetID uint16) error {
	done := make(chan error, 1)
	c.Release([]uint16{packetID}, func(_ []uint16, err error) { done <- err })
	return <-done
}

// check fails unless every queue has exactly the given values, in any order.
func (w *world) check(want ...string) {
	w.t.Helper()
	slices.Sort(want)
	for i, q := range queues {
		c, err := w.admin.Join(w.ctx, kernel.QueueAddress(kernel.DefaultTenant, q), kernel.ConsumerOptions{Pull: true}, nil)
		w.must(err)
		if c.Location().Group != uint32(i+1) {
			w.t.Fatalf("%s is in %v, want data group %d", q, c.Location(), i+1)
		}

		var got []string
		for before := -1; before < len(got); {
			before = len(got)
			w.must(c.Acquire(100, func(batch []kernel.Delivery, _ int64) {
				for _, d := range batch {
					got = append(got, string(d.Record.Value))
				}
			}))
		}

		c.Leave()
		slices.Sort(got)
		if !slices.Equal(got, want) {
			w.t.Errorf("not stored exactly once: %s has %q, want %q", q, got, want)
		}
	}
}

// TestResendCompletesMissingAppends checks that the resend of a publish that only one group has
// stored reaches only the other.
func TestResendCompletesMissingAppends(t *testing.T) {
	w := newWorld(t)
	var want []string
	for i, q := range queues {
		w.must(w.admin.Unbind(w.ctx, binding(q)))
		w.must(w.conn.publish(1, q))
		w.must(w.admin.Bind(w.ctx, binding(q)))
		w.conn.Stall()
		if i == 0 {
			w.crash()
		}
		w.reconnect(false)
		w.must(w.conn.publish(1, q))
		w.must(w.conn.release(1))
		want = append(want, q)
	}
	w.check(want...)
}

// TestFencedConnection checks that a connection that has missed a takeover can neither store a
// message nor free a packet ID, and gets no confirm.
func TestFencedConnection(t *testing.T) {
	for _, clean := range []bool{false, true} {
		w := newWorld(t)
		old := w.conn
		w.must(old.publish(1, "a"))
		old.Stall()
		w.reconnect(clean)
		w.must(w.conn.release(1))
		w.must(w.conn.publish(1, "b"))
		w.must(w.conn.publish(2, "c"))
		for what, err := range map[string]error{
			"repeat":  old.publish(2, "c"),
			"publish": old.publish(3, "d"),
			"release": old.release(1),
		} {
			if kernel.CodeOf(err) != kernel.CodeFenced {
				t.Errorf("clean = %v: the old connection's %s returned %v, want CodeFenced", clean, what, err)
			}
		}

		w.conn.Stall()
		w.reconnect(false)
		w.must(w.conn.publish(1, "b"))
		w.check("a", "b", "c")
	}
}

// TestCleanStartForgetsPacketIDs checks that a new session's publish is not taken for a repeat.
func TestCleanStartForgetsPacketIDs(t *testing.T) {
	w := newWorld(t)
	w.must(w.conn.publish(1, "a"))
	w.conn.Close()
	w.reconnect(true)
	w.must(w.conn.publish(1, "b"))
	w.check("a", "b")
}

// TestHistories runs a client through seeded sequences of disconnects, crashes and stalled
// connections that wake up later. Each message must be stored once in both data groups.
func TestHistories(t *testing.T) {
	slow.Skip(t)
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runHistory(newWorld(t), rand.New(rand.NewPCG(seed, 0))) })
	}
}

func runHistory(w *world, rng *rand.Rand) {
	var sent []string
	var delayed []func() // packets that a stalled connection has not processed yet
	// interrupt may lose the connection while a packet is unprocessed, in flight or unanswered.
	interrupt := func(packet func(c *connection)) bool {
		c := w.conn
		switch fault := rng.IntN(24); {
		case fault < 4:
			c.Stall()
			delayed = append(delayed, func() { packet(c) })
		case fault < 6:
			c.Stall()
			packet(c)
		case fault < 8:
			packet(c)
			c.Close()
		case fault == 8:
			packet(c)
			w.crash()
			delayed = nil
		default:
			return false
		}

		w.reconnect(false)
		return true
	}

	for n := range 30 {
		id, value := uint16(1+rng.IntN(2)), fmt.Sprint(n)
		sent = append(sent, value)
		for interrupt(func(c *connection) { c.send(id, value) }) {
		}
		w.must(w.conn.publish(id, value))
		for interrupt(func(c *connection) { c.Release([]uint16{id}, func([]uint16, error) {}) }) {
		}
		w.must(w.conn.release(id))
		if len(delayed) > 0 && rng.IntN(2) == 0 {
			delayed[0]()
			delayed = delayed[1:]
		}
	}
	w.check(sent...)
}

// TestHistoriesCatch checks that the histories detect a missing epoch fence.
func TestHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{Test: "TestHistories", Finding: "not stored exactly once"}, "no-epoch-fence")
}
