//go:build unported

package broker

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// serveNode opens a node on which a test can start several brokers in turn.
func serveNode(t *testing.T) (*Supervisor, *Broker) {
	t.Helper()
	n, err := NewSupervisor(soon(t), Config{DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if b := n.active.Load(); b != nil {
			shut(t, b)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n, serveAgain(t, n)
}

// serveAgain stops the broker as a crash would and starts the next one.
func serveAgain(t *testing.T, n *Supervisor) *Broker {
	t.Helper()
	if b := n.active.Load(); b != nil {
		for _, c := range b.connections() {
			c.Suspend()
		}
		now, cancel := context.WithCancel(context.Background())
		cancel()
		_ = b.Close(now)
	}
	b, err := n.Serve(soon(t))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func resumeSession(t *testing.T, c *Conn, id string, epoch uint64, expiry time.Duration) (*Session, bool, error) {
	t.Helper()
	return c.AttachSession(soon(t), AttachRequest{ClientID: id, Epoch: epoch, Expiry: expiry}, nil)
}

// TestUptimeSurvivesNewBroker checks that uptime counts from the start of the process, not
// of the broker.
func TestUptimeSurvivesNewBroker(t *testing.T) {
	n, b := serveNode(t)
	first := b.Overview().Started
	if again := serveAgain(t, n).Overview().Started; !again.Equal(first) {
		t.Fatalf("up since %v, then since %v", first, again)
	}
}

// TestEpochs checks that a resumed attachment keeps its epoch and is fenced by a later
// attachment, also after a failover.
func TestEpochs(t *testing.T) {
	n, b := serveNode(t)
	first, _ := attach(t, connect(t, b), "c", true, time.Hour)
	first.Suspend()
	first.Suspend()
	second, present, err := resumeSession(t, connect(t, b), "c", first.Epoch(), time.Hour)
	if err != nil || !present || second.Epoch() != first.Epoch() {
		t.Fatal(present, err)
	}
	other := connect(t, b)
	told := make(chan struct{})
	third, _, err := other.AttachSession(soon(t), AttachRequest{ClientID: "d", Clean: true, Expiry: time.Hour}, func() { close(told) })
	if err != nil {
		t.Fatal(err)
	}
	go func() { <-told; third.Detach(time.Hour) }()
	later, _ := attach(t, connect(t, b), "d", false, time.Hour)
	if later.Epoch() <= third.Epoch() {
		t.Errorf("%d after %d", later.Epoch(), third.Epoch())
	}
	_, _, err = resumeSession(t, connect(t, b), "d", third.Epoch(), time.Hour)
	wantCode(t, err, kernel.CodeFenced)

	early, _ := attach(t, connect(t, b), "v", true, 0)
	early.Suspend()
	late, _ := attach(t, connect(t, b), "v", true, 0)

	b = serveAgain(t, n)
	// The older attachment may reattach first.
	_, _, err = resumeSession(t, connect(t, b), "d", third.Epoch(), time.Hour)
	wantCode(t, err, kernel.CodeFenced)
	// A non-persistent session has no stored epoch, but the later attachment still wins.
	older, _, err := resumeSession(t, connect(t, b), "v", early.Epoch(), 0)
	if err != nil {
		t.Fatal(err)
	}
	go func() { <-time.After(0); older.Detach(0) }()
	if _, _, err = resumeSession(t, connect(t, b), "v", late.Epoch(), 0); err != nil {
		t.Fatal(err)
	}
	_, _, err = resumeSession(t, connect(t, b), "v", early.Epoch(), 0)
	wantCode(t, err, kernel.CodeFenced)
	if _, present, err = resumeSession(t, connect(t, b), "d", later.Epoch(), time.Hour); err != nil || !present {
		t.Fatal(present, err)
	}
	_, _, err = resumeSession(t, connect(t, b), "d", third.Epoch(), time.Hour)
	wantCode(t, err, kernel.CodeFenced)
	// A new client has a higher epoch than all earlier ones.
	fresh, _ := attach(t, connect(t, b), "c", false, time.Hour)
	if fresh.Epoch() <= first.Epoch() {
		t.Errorf("%d after %d", fresh.Epoch(), first.Epoch())
	}
	_, _, err = resumeSession(t, connect(t, b), "c", first.Epoch(), time.Hour)
	wantCode(t, err, kernel.CodeFenced)
}

// TestSuspend checks that a suspended session keeps its state and will, even if it is
// non-persistent. Another client that takes it starts clean and triggers the will.
func TestSuspend(t *testing.T) {
	w := newWills(t, open(t, t.TempDir()), nil)
	for _, expiry := range []time.Duration{0, time.Hour} {
		s, _ := w.client("c", true, expiry, 0, "1")
		subscribe(t, s, "$share/g/a", 1)
		s.Suspend()
		p := publisher(t, connect(t, w.b))
		p.topic("a", "kept")
		w.want("a=kept")
		s, present, err := resumeSession(t, connect(t, w.b), "c", s.Epoch(), expiry)
		if err != nil || !present {
			t.Fatalf("expiry %v: %v, %v", expiry, present, err)
		}
		in := newInbox()
		a, err := s.Attach(soon(t), kernel.Subscription{Filter: "$share/g/a", QoS: 1}, 0, in, in)
		if err != nil {
			t.Fatal(err)
		}
		a.Consumer.Credit(10)
		in.wait(t, 1)
		s.Suspend()
		s, present = attach(t, connect(t, w.b), "c", false, expiry)
		if present != (expiry > 0) {
			t.Errorf("expiry %v: present is %v", expiry, present)
		}
		w.want("will/c=1")
		s.Detach(0)
	}
}

// TestSuspendEnds checks that a suspended session is detached if its client does not
// return.
func TestSuspendEnds(t *testing.T) {
	b := open(t, t.TempDir())
	b.reattachWait = time.Millisecond
	w := newWills(t, b, nil)
	s, _ := w.client("short", true, 0, 0, "1")
	s.Suspend()
	w.want("will/short=1")
	s, _ = w.client("long", true, time.Hour, 0, "2")
	s.Suspend()
	w.want("will/long=2")
	if s, present := attach(t, connect(t, b), "long", false, time.Hour); !present {
		t.Error("the session was deleted")
	} else {
		s.Detach(0)
	}
}

// TestFailoverDoesNotPublishWills checks that a will survives a failover unpublished, and
// is published if a different client takes the session.
func TestFailoverDoesNotPublishWills(t *testing.T) {
	n, b := serveNode(t)
	w := newWills(t, b, nil)
	lives, _ := w.client("lives", true, time.Hour, 0, "1")
	w.client("gone", true, time.Hour, 0, "2")
	b = serveAgain(t, n)
	w = newWills(t, b, nil)
	s, present, err := resumeSession(t, connect(t, b), "lives", lives.Epoch(), time.Hour)
	if err != nil || !present {
		t.Fatal(present, err)
	}
	s2, present := attach(t, connect(t, b), "gone", false, time.Hour)
	if !present {
		t.Error("not present")
	}
	w.want("will/gone=2") // and no other will before it
	if !w.stored("lives") {
		t.Error("the will was deleted")
	}
	s.Detach(time.Hour)
	w.want("will/lives=1")
	s2.Detach(0)
}

// TestReattachBeforeBreakIsNoticed checks that a client that reattaches before its old
// upstream connection is seen to break keeps its session and triggers no will.
func TestReattachBeforeBreakIsNoticed(t *testing.T) {
	b := open(t, t.TempDir())
	w := newWills(t, b, nil)
	id, err := b.Authenticate(context.Background(), "", "guest", "guest", loopback)
	if err != nil {
		t.Fatal(err)
	}
	link := func() *Conn {
		c, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test", Token: "t"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	s, _ := attach(t, link(), "c", true, 0)
	if err := s.SetWill(soon(t), &kernel.Will{Topic: "will/c", Record: kernel.Record{Value: []byte("1")}}); err != nil {
		t.Fatal(err)
	}
	s, present, err := resumeSession(t, link(), "c", s.Epoch(), 0)
	if err != nil || !present {
		t.Fatal(present, err)
	}
	s.Detach(0)
	w.want("will/c=1")
}

// TestPacketIDsSurviveReattach checks that a QoS 2 message that reached only non-durable
// subscribers is still recognised as a duplicate after a failover.
func TestPacketIDsSurviveReattach(t *testing.T) {
	for _, expiry := range []time.Duration{0, time.Hour} {
		n, b := serveNode(t)
		s, _ := attach(t, connect(t, b), "c", true, expiry)
		s.Suspend()
		b = serveAgain(t, n)
		c := connect(t, b)
		declare(t, c, QueueSpec{Name: "q", Durable: true})
		s, _, err := c.AttachSession(soon(t), AttachRequest{
			ClientID: "c", Epoch: s.Epoch(), Expiry: expiry, PacketIDs: func() []uint16 { return []uint16{7} },
		}, nil)
		if err != nil {
			t.Fatal(err)
		}
		p := publisher(t, c)
		p.once(s, 7, "q", "repeat")
		if unknown := p.release(s, 7); len(unknown) > 0 {
			t.Errorf("release had no effect: %d", unknown)
		}
		p.once(s, 7, "q", "next")
		p.once(s, 8, "q", "other")
		_, in := consume(t, c, "q", kernel.ConsumerOptions{AutoSettle: true}, 10)
		if got := in.wait(t, 2); !slices.Equal(got, []string{"next", "other"}) {
			t.Errorf("expiry %v: %q", expiry, got)
		}
	}
}

// TestAttachDuringStreamBreak checks that a session attached while its stream breaks is
// suspended with the others, so its will is not published.
func TestAttachDuringStreamBreak(t *testing.T) {
	w := newWills(t, open(t, t.TempDir()), nil)
	s, c := w.client("c", true, time.Hour, 0, "1")
	c.Suspend()
	c.Close()
	c = connect(t, w.b)
	c.Suspend()
	if _, present, err := resumeSession(t, c, "c", s.Epoch(), time.Hour); !present || err != nil { // the call was in flight
		t.Fatal(present, err)
	}
	c.Close()
	if !w.stored("c") {
		t.Error("the will of a connected client was published")
	}
	again, _, err := resumeSession(t, connect(t, w.b), "c", s.Epoch(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	again.Detach(time.Hour)
	w.want("will/c=1")
}

// TestSessionExpirySurvivesFailover checks that expiry counts from the disconnect across a
// failover, once an eighth of the interval has passed.
func TestSessionExpirySurvivesFailover(t *testing.T) {
	n, b := serveNode(t)
	s, _ := attach(t, connect(t, b), "c", true, 2*time.Second)
	s.Detach(2 * time.Second)
	at := func(e *sessionEntry) (time.Time, bool) {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.expiresAt, e.stamped
	}
	want, stamped := at(s.s)
	for limit := soon(t); !stamped; runtime.Gosched() {
		if limit.Err() != nil {
			t.Fatal("the state is not persisted")
		}
		_, stamped = at(s.s)
	}
	if left := want.Sub(b.now()); left < time.Second {
		t.Errorf("the expiry was persisted %v earlier", left)
	}
	next := serveAgain(t, n)
	tenant, _ := next.tenant(kernel.DefaultTenant)
	tenant.mu.Lock()
	e := tenant.sessions["c"]
	tenant.mu.Unlock()
	if got, _ := at(e); !got.Equal(want) {
		t.Errorf("the expiry is %v late", got.Sub(want))
	}
	for limit := soon(t); ; runtime.Gosched() {
		e.mu.Lock()
		gone := e.gone
		e.mu.Unlock()
		if gone {
			break
		}
		if limit.Err() != nil {
			t.Fatal("the session did not expire")
		}
	}
	if early := want.Sub(next.now()); early > 0 {
		t.Errorf("deleted %v too early", early)
	}
}

// TestFencedSessionCannotResume checks that a connection on a stalled node cannot resume,
// and set its will again, after that will was published.
func TestFencedSessionCannotResume(t *testing.T) {
	slow.Skip(t)
	n, b := serveNode(t)
	w := newWills(t, b, nil)
	before, _ := w.client("before", true, time.Hour, 0, "1")
	b = serveAgain(t, n)
	b.reattachWait = time.Millisecond
	w = newWills(t, b, nil)
	w.want("will/before=1")
	delayed, _ := w.client("delayed", true, time.Hour, time.Hour, "never")
	delayed.Suspend()
	until(t, "its delay runs", func() bool {
		delayed.s.mu.Lock()
		defer delayed.s.mu.Unlock()
		return !delayed.s.suspended
	})
	if _, _, err := resumeSession(t, connect(t, b), "delayed", delayed.Epoch(), time.Hour); err != nil {
		t.Errorf("client whose will is not due: %v", err)
	}
	here, _ := w.client("here", true, time.Hour, 0, "2")
	here.Suspend()
	w.want("will/here=2")
	for range 2 { // before and after a failover
		for id, s := range map[string]*Session{"before": before, "here": here} {
			_, _, err := resumeSession(t, connect(t, b), id, s.Epoch(), time.Hour)
			wantCode(t, err, kernel.CodeFenced)
		}
		b = serveAgain(t, n)
	}
	if _, present := attach(t, connect(t, b), "here", false, time.Hour); !present {
		t.Error("the client does not find its session when it connects again")
	}
}

// TestEndedSessionCannotResume checks that a connection that was taken over while its node
// stalled does not recreate the ended session, which would store its QoS 2 publishes
// twice.
func TestEndedSessionCannotResume(t *testing.T) {
	n, b := serveNode(t)
	kept, _ := attach(t, connect(t, b), "kept", true, time.Hour)
	moved, _ := attach(t, connect(t, b), "moved", true, 0)
	b = serveAgain(t, n)
	moved, _, err := resumeSession(t, connect(t, b), "moved", moved.Epoch(), 0)
	if err != nil {
		t.Fatal(err)
	}
	here, _ := attach(t, connect(t, b), "here", true, 0)
	for _, s := range []*Session{kept, moved, here} {
		state := s.State()
		s.Suspend()
		later, _ := attach(t, connect(t, b), state.ClientID, true, 0)
		later.Detach(0)
		_, _, err := resumeSession(t, connect(t, b), state.ClientID, s.Epoch(), state.Expiry)
		wantCode(t, err, kernel.CodeFenced)
	}
	if tenant, _ := b.tenant(kernel.DefaultTenant); len(tenant.sessions) > 0 {
		t.Errorf("%d sessions are left", len(tenant.sessions))
	}
}

func TestTakeoverRateLimit(t *testing.T) {
	var u takeoverLimiter
	now := time.Unix(1000, 0)
	for i := range 10 {
		if wait, ok := u.take(30, 10, now, 5*time.Second); wait != 0 || !ok {
			t.Fatal(i, wait, ok)
		}
	}
	for i, want := range []time.Duration{2 * time.Second, 4 * time.Second} {
		if wait, ok := u.take(30, 10, now, 5*time.Second); (wait-want).Abs() > time.Microsecond || !ok {
			t.Fatal(i, wait, ok)
		}
	}
	for range 3 { // a refused attempt does not extend the wait
		if _, ok := u.take(30, 10, now, 5*time.Second); ok {
			t.Fatal("that takes 6 s")
		}
	}
	if wait, ok := u.take(30, 10, now.Add(4*time.Second), 5*time.Second); (wait-2*time.Second).Abs() > time.Microsecond || !ok {
		t.Fatal(wait, ok)
	}
	if wait, ok := u.take(30, 10, now.Add(time.Hour), 0); wait != 0 || !ok {
		t.Fatal(wait, ok)
	}
}

// TestTakeoverStorm checks that rapid takeovers are rate-limited, the session stays
// present, and each repeated message is stored once.
func TestTakeoverStorm(t *testing.T) {
	b := open(t, t.TempDir(), func(c *Config) { c.Limits.Takeovers = 6000 })
	c := connect(t, b)
	declare(t, c, QueueSpec{Name: "q", Durable: true})
	s, _ := attach(t, c, "c", false, time.Hour)
	s.Detach(time.Hour)
	const clients, rounds = 3, 15
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for round := range rounds {
				c := connect(t, b)
				var h *Session
				var mu sync.Mutex
				taken := func() {
					go func() { // from another goroutine, like a front-end
						mu.Lock()
						defer mu.Unlock()
						h.Detach(time.Hour)
					}()
				}
				mu.Lock()
				var present bool
				var err error
				h, present, err = c.AttachSession(soon(t), AttachRequest{ClientID: "c", Expiry: time.Hour}, taken)
				if err == nil {
					p := c.Publisher(newOutcomes())
					_, err = p.ToTopicQoS2(h, uint16(round+1), "q", &kernel.Record{Key: []byte("q")}, 1)
				}
				mu.Unlock()
				if err != nil && kernel.CodeOf(err) != kernel.CodeFenced {
					t.Error(err)
				}
				if h != nil && !present {
					t.Error("the session is lost")
				}
			}
		})
	}
	wg.Wait()
	_, in := consume(t, c, "q", kernel.ConsumerOptions{AutoSettle: true}, 1000)
	in.wait(t, rounds)
}
