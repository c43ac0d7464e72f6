package broker

import (
	"context"
	"crypto/rand"
	"runtime"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// TestPublishesWaitForClients: while a facade gathers it takes publishes of no kind, with
// and without targets, and says so; all else goes on. Then they are taken.
func TestPublishesWaitForClients(t *testing.T) {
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
	stored := make(chan error, 1) // what comes as a batch waits
	go func() { stored <- c.Publisher(nil).ToPartition(&kernel.Topic{Name: "missing"}, 0, nil, 1) }()
	for range 1000 {
		runtime.Gosched()
	}
	if len(stored) > 0 {
		t.Error("a batch does not wait")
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

// TestNobodyTakesTheQueueOfAClientThatIsNotBackYet: while a facade gathers a name that is
// not there may be that of an exclusive queue, whose connection declares it again in a
// moment. Another one that declares it meanwhile, or asks for it, waits, and finds it locked.
func TestNobodyTakesTheQueueOfAClientThatIsNotBackYet(t *testing.T) {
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

// TestGatherIsBounded: clients that do not come back hold publishes up for a time, and
// neither those nor one who waits for them hold up the end of the facade.
func TestGatherIsBounded(t *testing.T) {
	never := func(ctx context.Context) { <-ctx.Done() }
	b := open(t, t.TempDir())
	b.BeginGracePeriod(time.Millisecond, never)
	b.AwaitGracePeriod(context.Background())
	b.AwaitGracePeriod(context.Background())
	if b.Alarms().Any() {
		t.Error("publishes wait still")
	}
	b = open(t, t.TempDir())
	b.BeginGracePeriod(time.Hour, never)
	b.BeginDrain() // what waits is to have its outcome before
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

// gather has a facade gather until the channel is closed.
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

// leaver is a client that outlasts its facade: it does something when it is asked to
// leave, and leaves.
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

// TestClientsLeaveTogether: what a client still publishes when a facade ends in good order
// comes to the exclusive queue, and the consumer, of one that has come to leave before,
// also if that has left on the news that the facade is about to end.
func TestClientsLeaveTogether(t *testing.T) {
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
			b.BeginDrain() // Close may come much later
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

// TestPartingIsBounded: a client that does not leave holds up the others for a moment
// only, and a leadership that is lost holds up nobody.
func TestPartingIsBounded(t *testing.T) {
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

// TestOnlyWhoComesBackParts: clients that end with the facade, as those of Kafka, are not
// asked before their server has let them finish; they wait for nobody, and nobody for them.
func TestOnlyWhoComesBackParts(t *testing.T) {
	b := open(t, t.TempDir())
	id, err := b.Authenticate(context.Background(), "", "guest", "guest", loopback)
	if err != nil {
		t.Fatal(err)
	}
	connect := func() *Conn {
		c, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test"}, func(error) { t.Error("it is asked to leave") })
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
		t.Errorf("%d connections have come to leave", leaving)
	}
	stays.Close()
}

// autoDeleted is a client with what goes with its last user: a consumer's queue, and an
// exchange that its exclusive queue is bound to. All but the exclusive queue is durable.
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

// TestAutoDeletedOutlastsTheLink: durable queues and exchanges that go with their last user
// stay when that one only changes its link, because another facade comes or the link is
// broken. Once it has been away for too long they go, and at once if it leaves.
func TestAutoDeletedOutlastsTheLink(t *testing.T) {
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
	t.Run("another facade comes", func(t *testing.T) {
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
