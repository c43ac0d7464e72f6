package broker

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consumergroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/users"
	"github.com/trivium-mq/trivium/storage/record"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until waits for a condition that the broker reaches in the background.
func until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	limit := time.After(patience)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-limit:
			t.Fatalf("timed out waiting until: %s", what)
		}
	}
}

func policyOf(name, pattern string, to kernel.PolicyTarget, args ...any) kernel.Policy {
	p := kernel.Policy{Tenant: kernel.DefaultTenant, Name: name, Pattern: pattern, ApplyTo: to}
	for i := 0; i < len(args); i += 2 {
		value := args[i+1]
		if n, ok := value.(int); ok {
			value = int64(n)
		}
		p.Definition = append(p.Definition, kernel.Argument{Name: args[i].(string), Value: value})
	}
	return p
}

func putPolicy(t testing.TB, b *Broker, p kernel.Policy) {
	t.Helper()
	if err := b.Topology.PutPolicy(soon(t), p); err != nil {
		t.Fatal(err)
	}
}

func dropPolicy(t testing.TB, b *Broker, name string) {
	t.Helper()
	if err := b.Topology.DropPolicy(soon(t), kernel.DefaultTenant, false, name); err != nil {
		t.Fatal(err)
	}
}

// userOf creates a user with permissions in "/" and connects as that user.
func userOf(t testing.TB, b *Broker, name, configure, write, read string) *Conn {
	t.Helper()
	if err := b.PutUser(soon(t), users.UserSpec{Name: name, NoPassword: true}); err != nil {
		t.Fatal(err)
	}
	grant(t, b, name, configure, write, read)
	c, err := b.Connect(kernel.Identity{User: name, Tenant: "/"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func grant(t testing.TB, b *Broker, user, configure, write, read string) {
	t.Helper()
	p := kernel.Permission{Tenant: "/", User: user, Configure: configure, Write: write, Read: read}
	if err := b.PutPermission(soon(t), p); err != nil {
		t.Fatal(err)
	}
}

func batchOf(values ...string) []byte {
	var b record.Builder
	b.Reset()
	for _, v := range values {
		b.Append(&record.Record{Value: []byte(v), Timestamp: 1_700_000_000_000})
	}
	return b.Finish(nil)
}

// gathered returns metric values by name, summed over labels.
func gathered(t *testing.T, reg prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			values[f.GetName()] += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return values
}

// ready returns the number of ready records of a queue in the default tenant.
func ready(b *Broker, queue string) int64 {
	c, err := b.Topology.NewClient(kernel.Identity{Tenant: kernel.DefaultTenant}, kernel.ConnectionInfo{Protocol: "test"}, 0, true)
	if err != nil {
		return 0
	}
	defer c.Close()
	info, _ := c.Queue(queue)
	return info.Ready
}

// storeOf returns the store of a topic's leader, once it has applied the current catalog.
func storeOf(t testing.TB, b *Broker, topic *kernel.Topic) *store.Replica {
	t.Helper()
	var l *leader.Leader
	until(t, "this node leads "+topic.Location.String(), func() (ok bool) { l, ok = b.host.Leader(topic.Location); return ok })
	must(t, l.Sync(soon(t), topic.ID, b.View.Revision()))
	return l.Store()
}

// placed returns the limits that the data group applies to a queue.
func placed(t testing.TB, b *Broker, queue string) kernel.Limits {
	t.Helper()
	addr := kernel.QueueAddress(kernel.DefaultTenant, queue)
	if kernel.IsShare(queue) {
		addr, _, _ = kernel.ParseShare(kernel.DefaultTenant, queue)
	}
	topic, g := metacache.Lookup(b.View.State(), addr)
	if g == nil {
		t.Fatalf("no queue %s", queue)
	}
	store := storeOf(t, b, topic)
	info, _ := store.GroupByName(topic.ID, addr.Group)
	l, _ := store.Limits(info.ID)
	return l
}

// sessionOf attaches an MQTT session and reports whether it existed.
func sessionOf(t testing.TB, c *Conn, id string, clean bool, expiry time.Duration) (*session.Session, bool) {
	t.Helper()
	s, present, err := c.AttachSession(soon(t), session.Request{ClientID: id, Clean: clean, Expiry: expiry}, func() {})
	must(t, err)
	return s, present
}

// subscribeTo adds a subscription, or resumes it, and grants it credit.
func subscribeTo(t testing.TB, s *session.Session, filter string, qos byte) *inbox {
	t.Helper()
	in := newInbox()
	out, err := s.Subscribe(soon(t), []session.Spec{{Subscription: kernel.Subscription{Filter: filter, QoS: qos}, To: in, Live: in}})
	must(t, err)
	must(t, out[0].Err)
	if out[0].Consumer != nil {
		out[0].Consumer.Credit(100)
	}
	return in
}

// epochOf returns the epoch in which this node coordinates the consumer groups of a client's tenant.
func epochOf(t testing.TB, c *Conn) uint64 {
	t.Helper()
	var epoch consumergroup.Epoch
	until(t, "this node coordinates the tenant", func() bool {
		var err error
		epoch, _, err = c.b.ConsumerGroups.Coordinate(c.Tenant().Name())
		return err == nil
	})
	return epoch.Number
}

// clockAt is a clock that tests advance.
type clockAt struct{ ahead atomic.Int64 }

func (c *clockAt) now() time.Time      { return time.Now().Add(time.Duration(c.ahead.Load())) }
func (c *clockAt) add(d time.Duration) { c.ahead.Add(int64(d)) }
