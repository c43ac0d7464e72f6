package forward

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
)

// onceCase is a call, and what undoes it.
type onceCase struct {
	before   []func(edge.Link) error
	do, undo func(edge.Link) error
	there    func(edge.Link) bool
	want     bool // what there says once it is done
}

// onceCases are those of clients that change what is durable.
func onceCases(t *testing.T) map[string]onceCase {
	ctx := context.Background()
	queue := broker.QueueSpec{Name: "q", Durable: true}
	exchange := kernel.Exchange{Name: "x", Type: kernel.Direct, Durable: true}
	binding := kernel.Binding{Exchange: "x", Queue: "q", Key: "k"}
	type step = func(edge.Link) error
	declareQueue := func(l edge.Link) error { _, err := l.DeclareQueue(ctx, queue); return err }
	deleteQueue := func(l edge.Link) error { _, err := l.DeleteQueue(ctx, "q", false, false); return err }
	deleteEmpty := func(l edge.Link) error { _, err := l.DeleteQueue(ctx, "q", true, true); return err }
	declareExchange := func(l edge.Link) error { return l.DeclareExchange(ctx, exchange) }
	deleteExchange := func(l edge.Link) error { return l.DeleteExchange(ctx, "x", false) }
	bind := func(l edge.Link) error { return l.Bind(ctx, binding) }
	unbind := func(l edge.Link) error { return l.Unbind(ctx, binding) }
	purge := func(l edge.Link) error { _, err := l.PurgeQueue(ctx, "q"); return err }
	createTopic := func(l edge.Link) error {
		_, err := l.CreateTopic(ctx, broker.TopicSpec{Name: "q", Partitions: 1, Retention: kernel.RetainDay})
		return err
	}
	deleteTopic := func(l edge.Link) error { return l.DeleteTopic(ctx, "q") }
	publish := func(l edge.Link) error {
		p := l.Publisher(newOutcomes())
		defer p.Close()
		if _, err := p.ToExchange("", "q", &kernel.Record{Value: []byte("v")}, kernel.PublishOptions{}, 1); err != nil {
			return err
		}
		return p.Settle(soon(t))
	}
	hasQueue := func(l edge.Link) bool { _, err := l.Queue("q"); return err == nil }
	hasTopic := func(l edge.Link) bool { _, err := l.Topic(ctx, "q", false); return err == nil }
	hasExchange := func(l edge.Link) bool { _, err := l.Exchange("x"); return err == nil }
	hasRecord := func(l edge.Link) bool { info, err := l.Queue("q"); return err == nil && info.Ready == 1 }
	hasBinding := func(l edge.Link) bool {
		p := l.Publisher(newOutcomes())
		defer p.Close()
		n, err := p.ToExchange("x", "k", &kernel.Record{}, kernel.PublishOptions{Mandatory: true}, 1)
		return err == nil && n == 1
	}
	declared, bindable := []step{declareQueue}, []step{declareQueue, declareExchange}
	return map[string]onceCase{
		"declare a queue":       {nil, declareQueue, deleteQueue, hasQueue, true},
		"declare a topic":       {[]step{createTopic}, declareQueue, deleteQueue, hasQueue, true},
		"delete a queue":        {declared, deleteQueue, declareQueue, hasQueue, false},
		"delete an empty queue": {declared, deleteEmpty, declareQueue, hasQueue, false},
		"declare an exchange":   {nil, declareExchange, deleteExchange, hasExchange, true},
		"delete an exchange":    {[]step{declareExchange}, deleteExchange, declareExchange, hasExchange, false},
		"create a topic":        {nil, createTopic, deleteTopic, hasTopic, true},
		"delete a topic":        {[]step{createTopic}, deleteTopic, createTopic, hasTopic, false},
		"bind":                  {bindable, bind, unbind, hasBinding, true},
		"unbind":                {append(bindable[:2:2], bind), unbind, bind, hasBinding, false},
		"purge a queue":         {[]step{declareQueue, publish}, purge, publish, hasRecord, false},
	}
}

// edgeOf is an edge of a host, and a client of it.
func edgeOf(t *testing.T, b *broker.Broker, h edge.Host) (*edge.Edge, *edge.Conn) {
	t.Helper()
	door := edge.New(edge.Config{Counters: b.Counters, Logger: zerolog.Nop()})
	t.Cleanup(door.Close)
	door.Set(h)
	c, err := door.Connect(kernel.Identity{User: "guest", Tenant: "/"}, kernel.ConnectionInfo{Protocol: "test", Remote: loopback},
		func(reason error) { t.Errorf("ended: %v", reason) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return door, c
}

// TestCallsTakeEffectOnce: the answer to a call is lost with the link, somebody else undoes
// what was done, and the call is repeated over the next link. It is answered, and what was
// undone stays so.
func TestCallsTakeEffectOnce(t *testing.T) {
	for name, c := range onceCases(t) {
		t.Run(name, func(t *testing.T) {
			c.loses(t, func(_ *edge.Edge, n *network, link *end) { link.Close() })
		})
	}
}

// TestCallsTakeEffectOnceThoughTheHostWasLeft: the same, and the link ends in good order as the host
// has it: the client's node was told that nobody serves, and comes back to the same host.
func TestCallsTakeEffectOnceThoughTheHostWasLeft(t *testing.T) {
	for name, c := range onceCases(t) {
		t.Run(name, func(t *testing.T) {
			c.loses(t, func(door *edge.Edge, n *network, link *end) {
				door.Set(nil)
				eventually(t, "the client has left", func() bool {
					n.server.mu.Lock()
					defer n.server.mu.Unlock()
					return len(n.server.tokens) == 0
				})
				link.Close()
				door.Set(NewHost(n, "1"))
			})
		})
	}
}

// loses has the answer to the call lost with the link.
func (c *onceCase) loses(t *testing.T, lose func(*edge.Edge, *network, *end)) {
	t.Helper()
	b := open(t)
	n, others := serve(t, b), serve(t, b)
	door, mine := edgeOf(t, b, NewHost(n, "1"))
	other := others.connect(t)
	for _, do := range c.before {
		if err := do(other); err != nil {
			t.Fatal(err)
		}
	}
	link, shut := n.near, make(chan struct{})
	link.gate.Store(&shut)
	done := make(chan error, 1)
	go func() { done <- c.do(mine) }()
	eventually(t, "it is done", func() bool { return c.there(other) == c.want })
	if err := c.undo(other); err != nil {
		t.Fatal(err)
	}
	lose(door, n, link)
	if err := <-done; err != nil {
		t.Errorf("the repeated call: %v", err)
	}
	if n.near == link {
		t.Error("the link was not made anew")
	}
	c.judge(t, mine, other)
}

// judge: it is undone still, and the next call is another one.
func (c *onceCase) judge(t *testing.T, mine, other edge.Link) {
	t.Helper()
	if c.there(other) == c.want {
		t.Error("it was done twice")
	}
	if err := c.do(mine); err != nil {
		t.Error(err)
	}
	if c.there(other) != c.want {
		t.Error("the next call is taken for the same")
	}
}

// lostHost is a node whose facade is lost, so that another one follows on the same
// replicas, as on another node. What the first has done its clients do not hear.
type lostHost struct {
	t     *testing.T
	node  *broker.Supervisor
	now   *broker.Broker
	first *network // to the first facade
	gone  atomic.Bool
}

func newLostHost(t *testing.T) *lostHost {
	t.Helper()
	h := &lostHost{t: t}
	var err error
	if h.node, err = broker.NewSupervisor(soon(t), broker.Config{DataDir: t.TempDir(), Logger: zerolog.Nop()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		h.end()
		if err := h.node.Close(); err != nil {
			t.Error(err)
		}
	})
	h.first = h.serve()
	first := h.now
	h.first.server.serving = func() *broker.Broker {
		if h.gone.Load() {
			return nil
		}
		return first
	}
	return h
}

func (h *lostHost) serve() *network {
	h.t.Helper()
	b, err := h.node.Serve(soon(h.t))
	if err != nil {
		h.t.Fatal(err)
	}
	h.now = b
	return serve(h.t, b)
}

func (h *lostHost) end() {
	over, cancel := context.WithCancel(context.Background())
	cancel()
	if err := h.now.Close(over); err != nil {
		h.t.Error(err)
	}
}

// lose breaks a link that nothing has come through for a while, with the facade at its
// other end, and returns the way to the next facade.
func (h *lostHost) lose(link *end) *network {
	h.gone.Store(true)
	link.Close()
	h.end()
	return h.serve()
}

// TestCallsTakeEffectOnceThoughTheHostIsLost: the answer to a call is lost with the host that has
// done it, and somebody else undoes that at the next one before the call is repeated there.
func TestCallsTakeEffectOnceThoughTheHostIsLost(t *testing.T) {
	for name, c := range onceCases(t) {
		t.Run(name, func(t *testing.T) {
			h := newLostHost(t)
			door, mine := edgeOf(t, h.now, NewHost(h.first, "1"))
			link, shut := h.first.near, make(chan struct{})
			other := serve(t, h.now).connect(t)
			for _, do := range c.before {
				if err := do(other); err != nil {
					t.Fatal(err)
				}
			}
			link.gate.Store(&shut)
			done := make(chan error, 1)
			go func() { done <- c.do(mine) }()
			eventually(t, "it is done", func() bool { return c.there(other) == c.want })
			next := h.lose(link)
			t.Cleanup(mine.Close) // before the host goes
			other = next.connect(t)
			if c.there(other) != c.want {
				t.Error("what was done is lost")
			}
			if err := c.undo(other); err != nil {
				t.Fatal(err)
			}
			door.Set(NewHost(next, "2"))
			if err := <-done; err != nil {
				t.Errorf("the repeated call: %v", err)
			}
			c.judge(t, mine, other)
		})
	}
}

// TestNamedOnceThoughTheHostIsLost: a queue that the first host has given a name has that
// name at the next one, too, and is the only one.
func TestNamedOnceThoughTheHostIsLost(t *testing.T) {
	h := newLostHost(t)
	door, mine := edgeOf(t, h.now, NewHost(h.first, "1"))
	link, shut := h.first.near, make(chan struct{})
	link.gate.Store(&shut)
	done := make(chan error, 1)
	var made broker.QueueInfo
	go func() {
		var err error
		made, err = mine.DeclareQueue(context.Background(), broker.QueueSpec{Durable: true})
		done <- err
	}()
	first := h.now
	eventually(t, "it is done", func() bool { return len(first.QueueStatuses()) == 1 })
	next := h.lose(link)
	t.Cleanup(mine.Close)
	door.Set(NewHost(next, "2"))
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if list := h.now.QueueStatuses(); len(list) != 1 || list[0].Info.Name != made.Name {
		t.Errorf("%+v, and the client was told %q", list, made.Name)
	}
	again, err := mine.DeclareQueue(context.Background(), broker.QueueSpec{Durable: true})
	if err != nil || again.Name == made.Name {
		t.Errorf("another one: %q, %v", again.Name, err)
	}
}

// gathersOnDemand is a host that calls back when a client begins to wait for the others.
type gathersOnDemand struct {
	edge.Host
	waits func()
}

type gatheringLink struct {
	edge.Link
	waits func()
}

func (l gatheringLink) AwaitGracePeriod(ctx context.Context) {
	l.waits()
	l.Link.AwaitGracePeriod(ctx)
}

func (h gathersOnDemand) Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(error)) (edge.Link, error) {
	l, err := h.Host.Connect(id, info, end)
	if err != nil {
		return nil, err
	}
	return gatheringLink{l, h.waits}, nil
}

// TestRepeatedCallLooksAgainWhenAllAreBack: a binding is under way when its host is lost, and at
// the next one the client whose queue it needs is not back yet.
func TestRepeatedCallLooksAgainWhenAllAreBack(t *testing.T) {
	h := newLostHost(t)
	door, mine := edgeOf(t, h.now, NewHost(h.first, "1"))
	q := broker.QueueSpec{Name: "q", Redeclare: true}
	if _, err := serve(t, h.now).connect(t).DeclareQueue(soon(t), q); err != nil {
		t.Fatal(err)
	}
	if err := mine.DeclareExchange(soon(t), kernel.Exchange{Name: "x", Type: kernel.Direct}); err != nil {
		t.Fatal(err)
	}
	link, shut := h.first.near, make(chan struct{})
	link.gate.Store(&shut)
	done := make(chan error, 1)
	go func() { done <- mine.Bind(context.Background(), kernel.Binding{Exchange: "x", Queue: "q"}) }()
	eventually(t, "it is done", func() bool { return len(h.now.Bindings("/")) == 1 })
	next := h.lose(link)
	t.Cleanup(mine.Close)
	gathering, back := context.WithCancel(soon(t))
	defer back()
	h.now.BeginGracePeriod(time.Hour, func(context.Context) { <-gathering.Done() })
	other := next.connect(t)
	door.Set(gathersOnDemand{NewHost(next, "2"), func() {
		if _, err := other.DeclareQueue(context.Background(), q); err != nil {
			t.Error(err)
		}
		back()
	}})
	if err := <-done; err != nil || len(h.now.Bindings("/")) != 1 {
		t.Errorf("the repeated call: %v; bindings: %v", err, h.now.Bindings("/"))
	}
}
