//go:build unported

package broker

import (
	"context"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func callOf(id uint64) context.Context {
	return WithCall(context.Background(), Call{Conn: "client", ID: id})
}

// TestCallsAreRecorded checks that a call is recorded only with a durable change, and that
// a later broker does not repeat it.
func TestCallsAreRecorded(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c, other := connect(t, b), connect(t, b)
	x := kernel.Exchange{Name: "x", Type: kernel.Direct, Durable: true}
	bd := kernel.Binding{Exchange: "x", Queue: "q", Key: "k"}
	declare := func(q QueueSpec) func(*Conn, context.Context) error {
		return func(c *Conn, ctx context.Context) error { _, err := c.DeclareQueue(ctx, q); return err }
	}
	remove := func(name string) func(*Conn, context.Context) error {
		return func(c *Conn, ctx context.Context) error {
			_, err := c.DeleteQueue(ctx, name, false, false)
			return err
		}
	}
	queue, share := declare(QueueSpec{Name: "q", Durable: true}), declare(QueueSpec{Name: "$share/g/q", Durable: true})
	if _, err := c.CreateTopic(context.Background(), TopicSpec{Name: "log", Partitions: 1, Retention: kernel.RetainDay}); err != nil {
		t.Fatal(err)
	}
	steps := []struct {
		name  string
		do    func(*Conn, context.Context) error
		noted bool
	}{
		{"declare a queue", queue, true},
		{"declare it again", queue, false},
		{"declare a topic", declare(QueueSpec{Name: "log", Durable: true}), true},
		{"declare a share", share, true},
		{"declare it again", share, false},
		{"declare in memory", declare(QueueSpec{Name: "memory"}), false},
		{"declare without a name", declare(QueueSpec{Durable: true}), true},
		{"declare an exchange", func(c *Conn, ctx context.Context) error { return c.DeclareExchange(ctx, x) }, true},
		{"bind", func(c *Conn, ctx context.Context) error { return c.Bind(ctx, bd) }, true},
		{"bind again", func(c *Conn, ctx context.Context) error { return c.Bind(ctx, bd) }, false},
		{"unbind", func(c *Conn, ctx context.Context) error { return c.Unbind(ctx, bd) }, true},
		{"delete a queue that others read", remove("q"), true},
		{"delete the share", remove("$share/g/q"), true},
		{"delete what is not there", remove("q"), false},
		{"delete what is in memory", remove("memory"), false},
		{"delete an exchange", func(c *Conn, ctx context.Context) error { return c.DeleteExchange(ctx, "x", false) }, true},
	}
	for i, s := range steps {
		before := b.catalog.Revision()
		if err := s.do(c, callOf(uint64(i))); err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		if n := b.catalog.Revision() - before; n > 1 && strings.HasPrefix(s.name, "declare") {
			t.Errorf("%s: took %d commands, so it is not atomic", s.name, n)
		}
		if noted := b.catalog.State().Done(catalog.Call{Conn: "client", ID: uint64(i)}) > 0; noted != s.noted {
			t.Errorf("%s: noted %v", s.name, noted)
		}
		if b.alreadyApplied(callOf(uint64(i))) {
			t.Errorf("%s: the same broker did not execute the call again", s.name)
		}
	}
	if err := declare(QueueSpec{Name: "q", Durable: true})(other, context.Background()); err != nil {
		t.Fatal(err)
	}
	shut(t, b)

	b = open(t, dir)
	c = connect(t, b)
	before := b.catalog.Revision()
	for i, s := range steps {
		if b.alreadyApplied(callOf(uint64(i))) != s.noted {
			t.Errorf("%s: recorded call %v was forgotten", s.name, s.noted)
		}
		if !s.noted {
			continue
		}
		if err := s.do(c, callOf(uint64(i))); err != nil {
			t.Errorf("%s, again: %v", s.name, err)
		}
	}
	if now := b.catalog.Revision(); now != before {
		t.Errorf("%d changes", now-before)
	}
}

// TestRolledBackCallIsNotRecorded checks that a retry does not mistake a half-failed
// declaration for a completed one.
func TestRolledBackCallIsNotRecorded(t *testing.T) {
	b := open(t, t.TempDir())
	kt := &kernel.Topic{ID: newTopicID(), Tenant: "/", Name: "q", Partitions: 1, Placement: datadir.DataGroup}
	ctx, call := callOf(1), catalog.Call{Conn: "client", ID: 1}
	if err := b.commitCall(ctx, catalog.PutTopic{Topic: *kt}); err != nil {
		t.Fatal(err)
	}
	noted := b.catalog.State().Done(call) > 0
	b.undoTopic(ctx, kt)
	state := b.catalog.State()
	if _, there := state.TopicByID(kt.ID); there || !noted || state.Done(call) > 0 {
		t.Errorf("there %v, noted %v, done %v", there, noted, state.Done(call) > 0)
	}
}

// TestRepeatedPurge checks that a retried purge spares messages published since the first
// attempt and a recreated queue, and creates no dead letters.
func TestRepeatedPurge(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	p := publisher(t, c)
	purge := func(id uint64, want, left int64) {
		t.Helper()
		n, err := c.PurgeQueue(callOf(id), "q")
		info, _ := c.Queue("q")
		if err != nil || n != want || info.Ready != left {
			t.Errorf("purge %d: %d, %v, want %d; %d are left, want %d", id, n, err, want, info.Ready, left)
		}
	}
	declare(t, c, QueueSpec{Name: "dead", Durable: true})
	declare(t, c, QueueSpec{Name: "q", Durable: true, Arguments: []kernel.Argument{
		text("x-dead-letter-exchange", ""), text("x-dead-letter-routing-key", "dead"),
	}})
	p.exchange("", "q", "1")
	p.exchange("", "q", "2")
	purge(1, 2, 0)
	p.exchange("", "q", "3")
	purge(1, 0, 1)
	purge(2, 1, 0)

	// A purge that started but did not finish.
	p.exchange("", "q", "4")
	topic, err := c.plainTopic("q")
	if err != nil {
		t.Fatal(err)
	}
	g, _ := c.tenant.find(kernel.QueueAddress("/", "q"))
	b.recordPurge(callOf(3), topic.Topic, g)
	p.exchange("", "q", "5")
	purge(3, 1, 1)

	// Dead letters are ordered, so one from the purge would precede this one.
	m, in := consume(t, c, "q", kernel.ConsumerOptions{}, 1)
	in.wait(t, 1)
	m.Settle(kernel.Reject, 0, 4, 4)
	awaitCounts(t, c, "q", 0, 0)
	_, dead := consume(t, c, "dead", kernel.ConsumerOptions{}, 10)
	if got := dead.wait(t, 1); got[0] != "5" {
		t.Errorf("the dead letter is of %q", got)
	}

	// A purge of an empty queue records nothing.
	purge(4, 0, 0)
	if ends := b.catalog.State().Ends(catalog.Call{Conn: "client", ID: 4}); ends != nil {
		t.Errorf("the purge of an empty queue was recorded up to %v", ends)
	}

	if _, err := c.DeleteQueue(soon(t), "q", false, false); err != nil {
		t.Fatal(err)
	}
	for _, q := range []QueueSpec{{Name: "q"}, {Name: "q", Durable: true}} {
		declare(t, c, q)
		p.exchange("", "q", "6")
		purge(3, 0, 1)
		if _, err := c.DeleteQueue(soon(t), "q", false, false); err != nil {
			t.Fatal(err)
		}
	}
}
