package session_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

func TestSessionExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		b := brokertest.Open(t, dir)

		for _, id := range []string{"short", "long", "ever"} {
			c := brokertest.Connect(t, b)
			expiry := map[string]time.Duration{"short": time.Hour, "long": 3 * time.Hour, "ever": kernel.SessionForever}[id]
			s, _ := brokertest.AttachSession(t, c, id, true, expiry)
			brokertest.Subscribe(t, s, id+"/#", 1)
			s.Detach(session.Ending{Expiry: expiry})
		}

		brokertest.Close(t, b)
		brokertest.Pass(2 * time.Hour)
		b = brokertest.Open(t, dir)
		for id, want := range map[string]bool{"short": false, "long": true, "ever": true} {
			if _, present := brokertest.AttachSession(t, brokertest.Connect(t, b), id, false, time.Hour); present != want {
				t.Errorf("%s: present %v", id, present)
			}
			p := brokertest.NewPublisher(t, brokertest.Connect(t, b))
			wait.Equal(t, fmt.Sprintf("subscription of %s exists = %v", id, want), want, func() bool {
				return (p.ToTopic(id+"/x", "m") == 1)
			})
		}
	})
}

func attach(t testing.TB, c *broker.Conn, id string, clean bool, expiry time.Duration) (*session.Session, bool) {
	t.Helper()
	s, present, err := c.AttachSession(brokertest.Soon(t), session.Request{ClientID: id, Clean: clean, Expiry: expiry}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s, present
}

func detach(s *session.Session, expiry time.Duration) { s.Detach(session.Ending{Expiry: expiry}) }

func trySubscribe(t testing.TB, s *session.Session, filter string, qos byte) (session.Subscribed, *brokertest.Inbox, error) {
	return brokertest.TrySubscribe(t, s, filter, qos)
}

// subscribe adds or resumes a subscription, with credit for 100 deliveries.
func subscribe(t testing.TB, s *session.Session, filter string, qos byte) (session.Subscribed, *brokertest.Inbox) {
	t.Helper()
	a, in, err := trySubscribe(t, s, filter, qos)
	if err != nil {
		t.Fatalf("subscribe %s: %v", filter, err)
	}
	if a.Consumer != nil {
		a.Consumer.Credit(100)
	}
	return a, in
}

// sessionStore returns the store that holds the sessions of the default tenant.
func sessionStore(t testing.TB, b *broker.Broker) *store.Replica {
	t.Helper()
	tenant, _ := b.View.Tenant(kernel.DefaultTenant)
	return brokertest.StoreOf(t, b, &kernel.Topic{Location: tenant.Home()})
}

// storedSession returns the record of a session in the default tenant, or nil.
func storedSession(t testing.TB, b *broker.Broker, id string) *sessionpb.Session {
	t.Helper()
	value, err := sessionStore(t, b).Get([]byte("s/" + kernel.SessionName(kernel.DefaultTenant, id)))
	brokertest.Must(t, err)
	if value == nil {
		return nil
	}
	r := &sessionpb.Session{}
	brokertest.Must(t, proto.Unmarshal(value, r))
	return r
}

func TestNonDurableSubscriptions(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	s, _ := attach(t, c, "c", true, 0)
	_, exact := subscribe(t, s, "a/b", 1)
	_, wild := subscribe(t, s, "a/#", 0)
	_, all := subscribe(t, s, "#", 0)
	p := brokertest.NewPublisher(t, c)
	if n := p.ToTopic("a/b", "1"); n != 3 {
		t.Errorf("matched %d", n)
	}
	if n := p.ToExchange("amq.topic", "a.b", "2"); n != 3 {
		t.Errorf("matched %d", n)
	}

	p.ToTopic("$other/x", "hidden")
	if _, ok := c.Topic("a/b"); ok {
		t.Error("a non-durable subscription stores messages")
	}

	// A subscription without wildcards also receives writes to the queue of its name.
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "a/b", Durable: true})
	p.ToExchange("", "a/b", "3")
	for _, in := range []*brokertest.Inbox{wild, all} {
		if got := in.Wait(t, 2); !slices.Equal(got, []string{"a/b=1", "a/b=2"}) {
			t.Errorf("got %q", got)
		}
	}

	if got := exact.Wait(t, 3); !slices.Equal(got, []string{"a/b=1", "a/b=2", "a/b=3"}) {
		t.Errorf("got %q", got)
	}

	// Replacing a subscription does not duplicate deliveries.
	_, again := subscribe(t, s, "#", 0)
	p.ToTopic("x", "4")
	again.Wait(t, 1)
	all.Wait(t, 2)
	if existed, err := s.Unsubscribe(brokertest.Soon(t), "#"); err != nil || !existed[0] {
		t.Error(existed, err)
	}
	if existed, err := s.Unsubscribe(brokertest.Soon(t), "#"); err != nil || existed[0] {
		t.Error(existed, err)
	}

	detach(s, 0)
	if n := p.ToTopic("a/c", "5"); n != 0 {
		t.Errorf("a non-durable subscription outlived its session: %d", n)
	}

	_, _, err := trySubscribe(t, s, "x", 0)
	brokertest.WantCode(t, err, kernel.CodeFenced)
}

func TestDurableSession(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	s, present := attach(t, c, "c", false, time.Hour)
	if present {
		t.Error("present although new")
	}

	_, in := subscribe(t, s, "a/+", 1)
	a, exact := subscribe(t, s, "plain/name", 1)
	p := brokertest.NewPublisher(t, c)
	if n := p.ToTopic("a/1", "1"); n != 1 {
		t.Errorf("matched %d", n)
	}

	in.Wait(t, 1) // unacked, so it is redelivered
	p.ToTopic("plain/name", "x")
	exact.Wait(t, 1)
	a.Consumer.Settle(kernel.Accept, 0, 0, 0)
	if n := p.ToExchange("amq.topic", "plain.name", "y"); n != 1 {
		t.Errorf("a subscribed name is not reached by key: %d", n)
	}

	detach(s, time.Hour)
	p.ToTopic("a/2", "2")
	p.ToTopic("a/3", "3")

	c2 := brokertest.Connect(t, b)
	s, present = attach(t, c2, "c", false, time.Hour)
	if !present || len(s.Resume().Subscriptions) != 2 {
		t.Fatalf("present %v, %+v", present, s.Resume())
	}

	a, in = subscribe(t, s, "a/+", 1)
	if got := in.Wait(t, 3); !slices.Equal(got, []string{"1", "2", "3"}) {
		t.Errorf("got %q", got)
	}

	a.Consumer.Settle(kernel.Accept, 0, 0, 2)
	// Replacing the subscription loses nothing: deliveries in flight stay with the old
	// consumer.
	p.ToTopic("a/4", "4")
	in.Wait(t, 4)
	b2, in2 := subscribe(t, s, "a/+", 1)
	p.ToTopic("a/5", "5")
	in2.Wait(t, 1)
	a.Consumer.Settle(kernel.Accept, 0, in.Offsets["4"], in.Offsets["4"])
	b2.Consumer.Settle(kernel.Accept, 0, in2.Offsets["5"], in2.Offsets["5"])

	if existed, err := s.Unsubscribe(brokertest.Soon(t), "a/+"); err != nil || !existed[0] {
		t.Error(existed, err)
	}
	if n := p.ToTopic("a/6", "6"); n != 0 {
		t.Errorf("matches after the unsubscribe: got %d, want 0", n)
	}

	// A clean start discards the rest.
	detach(s, time.Hour)
	s, present = attach(t, c2, "c", true, 0)
	if present || len(s.Resume().Subscriptions) != 0 {
		t.Errorf("present %v, %+v", present, s.Resume())
	}
	if n := p.ToTopic("plain/name", "z"); n != 0 {
		t.Errorf("matches after a clean start: got %d, want 0", n)
	}
}

func TestManySessionsOneFilter(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	const n = 20
	boxes := make([]*brokertest.Inbox, n)
	sessions := make([]*session.Session, n)
	for i := range n {
		sessions[i], _ = attach(t, brokertest.Connect(t, b), fmt.Sprintf("c%d", i), true, time.Hour)
		_, boxes[i] = subscribe(t, sessions[i], "s/#", 1)
	}

	p := brokertest.NewPublisher(t, c)
	if got := p.ToTopic("s/1", "m"); got != 1 {
		t.Errorf("stored %d times", got)
	}

	for _, in := range boxes {
		in.Wait(t, 1)
	}
	for _, s := range sessions {
		detach(s, 0)
	}

	if got := p.ToTopic("s/1", "m"); got != 0 {
		t.Errorf("matched %d", got)
	}
}

func TestShareSubscriptions(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	s1, _ := attach(t, brokertest.Connect(t, b), "c1", true, 0)
	s2, _ := attach(t, brokertest.Connect(t, b), "c2", true, time.Hour)
	_, _, err := trySubscribe(t, s1, "$queue/none", 1)
	brokertest.WantCode(t, err, kernel.CodeNotFound)

	_, in1 := subscribe(t, s1, "$share/g/t/+", 1)
	subscribe(t, s2, "$share/g/t/+", 0)
	detach(s2, time.Hour)
	p := brokertest.NewPublisher(t, c)
	if n := p.ToTopic("t/1", "1"); n != 1 {
		t.Errorf("matched %d", n)
	}

	in1.Wait(t, 1)
	detach(s1, 0)
	// c2 is offline, but its subscription keeps the group alive.
	p.ToTopic("t/2", "2")
	info, err := c.Queue("$share/g/t/+")
	if err != nil || info.Ready != 2 {
		t.Errorf("%+v, %v", info, err)
	}

	s2, _ = attach(t, brokertest.Connect(t, b), "c2", false, time.Hour)
	if _, err := s2.Unsubscribe(brokertest.Soon(t), "$share/g/t/+"); err != nil {
		t.Error(err)
	}
	_, err = c.Queue("$share/g/t/+")
	brokertest.WantCode(t, err, kernel.CodeNotFound)

	// The group is also a queue. Once declared, it outlives its subscriptions.
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "jobs", Durable: true})
	subscribe(t, s2, "$share/jobs/jobs", 1)
	subscribe(t, s2, "$queue/jobs", 1)
	if info, _ := c.Queue("jobs"); info.Consumers != 2 {
		t.Errorf("%+v", info)
	}

	detach(s2, 0)
	if info, err := c.Queue("jobs"); err != nil || info.Consumers != 0 {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestHiddenTopics(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c, other := brokertest.Connect(t, b), brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "reply", Exclusive: true})
	s, _ := attach(t, other, "spy", true, time.Hour)
	_, _, err := trySubscribe(t, s, "$queue/reply", 1)
	brokertest.WantCode(t, err, kernel.CodeLocked)

	p := brokertest.NewPublisher(t, other)
	if n := p.ToTopic("reply", "x"); n != 0 {
		t.Errorf("an MQTT publish matched %d targets, want 0", n)
	}

	// The MQTT topic stays usable, and receives nothing from the exclusive queue.
	for _, sub := range []kernel.Subscription{{Filter: "reply"}, {Filter: "reply", QoS: 1}, {Filter: "$share/x/reply", QoS: 1}} {
		_, in := subscribe(t, s, sub.Filter, sub.QoS)
		p.ToExchange("", "reply", "private")
		p.ToTopic("reply", "public")
		if got := in.Wait(t, 1); len(got) != 1 || got[0] != "public" && got[0] != "reply=public" {
			t.Errorf("%+v received %q, want only the MQTT publish", sub, got)
		}
	}

	for _, bad := range []string{"", "a/#/b", "a+/b", "a/b#", "x\x00"} {
		_, _, err := trySubscribe(t, s, bad, 1)
		brokertest.WantCode(t, err, kernel.CodeInvalidName)
	}
}

func TestTakeover(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	first, second := brokertest.Connect(t, b), brokertest.Connect(t, b)

	told := make(chan struct{})
	s1, _, err := first.AttachSession(brokertest.Soon(t), session.Request{
		ClientID: "c",
		Clean:    true,
		Expiry:   time.Hour,
	}, func() { close(told) })
	if err != nil {
		t.Fatal(err)
	}
	subscribe(t, s1, "x/#", 1)
	go func() {
		<-told
		detach(s1, time.Hour)
	}()

	s2, present := attach(t, second, "c", false, time.Hour)
	if !present {
		t.Error("the session was not kept")
	}

	detach(s1, 0) // a repeated, late detach has no effect
	if len(s2.Resume().Subscriptions) != 1 {
		t.Errorf("%+v", s2.Resume())
	}

	// Closing the connection detaches the session.
	second.Close()
	third := brokertest.Connect(t, b)
	_, present = attach(t, third, "c", false, 0)
	if !present {
		t.Error("the session was not kept")
	}

	third.Close()
	_, present = attach(t, brokertest.Connect(t, b), "c", false, 0)
	if present {
		t.Error("the session outlived its expiry of 0")
	}
}

func TestExpiredSessionIsDeletedWithoutAClient(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	s, _ := attach(t, brokertest.Connect(t, b), "c", true, time.Millisecond)
	subscribe(t, s, "x/#", 1)
	detach(s, time.Millisecond)
	wait.For(t, "the session has expired", func() bool { return storedSession(t, b, "c") == nil })
	// The subscription stops matching only after its deletion is committed.
	p := brokertest.NewPublisher(t, brokertest.Connect(t, b))
	wait.Equal(t, "the subscription matches nothing", 0, func() int { return p.ToTopic("x/1", "m") })
}

// TestSubscribeAll checks that a batch of subscriptions needs few commits and returns
// ordered, independent results. The last of two equal filters wins.
func TestSubscribeAll(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir, func(c *broker.Config) { c.Limits.Sessions.Subscriptions = 102 })
	c := brokertest.Connect(t, b)

	s, _ := attach(t, c, "many", false, time.Hour)
	in := brokertest.NewInbox()
	spec := func(filter string, qos byte, id uint32) session.Spec {
		return session.Spec{Subscription: kernel.Subscription{Filter: filter, QoS: qos, Identifier: id}, To: in, Live: in}
	}
	var specs []session.Spec
	for i := range 100 {
		specs = append(specs, spec(fmt.Sprintf("many/%d/+", i), 1, 0))
	}
	before := b.Node.WAL.Stats().Syncs
	results, err := s.Subscribe(brokertest.Soon(t), specs)
	brokertest.Must(t, err)

	for i, r := range results {
		if r.Err != nil || r.Number == 0 {
			t.Fatalf("%d: %+v", i, r)
		}
	}

	if n := b.Node.WAL.Stats().Syncs - before; n > 20 {
		t.Errorf("%d syncs for %d subscriptions", n, len(specs))
	}

	mixed, err := s.Subscribe(brokertest.Soon(t), []session.Spec{
		spec("twice", 1, 1), spec("$queue/missing", 1, 0), spec("a/#/b", 1, 0),
		spec("twice", 1, 2), spec("$share/g/x", 1, 0), spec("one/too/many", 1, 0),
	})
	brokertest.Must(t, err)
	want := []kernel.Code{0, kernel.CodeNotFound, kernel.CodeInvalidName, 0, 0, kernel.CodeLimit}
	for i, r := range mixed {
		if want[i] == 0 != (r.Err == nil) || want[i] == 0 != (r.Consumer != nil || r.Number > 0) ||
			want[i] != 0 && kernel.CodeOf(r.Err) != want[i] {
			t.Errorf("%d: %+v, want code %d", i, r, want[i])
		}
	}

	if mixed[0].Number != mixed[3].Number {
		t.Errorf("number of a replaced subscription: got %d, want %d", mixed[3].Number, mixed[0].Number)
	}

	detach(s, time.Hour)
	brokertest.Close(t, b)
	s, present := attach(t, brokertest.Connect(t, brokertest.Open(t, dir)), "many", false, time.Hour)
	state := s.Resume().Subscriptions
	if !present || len(state) != 102 {
		t.Errorf("present %v, %d subscriptions", present, len(state))
	}

	for _, sub := range state {
		if sub.Filter == "twice" && sub.Identifier != 2 {
			t.Errorf("%+v", sub)
		}
	}

	_, _, err = trySubscribe(t, s, "a/#/b", 0)
	brokertest.WantCode(t, err, kernel.CodeInvalidName)
	detach(s, 0)
	_, err = s.Subscribe(brokertest.Soon(t), specs[:1])
	brokertest.WantCode(t, err, kernel.CodeFenced)
}

// TestTakeoverStorm checks that rapid takeovers are rate-limited, the session stays
// present, and each repeated message is stored once.
func TestTakeoverStorm(t *testing.T) {
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Limits.Sessions.Takeovers = 6000 })
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	s, _ := attach(t, c, "c", false, time.Hour)
	detach(s, time.Hour)
	const clients, rounds = 3, 15
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for round := range rounds {
				c := brokertest.Connect(t, b)
				var s *session.Session
				var mu sync.Mutex
				taken := func() {
					go func() { // from another goroutine, like a front-end
						mu.Lock()
						defer mu.Unlock()
						if s != nil {
							s.Detach(session.Ending{Expiry: time.Hour, Reason: session.ReasonTakenOver})
						}
					}()
				}

				mu.Lock()
				var present bool
				var err error
				s, present, err = c.AttachSession(brokertest.Soon(t), session.Request{ClientID: "c", Expiry: time.Hour}, taken)
				if err == nil {
					_, err = s.PublishQoS2(c.Publisher(nil), uint16(round+1), "q",
						&kernel.Record{Key: []byte("q")}, publish.Options{}, brokertest.NewOutcomes(), 1)
				}

				mu.Unlock()
				if err != nil && kernel.CodeOf(err) != kernel.CodeFenced {
					t.Error(err)
				}
				if s != nil && !present {
					t.Error("the session is lost")
				}
			}
		})
	}

	wg.Wait()
	_, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{AutoSettle: true}, 1000)
	in.Wait(t, rounds)
}

func TestTakeoverRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) {
			c.Limits.Sessions.Takeovers = 1
			c.Limits.Sessions.TakeoverBurst = 2
		})

		take := func() error {
			return attachUntilAsked(t, b, session.Ending{Expiry: time.Hour, Reason: session.ReasonTakenOver})
		}
		for range 3 { // the first is no takeover
			brokertest.Must(t, take())
		}
		for range 3 { // a refused attempt does not extend the wait
			brokertest.WantCode(t, take(), kernel.CodeLimit)
		}
		brokertest.Pass(time.Minute)
		brokertest.Must(t, take())
	})
}

// A client that reconnects before the end of its last connection is committed is not limited.
func TestReconnectIsNoTakeover(t *testing.T) {
	for name, ending := range map[string]session.Ending{
		"after a DISCONNECT":      {Expiry: time.Hour, Reason: session.ReasonTakenOver, DropWill: true},
		"after a lost connection": {Expiry: time.Hour, Reason: session.ReasonConnectionLost},
	} {
		t.Run(name, func(t *testing.T) {
			b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) {
				c.Limits.Sessions.Takeovers, c.Limits.Sessions.TakeoverBurst = 1, 1
			})
			for range 5 {
				brokertest.Must(t, attachUntilAsked(t, b, ending))
			}
		})
	}
}

// attachUntilAsked attaches a new connection to the session "c". It detaches with ending when the next one arrives.
func attachUntilAsked(t *testing.T, b *broker.Broker, ending session.Ending) error {
	attached := make(chan *session.Session, 1)
	s, _, err := brokertest.Connect(t, b).AttachSession(brokertest.Soon(t),
		session.Request{ClientID: "c", Expiry: time.Hour}, func() {
			go func() { (<-attached).Detach(ending) }()
		})
	attached <- s
	return err
}

// TestSessionExpirySurvivesRestart checks that expiry counts from the disconnect.
func TestSessionExpirySurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		b := brokertest.Open(t, dir)

		for id, expiry := range map[string]time.Duration{"short": time.Hour, "long": 2 * time.Hour} {
			s, _ := attach(t, brokertest.Connect(t, b), id, true, expiry)
			subscribe(t, s, id+"/#", 1)
			detach(s, expiry)
		}

		brokertest.Close(t, b)
		brokertest.Pass(90 * time.Minute)
		b = brokertest.Open(t, dir)
		wait.For(t, "the expired session is deleted", func() bool { return storedSession(t, b, "short") == nil })

		p := brokertest.NewPublisher(t, brokertest.Connect(t, b))
		wait.Equal(t, "the expired session matches nothing", 0, func() int { return p.ToTopic("short/1", "m") })
		if n := p.ToTopic("long/1", "m"); n != 1 {
			t.Errorf("matches of the other session: got %d, want 1", n)
		}
	})
}

// A leader that was replaced must not delete a group that its successor has created again.
func TestFormerLeaderCannotUnsubscribe(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	s, _ := attach(t, c, "c", true, time.Hour)
	subscribe(t, s, "$share/g/a/#", 1)
	detach(s, time.Hour)
	groups := []topology.SubscriptionGroup{{
		Address: kernel.ShareGroupAddress{Tenant: "/", Kind: kernel.Filter, Group: "g", Topic: "a/#"},
	}}

	if err := b.Topology.Unsubscribe(brokertest.Soon(t), "c", groups, func() bool {
		return false
	}); !kernel.UnavailableOrUnknown(err) {
		t.Errorf("Unsubscribe without a lease: got %v, want an error that the caller retries", err)
	}
	if n := brokertest.NewPublisher(t, c).ToTopic("a/1", "m"); n != 1 {
		t.Errorf("matched %d groups, want 1", n)
	}
}

// TestResumeRepairsShareGroups checks that a stored subscription gets its share group and its
// holder back, which a leader may have failed to create.
func TestResumeRepairsShareGroups(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	s, _ := attach(t, c, "c", true, time.Hour)
	filters := []string{"a/#", "$share/g/b/#"}
	for _, filter := range filters {
		subscribe(t, s, filter, 1)
	}
	detach(s, time.Hour)
	brokertest.Must(t, b.Topology.Unsubscribe(brokertest.Soon(t), "c", []topology.SubscriptionGroup{
		{Address: kernel.ShareGroupAddress{Tenant: "/", Kind: kernel.Filter, Group: "g", Topic: "b/#"}},
	}, func() bool { return true }))
	s, _ = attach(t, c, "c", false, time.Hour)
	for _, filter := range filters {
		subscribe(t, s, filter, 1)
	}
	detach(s, time.Hour)
	p := brokertest.NewPublisher(t, c)

	if private, shared := p.ToTopic("a/1", "m"), p.ToTopic("b/1", "m"); private != 1 || shared != 1 {
		t.Errorf("matched %d private and %d shared groups, want 1 each", private, shared)
	}
}

// TestConcurrentAttachesShareCommits also checks that sessions without expiry leave no record.
func TestConcurrentAttachesShareCommits(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	sessions := make([]*session.Session, 300)
	before := b.Node.WAL.Stats().Syncs
	var wg sync.WaitGroup
	for i := range sessions {
		wg.Go(func() {
			var err error
			if sessions[i], _, err = c.AttachSession(brokertest.Soon(t),
				session.Request{ClientID: fmt.Sprint(i)}, nil); err != nil {
				t.Error(err)
			}
		})
	}

	wg.Wait()
	if t.Failed() {
		return
	}
	if n := b.Node.WAL.Stats().Syncs - before; n >= int64(len(sessions)) {
		t.Errorf("%d syncs for %d attaches, want fewer", n, len(sessions))
	}

	for _, s := range sessions {
		wg.Go(s.Close)
	}
	wg.Wait()
	wait.For(t, "no session is stored", func() bool {
		key, err := sessionStore(t, b).FirstKey([]byte("s/"), []byte("s/"))
		return err == nil && key == nil
	})
}
