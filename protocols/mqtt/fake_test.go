package mqtt

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/storage/record"
)

// fakeNode is a scripted kernel. It records publishes; the test completes them and makes
// deliveries.
type fakeNode struct {
	mu        sync.Mutex
	lastID    kernel.ConnectionID
	sessions  map[string]*fakeSession
	published []published
	// onPublish decides the result of a publish. If nil, each has one match and completes
	// immediately.
	onPublish func(p published) (matched int, err error)
	counters  kernel.TrafficCounters
	alarms    alarm.Snapshot
	last      *fakeClient
	subErr    error
	trims     atomic.Int32 // publishers that were freed while their connections were idle
	// inboxes puts subscriptions in an inbox. Otherwise each durable one has its own consumer.
	inboxes     bool
	onSubscribe func()                       // called before Subscribe returns
	denied      string                       // a filter that is not permitted
	retained    map[string][]kernel.Retained // by filter
}

type published struct {
	burst   *kernel.Burst
	message *kernel.TransientMessage // valid only during onPublish
	by      *fakeClient
	done    kernel.Completion
	topic   string
	rec     kernel.Record
	token   uint64
	kept    bool // retained
	id      kernel.DedupID

	sporadic bool
}

func (p published) header(name string) string {
	for _, h := range p.rec.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return "-"
}

func (n *fakeNode) IdentifyIfReady(_ context.Context, c auth.Credentials) (kernel.Identity, error) {
	if c.Password != "secret" {
		return kernel.Identity{}, kernel.Errorf(kernel.CodeAccessRefused, "user", c.User, "refused")
	}
	return kernel.Identity{User: c.User, Tenant: kernel.DefaultTenant}, nil
}

func (n *fakeNode) Identify(context.Context, auth.Credentials) (kernel.Identity, error) {
	return kernel.Identity{}, kernel.NewError(kernel.CodeAccessRefused, "no authenticator")
}

func (c *fakeClient) Adopt(kernel.Identity) error { return nil }

func (n *fakeNode) AwaitLogins(context.Context) error { return nil }

func (n *fakeNode) BeginScram(string, string, net.Addr) (*users.Scram, bool) { return nil, false }

func (n *fakeNode) Anonymous(_ context.Context, tenant string, _ net.Addr) (kernel.Identity, error) {
	return kernel.Identity{User: "guest", Tenant: tenant, Anonymous: true}, nil
}

func (n *fakeNode) Counters(kernel.Protocol) *kernel.TrafficCounters { return &n.counters }

func (n *fakeNode) ClientEvents() *clientevent.Log { return nil }
func (n *fakeNode) Tracer() *packettrace.Tracer    { return nil }

func (n *fakeNode) Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(error)) (client, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastID++
	n.last = &fakeClient{node: n, id: n.lastID, info: info, end: end}
	return n.last, nil
}

func (n *fakeNode) messages() []published {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.published)
}

type fakeClient struct {
	node *fakeNode
	id   kernel.ConnectionID
	info kernel.ConnectionInfo
	end  func(error)

	onAlarm func() // see WatchAlarms
}

func (c *fakeClient) ID() kernel.ConnectionID           { return c.id }
func (c *fakeClient) Counters() *kernel.TrafficCounters { return &c.node.counters }
func (c *fakeClient) Close()                            {}

func (c *fakeClient) Alarms() *alarm.Snapshot {
	c.node.mu.Lock()
	defer c.node.mu.Unlock()
	now := c.node.alarms
	return &now
}

func (c *fakeClient) WatchAlarms(fn func()) {
	c.node.mu.Lock()
	defer c.node.mu.Unlock()
	c.onAlarm = fn
}

func (c *fakeClient) Attach(
	_ context.Context,
	a session.Request,
	done kernel.Completion,
	onTakeover func(),
) (*attachment, bool, error) {
	id := a.ClientID
	clean := a.Clean
	expiry := a.Expiry
	n := c.node
	n.mu.Lock()
	defer n.mu.Unlock()
	if s := n.sessions[id]; s != nil && s.onTakeover != nil {
		takeOver, detached := s.onTakeover, s.detached
		n.mu.Unlock()
		takeOver()
		<-detached
		n.mu.Lock()
	}

	s, present := n.sessions[id]
	if s != nil && s.left != nil {
		s.left.Stop()
		s.left = nil
		if clean {
			n.publishWill(s)
		}
	}

	if clean || !present {
		s, present = &fakeSession{
			node:        n,
			ids:         map[uint16]bool{},
			id:          id,
			subs:        map[string]kernel.Subscription{},
			subscribers: map[string]*fakeConsumer{},
		}, false
		n.sessions[id] = s
	}

	s.expiry = expiry
	s.onTakeover = onTakeover
	s.detached = make(chan struct{})
	s.will = a.Will
	p := &fakePublisher{fakeSession: s, client: c, done: done}
	return &attachment{sessionState: p, publisher: p, filters: p}, present, nil
}

// fakePublisher is one attachment to a fakeSession.
type fakePublisher struct {
	*fakeSession
	client *fakeClient
	done   kernel.Completion
	shrunk bool // since the last Trim
}

func (p *fakePublisher) publish(name string, r *kernel.Record, opt publish.Options, token uint64) (int, error) {
	c := kernel.Record{Key: slices.Clone(r.Key), Value: slices.Clone(r.Value), Timestamp: r.Timestamp}
	for _, h := range r.Headers {
		c.Headers = append(c.Headers, kernel.Header{Key: string([]byte(h.Key)), Value: slices.Clone(h.Value)})
	}
	pub := published{by: p.client, done: p.done, topic: name, rec: c, token: token, kept: opt.Retain, id: opt.ID}
	pub.sporadic = opt.Sporadic
	pub.burst = opt.Burst
	pub.message = &kernel.TransientMessage{Name: name, Record: r, Frame: opt.Frame, Burst: opt.Burst}
	n := p.client.node
	n.mu.Lock()
	n.published = append(n.published, pub)
	on := n.onPublish
	n.mu.Unlock()
	if on != nil {
		return on(pub)
	}
	if p.done != nil {
		p.done.Completed(token, kernel.Result{})
		p.done.Flush()
	}
	return 1, nil
}

func (p *fakePublisher) Drain(context.Context) error { return nil }

// fakePublisherBytes is the size of a fakePublisher.
const fakePublisherBytes = 3000

func (p *fakePublisher) Shrink() int {
	p.shrunk = true
	return fakePublisherBytes
}

func (p *fakePublisher) Trim() bool {
	if p.shrunk {
		p.shrunk = false
		p.client.node.trims.Add(1)
	}
	return true
}

func (p *fakePublisher) Publish(number uint16, name string, r *kernel.Record, opt publish.Options, token uint64) (int, error) {
	if number == 0 {
		return p.publish(name, r, opt, token)
	}
	fs := p.fakeSession
	fs.mu.Lock()
	again := fs.ids[number]
	fs.ids[number] = true
	fs.mu.Unlock()
	if again {
		p.done.Completed(token, kernel.Result{})
		p.done.Flush()
		return 1, nil
	}

	n, err := p.publish(name, r, opt, token)
	if err != nil {
		fs.mu.Lock()
		delete(fs.ids, number)
		fs.mu.Unlock()
	}
	return n, err
}

// publishWill publishes the will of a session, as the kernel does. mu is held.
func (n *fakeNode) publishWill(s *fakeSession) {
	if w := s.will; w != nil {
		n.published = append(n.published, published{topic: w.Topic, rec: w.Record})
	}
	s.will, s.left = nil, nil
}

type fakeSession struct {
	will       *kernel.Will // n.mu guards it
	left       *time.Timer
	ids        map[uint16]bool // QoS 2 packet IDs in use
	qos2s      []session.Delivery
	kept       []byte
	onRead     func(*fakeConsumer)     // called before a record is read for a resend
	records    map[int64]kernel.Record // of all topics, for Read
	node       *fakeNode
	id         string
	expiry     time.Duration
	onTakeover func()
	detached   chan struct{}

	mu          sync.Mutex
	subs        map[string]kernel.Subscription
	subscribers map[string]*fakeConsumer
	numbers     []string // filters in the inbox, by number - 1
	inbox       *fakeConsumer
	calls       int   // of Subscribe and Unsubscribe
	releaseErr  error // the outcome of Release
}

func (s *fakeSession) Resume() session.Resumed {
	s.mu.Lock()
	defer s.mu.Unlock()
	subs := slices.Collect(maps.Values(s.subs))
	slices.SortFunc(subs, func(a, b kernel.Subscription) int {
		if a.Filter < b.Filter {
			return -1
		}
		return 1
	})
	return session.Resumed{Subscriptions: subs, Deliveries: slices.Clone(s.qos2s), State: s.kept}
}

func (s *fakeSession) Subscribe(_ context.Context, specs []session.Spec) ([]session.Subscribed, error) {
	out := make([]session.Subscribed, len(specs))
	for i, spec := range specs {
		sub := spec.Subscription
		if out[i].Err = s.node.subErr; out[i].Err != nil {
			continue
		}
		s.mu.Lock()
		_, existed := s.subs[sub.Filter]
		s.subs[sub.Filter] = sub
		s.mu.Unlock()
		out[i].Existed = existed
		if !s.node.inboxes || kernel.IsShare(sub.Filter) {
			out[i].Consumer = s.feed(spec)
			continue
		}

		out[i].Number = s.number(sub.Filter)
		if sub.Filter == s.node.denied {
			out[i].Err = kernel.Errorf(kernel.CodeAccessRefused, "topic", sub.Filter, "refused")
		}
	}

	s.countCall()
	if s.node.onSubscribe != nil {
		s.node.onSubscribe()
	}
	return out, nil
}

func (s *fakeSession) Resubscribe(ctx context.Context, specs []session.Spec) ([]session.Subscribed, error) {
	return s.Subscribe(ctx, specs)
}

func (s *fakeSession) JoinInbox(_ context.Context, to kernel.Receiver) (consumer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.numbers) == 0 {
		return nil, nil
	}
	s.inbox = &fakeConsumer{session: s, inbox: to.(*inbox), changed: make(chan struct{}, 1)}
	return s.inbox, nil
}

// number returns the number of a subscription in the inbox.
func (s *fakeSession) number(filter string) int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.numbers, filter) {
		s.numbers = append(s.numbers, filter)
	}
	return int32(slices.Index(s.numbers, filter) + 1)
}

func (s *fakeSession) feed(spec session.Spec) consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	sub := spec.Subscription
	m := &fakeConsumer{session: s, subscriber: spec.To.(*subscriber), changed: make(chan struct{}, 1)}
	s.subscribers[sub.Filter] = m
	if sub.QoS == 0 && !kernel.IsShare(sub.Filter) || s.expiry == 0 && !kernel.IsShare(sub.Filter) {
		return nil
	}
	return m
}

func (s *fakeSession) Unsubscribe(_ context.Context, filters ...string) ([]bool, error) {
	s.countCall()
	existed := make([]bool, len(filters))
	for i, filter := range filters {
		var err error
		if existed[i], err = s.unsubscribe(filter); err != nil {
			return nil, err
		}
	}
	return existed, nil
}

func (s *fakeSession) countCall() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
}

func (s *fakeSession) unsubscribe(filter string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.subs[filter]
	delete(s.subs, filter)
	return ok, nil
}

func (s *fakeSession) Release(ids []uint16, done func([]uint16, error)) {
	var unknown []uint16
	s.mu.Lock()
	for _, n := range ids {
		if !s.ids[n] {
			unknown = append(unknown, n)
		}
		delete(s.ids, n)
	}

	err := s.releaseErr
	s.mu.Unlock()
	done(unknown, err)
}

func (s *fakeSession) CompleteQoS2(id kernel.QoS2ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.qos2s = slices.DeleteFunc(s.qos2s, func(p session.Delivery) bool { return p.QoS2ID == id })
}

func (s *fakeSession) ReservePacketID(id kernel.QoS2ID, done func(error)) {
	s.mu.Lock()
	s.qos2s = append(s.qos2s, session.Delivery{QoS2Delivery: kernel.QoS2Delivery{QoS2ID: id, Received: true}})
	s.mu.Unlock()
	done(nil)
}

func (s *fakeSession) RetainedAgain(name string, version uint64) (kernel.Record, bool, error) {
	s.node.mu.Lock()
	defer s.node.mu.Unlock()
	for _, list := range s.node.retained {
		for _, r := range list {
			if r.Name == name && r.Version == version {
				return r.Record, true, nil
			}
		}
	}
	return kernel.Record{}, false, nil
}

func (s *fakeSession) Expiry() time.Duration { return kernel.SessionForever }

func (s *fakeSession) Detach(e session.Ending) {
	s.node.mu.Lock()
	defer s.node.mu.Unlock()
	if e.DropWill {
		s.will = nil
	}
	if e.State != nil {
		s.kept = e.State
	}
	expiry := e.Expiry
	s.expiry, s.onTakeover = expiry, nil
	if w := s.will; w != nil && min(w.Delay, expiry) > 0 {
		s.left = time.AfterFunc(min(w.Delay, expiry), func() {
			s.node.mu.Lock()
			defer s.node.mu.Unlock()
			s.node.publishWill(s)
		})
	} else {
		s.node.publishWill(s)
	}

	if expiry == 0 && s.node.sessions[s.id] == s {
		delete(s.node.sessions, s.id)
	}
	close(s.detached)
}

func (s *fakeSession) Retained(filter string) cursor {
	s.node.mu.Lock()
	defer s.node.mu.Unlock()
	return &fakeCursor{list: slices.Clone(s.node.retained[filter])}
}

// fakeCursor returns a list in small pages.
type fakeCursor struct{ list []kernel.Retained }

func (c *fakeCursor) Next(_, _ int, _ func(int) bool) (list []kernel.Retained, more bool, err error) {
	n := min(3, len(c.list))
	list, c.list = c.list[:n], c.list[n:]
	return list, len(c.list) > 0, nil
}

type fakeConsumer struct {
	session    *fakeSession
	subscriber *subscriber
	inbox      *inbox   // instead of subscriber
	acts       []string // QoS 2 operations

	mu      sync.Mutex
	credit  int
	settled []settlement
	cancels int
	changed chan struct{}
}

func (m *fakeConsumer) note() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

func (m *fakeConsumer) SetCapacity(int) {}

func (m *fakeConsumer) Credit(n int) {
	m.mu.Lock()
	m.credit += n
	m.mu.Unlock()
	m.note()
}

func (m *fakeConsumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	m.mu.Lock()
	if o == kernel.Cancel {
		m.cancels++
	} else {
		m.settled = append(m.settled, settlement{
			reject:    o == kernel.Reject || o == kernel.Abandon,
			putBack:   o == kernel.PutBack,
			partition: partition,
			first:     first,
			last:      last,
		})
	}

	m.mu.Unlock()
	m.note()
}

func (m *fakeConsumer) act(what string, id kernel.QoS2ID, offset int64) {
	m.mu.Lock()
	m.acts = append(m.acts, fmt.Sprintf("%s %d@%d", what, id.PacketID, offset))
	m.mu.Unlock()
	m.note()
}

func (m *fakeConsumer) BindQoS2(id kernel.QoS2ID, _ int32, offset int64)   { m.act("pin", id, offset) }
func (m *fakeConsumer) AcceptQoS2(id kernel.QoS2ID, _ int32, offset int64) { m.act("take", id, offset) }
func (m *fakeConsumer) RejectQoS2(id kernel.QoS2ID, _ int32, offset int64) {
	m.act("refuse", id, offset)
}
func (m *fakeConsumer) CompleteQoS2(id kernel.QoS2ID) { m.act("unpin", id, -1) }

// Reacquire succeeds for the records that Read can find.
func (m *fakeConsumer) Reacquire(records []kernel.RecordID) []bool {
	held := make([]bool, len(records))
	for i, p := range records {
		_, held[i] = m.session.records[p.Offset]
	}
	return held
}

func (m *fakeConsumer) Read(p kernel.RecordID, fn func(*kernel.View)) (bool, error) {
	if m.session.onRead != nil {
		m.session.onRead(m)
	}
	r, ok := m.session.records[p.Offset]
	if ok {
		var b record.Builder
		b.SetAttributes(record.AttrBrokerEncoded)
		b.Append(&r)
		var it record.Iter
		if it.Reset(b.Finish(nil), nil) == nil && it.Next() {
			fn(it.View())
		}
	}
	return ok, nil
}

// deliver delivers as many records as the credit allows and returns their number.
func (m *fakeConsumer) deliver(t testing.TB, offset int64, redelivered bool, recs ...kernel.Record) int {
	t.Helper()
	m.mu.Lock()
	n := min(m.credit, len(recs))
	m.credit -= n
	m.mu.Unlock()
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	for i := range recs[:n] {
		b.Append(&recs[i])
	}
	if n == 0 {
		return 0
	}
	batch := b.Finish(nil)
	var it record.Iter
	if err := it.Reset(batch, nil); err != nil {
		t.Fatal(err)
	}
	var ds []kernel.Delivery
	bytes := 0
	for it.Next() {
		v := *it.View()
		bytes += v.Size
		ds = append(ds, kernel.Delivery{Record: &v, Offset: offset + int64(len(ds)), Acquired: 1, Redelivered: redelivered})
	}

	if bytes >= kernel.LargeDelivery && !m.subscriber.Admit(n, bytes) {
		m.mu.Lock()
		m.credit += n // credit was revoked
		m.mu.Unlock()
		return 0
	}

	m.subscriber.Deliver(ds)
	return n
}

// wait waits until cond holds.
func (m *fakeConsumer) wait(t testing.TB, what string, cond func() bool) {
	t.Helper()
	deadline := time.After(30 * time.Second)
	for {
		m.mu.Lock()
		ok := cond()
		m.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-m.changed:
		case <-deadline:
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (c *fakeClient) MayReceive(*topology.ReadCheck, string, string) bool { return true }

func (c *fakeClient) IsDeniedName(string) bool { return false }

func (c *fakeClient) Throttle() quota.Throttle { return quota.Throttle{} }

func (*fakeClient) Account() *account.Account { return nil }

func (*fakeConsumer) Stop() {}
