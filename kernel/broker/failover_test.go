//go:build unported

package broker

import (
	"context"
	"crypto/rand"
	"runtime"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// TestGracePeriodBlocksPublishes checks that the failover grace period blocks all
// publishes, routable or not, and no other calls.
func TestGracePeriodBlocksPublishes(t *testing.T) {
	b := open(t, t.TempDir())
	proceed := gather(b)
	c, told := connect(t, b), make(chan struct{}, 10)
	c.WatchAlarms(func() { told <- struct{}{} })
	if _, err := c.DeclareQueue(soon(t), QueueSpec{Name: "q", Exclusive: true, Redeclare: true}); err != nil {
		t.Fatal(err)
	}
	if err := c.Bind(soon(t), kernel.Binding{Exchange: kernel.ExchangeTopic, Queue: "q", Key: "a.b"}); err != nil {
		t.Fatal(err)
	}
	p := c.Publisher(newOutcomes())
	defer p.Close()
	r := &kernel.Record{Key: []byte("q"), Value: []byte("v")}
	ways := map[string]func() (int, error){
		"exchange": func() (int, error) { return p.ToExchange("", "q", r, kernel.PublishOptions{}, 1) },
		"nobody":   func() (int, error) { return p.ToExchange("", "later", r, kernel.PublishOptions{}, 2) },
		"topic":    func() (int, error) { return p.ToTopic("a/b", r, 3) },
		"retained": func() (int, error) { return p.RetainAt(kernel.ExchangeTopic, "a.b", r, kernel.PublishOptions{}, 4) },
	}
	for way, publish := range ways {
		if n, err := publish(); kernel.CodeOf(err) != kernel.CodePressure {
			t.Errorf("%s: %d, %v", way, n, err)
		}
	}
	if a := c.Alarms(); !a.Leader.On || a.Resources() != "nodes" {
		t.Errorf("%+v", a)
	}
	stored := make(chan error, 1) // a batch append waits
	go func() { stored <- c.Publisher(nil).ToPartition(&kernel.Topic{Name: "missing"}, 0, nil, 1) }()
	for range 1000 {
		runtime.Gosched()
	}
	if len(stored) > 0 {
		t.Error("a batch append did not wait for the grace period")
	}
	close(proceed)
	b.AwaitGracePeriod(soon(t))
	if err := <-stored; kernel.CodeOf(err) != kernel.CodeNotFound {
		t.Error(err)
	}
	for c.Alarms().Any() {
		<-told
	}
	for way, publish := range ways {
		if _, err := publish(); err != nil {
			t.Errorf("%s: %v", way, err)
		}
	}
	if err := p.Settle(soon(t)); err != nil {
		t.Fatal(err)
	}
	if info, err := c.Queue("q"); err != nil || info.Ready != 3 {
		t.Errorf("%+v, %v", info, err)
	}
}

// TestGracePeriodProtectsExclusiveQueues checks that other connections that declare or
// look up a missing queue wait for the grace period, so the returning owner of an
// exclusive queue keeps its name.
func TestGracePeriodProtectsExclusiveQueues(t *testing.T) {
	b := open(t, t.TempDir())
	proceed := gather(b)
	owner, other := connect(t, b), connect(t, b)
	declared := make(chan error, 3)
	for _, exclusive := range []bool{true, false} {
		go func() {
			_, err := other.DeclareQueue(soon(t), QueueSpec{Name: "q", Exclusive: exclusive, Durable: !exclusive})
			declared <- err
		}()
	}
	go func() {
		_, err := other.Queue("q")
		declared <- err
	}()
	for range 1000 {
		runtime.Gosched()
	}
	if len(declared) > 0 {
		t.Error("another connection does not wait")
	}
	if _, err := owner.DeclareQueue(soon(t), QueueSpec{Name: "q", Exclusive: true, Redeclare: true}); err != nil {
		t.Error(err)
	}
	close(proceed)
	for range 3 {
		if err := <-declared; kernel.CodeOf(err) != kernel.CodeLocked {
			t.Errorf("another connection declares it, or asks for it: %v", err)
		}
	}
}

// TestGracePeriodIsBounded checks that clients that never return block publishes only for
// a limited time, and never block shutdown.
func TestGracePeriodIsBounded(t *testing.T) {
	never := func(ctx context.Context) { <-ctx.Done() }
	b := open(t, t.TempDir())
	b.BeginGracePeriod(time.Millisecond, never)
	b.AwaitGracePeriod(context.Background())
	b.AwaitGracePeriod(context.Background())
	if b.Alarms().Any() {
		t.Error("publishes are still blocked")
	}
	b = open(t, t.TempDir())
	b.BeginGracePeriod(time.Hour, never)
	b.BeginDrain() // completes the waiting publishes
	b.AwaitGracePeriod(context.Background())
	b = open(t, t.TempDir())
	b.BeginGracePeriod(time.Hour, never)
	waiting := make(chan struct{})
	go func() {
		defer close(waiting)
		b.AwaitGracePeriod(context.Background())
	}()
	shut(t, b)
	<-waiting
}

// gather starts a grace period that ends when the channel is closed.
func gather(b *Broker) (proceed chan struct{}) {
	proceed = make(chan struct{})
	b.BeginGracePeriod(patience, func(ctx context.Context) {
		select {
		case <-proceed:
		case <-ctx.Done():
		}
	})
	return proceed
}

// leaver is a client that survives failover. When asked to leave, it runs a function and
// closes.
func leaver(t *testing.T, b *Broker, before func(c *Conn)) *Conn {
	t.Helper()
	id, err := b.Authenticate(context.Background(), "", "guest", "guest", loopback)
	if err != nil {
		t.Fatal(err)
	}
	self := make(chan *Conn, 1)
	c, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test", Token: rand.Text()}, func(error) {
		go func() {
			c := <-self
			before(c)
			c.Close()
		}()
	})
	if err != nil {
		t.Fatal(err)
	}
	self <- c
	return c
}

// TestDrainClosesClientsTogether checks that a publish during a drain still reaches the
// exclusive queue and consumer of a client that has already begun to leave.
func TestDrainClosesClientsTogether(t *testing.T) {
	for _, retired := range []bool{false, true} {
		b := open(t, t.TempDir())
		first := leaver(t, b, func(*Conn) {})
		last := leaver(t, b, func(c *Conn) {
			for leaving := 0; leaving == 0; runtime.Gosched() {
				b.mu.Lock()
				leaving = b.leaving
				b.mu.Unlock()
			}
			p := c.Publisher(nil)
			defer p.Close()
			if n, err := p.ToExchange("", "mine", &kernel.Record{Value: []byte("v")}, kernel.PublishOptions{Mandatory: true}, 1); n != 1 || err != nil {
				t.Error(n, err)
			}
			if err := p.Settle(soon(t)); err != nil {
				t.Error(err)
			}
		})
		declare(t, first, QueueSpec{Name: "mine", Exclusive: true})
		_, in := consume(t, first, "mine", kernel.ConsumerOptions{AutoSettle: true}, 10)
		if retired {
			b.BeginDrain() // Close may be called much later
			if _, err := b.Connect(last.Identity(), kernel.ConnectionInfo{Protocol: "test"}, nil); kernel.CodeOf(err) != kernel.CodeUnavailable {
				t.Error(err)
			}
		}
		if err := b.Close(soon(t)); err != nil {
			t.Error(err)
		}
		in.wait(t, 1)
	}
}

// TestDrainIsBounded checks that a client that does not leave delays the others only
// briefly, and not at all after leadership is lost.
func TestDrainIsBounded(t *testing.T) {
	b := open(t, t.TempDir())
	stay := make(chan struct{})
	leaver(t, b, func(*Conn) { <-stay })
	c := leaver(t, b, func(*Conn) {})
	b.BeginDrain()
	<-c.done
	close(stay)
	if err := b.Close(soon(t)); err != nil {
		t.Error(err)
	}

	b = open(t, t.TempDir())
	asked := make(chan struct{})
	c = leaver(t, b, func(*Conn) { close(asked) })
	leaver(t, b, func(*Conn) { <-b.ctx.Done() })
	b.BeginDrain()
	<-asked
	b.leadershipLost()
	<-c.done
}

// TestDrainSkipsClientsThatDoNotReattach checks that clients that end with the broker,
// such as Kafka's, neither wait for the drain nor delay it.
func TestDrainSkipsClientsThatDoNotReattach(t *testing.T) {
	b := open(t, t.TempDir())
	id, err := b.Authenticate(context.Background(), "", "guest", "guest", loopback)
	if err != nil {
		t.Fatal(err)
	}
	connect := func() *Conn {
		c, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test"}, func(error) { t.Error("the client was asked to leave") })
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	stays, goes := connect(), connect()
	c := leaver(t, b, func(*Conn) {})
	b.BeginDrain()
	goes.Close()
	<-c.done
	b.mu.Lock()
	leaving := b.leaving
	b.mu.Unlock()
	if leaving != 1 {
		t.Errorf("%d connections are draining", leaving)
	}
	stays.Close()
}

// autoDeleted is a client with a durable auto-delete queue that it consumes, and a durable
// auto-delete exchange bound to its exclusive queue.
func autoDeleted(t *testing.T, b *Broker) *Conn {
	t.Helper()
	id, err := b.Authenticate(context.Background(), "", "guest", "guest", loopback)
	if err != nil {
		t.Fatal(err)
	}
	c, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test", Token: "t"}, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	declare(t, c, QueueSpec{Name: "q", Durable: true, AutoDelete: true})
	consume(t, c, "q", kernel.ConsumerOptions{}, 1)
	declare(t, c, QueueSpec{Name: "mine", Exclusive: true})
	err = c.DeclareExchange(soon(t), kernel.Exchange{Name: "x", Type: kernel.Direct, AutoDelete: true, Durable: true})
	if err == nil {
		err = c.Bind(soon(t), kernel.Binding{Exchange: "x", Queue: "mine", Key: "k"})
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestAutoDeleteSurvivesReattach checks that durable auto-delete queues and exchanges
// survive a failover or a broken upstream connection. They are deleted when the client
// closes or stays away too long.
func TestAutoDeleteSurvivesReattach(t *testing.T) {
	there := func(c *Conn) (queue, exchange bool) {
		_, err := c.Queue("q")
		_, xerr := c.Exchange("x")
		return err == nil, xerr == nil
	}
	check := func(t *testing.T, c *Conn, want bool) {
		t.Helper()
		if q, x := there(c); q != want || x != want {
			t.Errorf("the queue is there: %v, the exchange: %v, want %v", q, x, want)
		}
	}
	t.Run("failover", func(t *testing.T) {
		n, b := serveNode(t)
		c := autoDeleted(t, b)
		b.BeginDrain()
		c.Close()
		check(t, connect(t, serveAgain(t, n)), true)
	})
	t.Run("the link breaks", func(t *testing.T) {
		b := open(t, t.TempDir())
		c, other := autoDeleted(t, b), connect(t, b)
		c.Suspend()
		c.Close()
		check(t, other, true)
	})
	t.Run("the link breaks, and the client does not come back", func(t *testing.T) {
		b := open(t, t.TempDir())
		b.reattachWait = time.Millisecond
		c, other := autoDeleted(t, b), connect(t, b)
		c.Suspend()
		c.Close()
		until(t, "both are gone", func() bool { q, x := there(other); return !q && !x })
	})
	t.Run("the client leaves", func(t *testing.T) {
		b := open(t, t.TempDir())
		c, other := autoDeleted(t, b), connect(t, b)
		c.Close()
		check(t, other, false)
	})
}

// TestDrainingBrokerRefusesReattach checks that a draining broker refuses a reattaching
// client and keeps the state of its earlier connection.
func TestDrainingBrokerRefusesReattach(t *testing.T) {
	b := open(t, t.TempDir())
	id := kernel.Identity{User: "guest", Tenant: "/"}
	info := kernel.ConnectionInfo{Protocol: "test", Token: "token"}
	c, err := b.Connect(id, info, nil)
	must(t, err)
	b.BeginDrain()
	if _, err := b.Connect(id, info, nil); kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Error(err)
	}
	declare(t, c, QueueSpec{Name: "q", Exclusive: true})
	c.Close()
}

// TestConnectionReplacedByToken checks that a connection replaces the one with the same
// token at once: its deliveries are requeued, its exclusive queue name is free and its
// node is notified.
func TestConnectionReplacedByToken(t *testing.T) {
	b := open(t, t.TempDir())
	info := kernel.ConnectionInfo{Protocol: "test", Remote: loopback, Token: "t"}
	told := make(chan error, 1)
	link := func() *Conn {
		t.Helper()
		c, err := b.Connect(kernel.Identity{User: "guest", Tenant: "/"}, info, func(reason error) { told <- reason })
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	first := link()
	own := declare(t, first, QueueSpec{Name: "own", Exclusive: true})
	second := link()
	wantCode(t, <-told, kernel.CodeFenced)
	if again := declare(t, second, QueueSpec{Name: own.Name, Exclusive: true}); again.Name != own.Name {
		t.Errorf("%+v", again)
	}
	if _, err := first.Queue("own"); err == nil {
		t.Error("the replaced connection still works")
	}
	first.Close() // a late close has no effect
	third := link()
	wantCode(t, <-told, kernel.CodeFenced)
	third.Close()
	if n := len(b.tokens); n != 0 {
		t.Errorf("%d tokens are left", n)
	}
}
