package inbox_test

import (
	"slices"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
)

func TestMain(m *testing.M) { brokertest.Main(m) }

// fixture uses the inboxes of the default tenant's home group, without the session manager.
type fixture struct {
	t        *testing.T
	broker   *broker.Broker // of the clients
	tenant   string
	location kernel.Location
	leader   *leader.Leader
	x        *inbox.Inboxes
	topic    kernel.TopicID
	epoch    uint64
	outcomes *brokertest.Outcomes
	token    uint64
}

func newFixture(t *testing.T, change ...func(*broker.Config)) *fixture {
	f := &fixture{t: t, tenant: kernel.DefaultTenant, outcomes: brokertest.NewOutcomes()}
	f.use(brokertest.Open(t, t.TempDir(), change...))
	return f
}

// use connects the clients to b, and finds the leader among b and others.
func (f *fixture) use(b *broker.Broker, others ...*broker.Broker) {
	f.broker = b
	tenant, _ := b.View.Tenant(f.tenant)
	f.location = tenant.Home()
	wait.For(f.t, "the group has a leader whose claim period is over", func() bool {
		for _, b := range append(others, b) {
			if l, ok := b.Host.Leader(f.location); ok && l.ClaimPeriodOver() {
				f.leader = l
				f.x = b.Inboxes.At(l)
				return true
			}
		}
		return false
	})
}

func (f *fixture) name(id string) inbox.Name { return inbox.Name{Tenant: f.tenant, ClientID: id} }

// until sweeps until ok.
func (f *fixture) until(what string, ok func() bool) {
	f.t.Helper()
	wait.For(f.t, what, func() bool {
		f.x.Sweep()
		return ok()
	})
}

func (f *fixture) keys(prefix string) (n int) {
	brokertest.Must(f.t, f.leader.Store().Iterate([]byte(prefix), func(_, _ []byte) error {
		n++
		return nil
	}))
	return n
}

func (f *fixture) blocks() int { return f.keys("i/" + string(f.topic[:]) + "b") }

func (f *fixture) bounds() (start, end int64) {
	p, err := f.leader.Partition(f.topic, 0)
	brokertest.Must(f.t, err)
	return p.Bounds()
}

func (f *fixture) send(a datagroup.Append) uint64 {
	f.t.Helper()
	f.token++
	a.Targets = &datagroup.Targets{Partitions: []datagroup.Partition{{Topic: f.topic}}}
	brokertest.Must(f.t, f.leader.Wait(nil))
	brokertest.Must(f.t, f.leader.Append(&a, f.outcomes, f.token))
	return f.token
}

func (f *fixture) append(a datagroup.Append) kernel.Result {
	f.t.Helper()
	res := f.outcomes.Wait(f.t, f.send(a))
	brokertest.Must(f.t, res.Err)
	return res
}

func message(name, value string, headers ...kernel.Header) datagroup.Append {
	return datagroup.Append{
		Names:  []kernel.InboxName{{Name: name}},
		Record: &kernel.Record{Value: []byte(value), Headers: headers},
	}
}

var qos0 = kernel.Header{Key: kernel.HeaderQoS, Value: []byte("0")}

func (f *fixture) publish(name string, values ...string) {
	f.t.Helper()
	for _, value := range values {
		f.send(message(name, value))
	}
	brokertest.Must(f.t, f.outcomes.Wait(f.t, f.token).Err)
}

// client is one attachment of a session. It records a delivery as its value, followed by "*" if it
// is marked as redelivered.
type client struct {
	datagroup.Consumer
	f     *fixture
	id    string
	epoch uint64
	state inbox.State

	oneCopy bool

	mu      sync.Mutex
	values  []string
	records map[string][]kernel.RecordID
	headers []string
	events  int // calls of Bound and Received without an error
	ended   error
}

func (f *fixture) attach(id string) *client {
	f.t.Helper()
	f.epoch++
	c := &client{f: f, id: id, epoch: f.epoch, records: make(map[string][]kernel.RecordID)}
	var err error
	c.state, err = f.x.Attach(brokertest.Soon(f.t), f.name(id), c.epoch, nil)
	brokertest.Must(f.t, err)
	return c
}

func subscription(filter string, qos byte) inbox.Subscription {
	return inbox.Subscription{Subscription: kernel.Subscription{Filter: filter, QoS: qos}}
}

func (c *client) subscribe(subs ...inbox.Subscription) *client {
	c.f.t.Helper()
	state, err := c.f.x.Subscribe(brokertest.Soon(c.f.t), c.f.name(c.id), c.epoch, subs, nil)
	brokertest.Must(c.f.t, err)
	c.f.topic = state.Topic
	return c
}

func (c *client) join(credit int) *client {
	c.f.t.Helper()
	req := &datagroup.JoinRequest{
		Topic:        c.f.topic,
		SessionEpoch: c.epoch,
		Options:      kernel.ConsumerOptions{Session: c.id, OneCopy: c.oneCopy},
	}

	var err error
	c.Consumer, err = c.f.broker.Groups.Group(c.f.location).Join(brokertest.Soon(c.f.t), req, c)
	brokertest.Must(c.f.t, err)
	c.f.t.Cleanup(c.Leave)
	c.Credit(credit)
	return c
}

func (c *client) joinForOneCopy(credit int) *client {
	c.f.t.Helper()
	c.oneCopy = true
	return c.join(credit)
}

func (c *client) detach() {
	c.f.t.Helper()
	if c.Consumer != nil {
		c.Leave()
	}
	brokertest.Must(c.f.t, c.f.x.Detach(brokertest.Soon(c.f.t), c.f.name(c.id), nil))
}

func (c *client) Deliver(batch []kernel.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range batch {
		value := string(d.Record.Value)
		c.records[value] = append(c.records[value], kernel.RecordID{Partition: d.Partition, Offset: d.Offset})
		if d.Redelivered {
			value += "*"
		}
		c.values = append(c.values, value)
		for _, h := range d.Record.Record().Headers {
			c.headers = append(c.headers, h.Key)
		}
	}
}

func (c *client) Ended(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = reason
}

func (c *client) Bound(ids []uint16, err error) { c.Received(ids, err) }

func (c *client) Received(ids []uint16, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.events += len(ids)
	}
}

func (c *client) until(what string, ok func() bool) {
	c.f.t.Helper()
	wait.For(c.f.t, what, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return ok()
	})
}

// want waits for the next deliveries.
func (c *client) want(values ...string) {
	c.f.t.Helper()
	var got []string
	c.until("the deliveries arrive", func() bool {
		got = c.values
		if len(got) >= len(values) {
			c.values = nil
		}
		return len(got) >= len(values)
	})
	if !slices.Equal(got, values) {
		c.f.t.Fatalf("deliveries to %s: got %d: %.20q, want %d: %.20q",
			c.id, len(got), got[:min(len(got), 20)], len(values), values[:min(len(values), 20)])
	}
}

func (c *client) recordsOf(value string) []kernel.RecordID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records[value]
}

func (c *client) settle(o kernel.Outcome, values ...string) {
	for _, value := range values {
		for _, r := range c.recordsOf(value) {
			c.Settle(o, r.Partition, r.Offset, r.Offset)
		}
	}
}

func (f *fixture) wantDiscards(reason kernel.DiscardReason, want uint64) {
	f.t.Helper()
	f.until("messages are discarded", func() bool { return f.broker.Node.Discards.Count(reason) >= want })
	if got := f.broker.Node.Discards.Count(reason); got != want {
		f.t.Errorf("discards for reason %v: got %d, want %d", reason, got, want)
	}
}
