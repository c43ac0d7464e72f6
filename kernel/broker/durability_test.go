package broker_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// snapshot lists all durable state of a node.
func snapshot(t *testing.T, b *broker.Broker) string {
	t.Helper()
	var lines []string
	add := func(kind string, v any) { lines = append(lines, fmt.Sprintf("%s %+v", kind, v)) }
	for _, x := range b.Topology.Tenants() {
		add("tenant", x)
	}
	for _, u := range b.Users() {
		add("user", u)
	}
	for _, p := range b.Permissions() {
		add("permission", p)
	}
	for _, p := range b.TopicPermissions() {
		add("topic permission", p)
	}
	for _, p := range b.Topology.Policies() {
		add("policy", p)
	}
	for _, tenant := range b.View.Tenants() {
		tenant.Table().Exchanges(func(x kernel.Exchange) {
			add("exchange", x)
			for _, binding := range tenant.Table().BindingsFrom(x.Name) {
				add("binding", binding)
			}
		})
	}

	location := kernel.Location{Group: 1}
	_, err := b.Groups.Ops(location).Sync(brokertest.Soon(t), &datagrouppb.SyncRequest{Revision: b.View.Revision()})
	brokertest.Must(t, err)
	store, _ := b.Node.Replica(location.Group)
	for _, g := range store.ShareGroups() {
		limits, _ := store.Limits(g.ID)
		ready, held, _ := store.Count(g.ID)
		add("group", fmt.Sprintf("%s %v %v %+v ready %d",
			g.Spec.Address.Tenant, g.Spec.Address, g.Spec.Owner, limits, ready+held))
	}

	for _, name := range store.Sessions() {
		add("numbers", fmt.Sprintf("%q %v", name, store.QoS2Deliveries(name)))
	}
	brokertest.Must(t, store.Iterate(nil, func(key, value []byte) error {
		if len(value) > 0 {
			add("keyed", fmt.Sprintf("%q %q", key, value))
		}
		return nil
	}))

	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// fillAll creates one object of every durable kind.
func fillAll(t *testing.T, b *broker.Broker) {
	t.Helper()
	password := "pw"
	brokertest.Must(t, b.Topology.PutTenant(brokertest.Soon(t), kernel.Tenant{Name: "two", Description: "the second"}))
	brokertest.Must(t, b.PutUser(brokertest.Soon(t), users.UserSpec{
		Name:     "u",
		Password: &password,
		Tags:     []string{"management"},
	}))

	brokertest.Must(t, b.PutPermission(brokertest.Soon(t), kernel.Permission{
		Tenant:    "two",
		User:      "u",
		Configure: ".*",
		Write:     "w.*",
		Read:      "",
	}))

	brokertest.Must(t, b.PutTopicPermission(brokertest.Soon(t), kernel.TopicPermission{
		Tenant:   "two",
		User:     "u",
		Exchange: "amq.topic",
		Write:    "a",
		Read:     "b",
	}))

	brokertest.Must(t, b.PutPermission(brokertest.Soon(t), kernel.Permission{
		Tenant:    "two",
		User:      "guest",
		Configure: ".*",
		Write:     ".*",
		Read:      ".*",
	}))

	other, err := b.Connect(kernel.Identity{User: "guest", Tenant: "two"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	brokertest.Must(t, err)
	for _, c := range []*broker.Conn{brokertest.Connect(t, b), other} {
		fillTenant(t, c)
		c.Close() // starts the will delay
	}
}

func fillTenant(t *testing.T, c *broker.Conn) {
	t.Helper()
	brokertest.Must(t, c.DeclareExchange(brokertest.Soon(t), kernel.Exchange{
		Name:      "h",
		Type:      kernel.Headers,
		Durable:   true,
		Arguments: []kernel.Argument{{Name: kernel.ArgAlternate, Value: "amq.fanout"}},
	}))

	brokertest.Must(t, c.DeclareExchange(brokertest.Soon(t), kernel.Exchange{
		Name:    "hash",
		Type:    kernel.ConsistentHash,
		Durable: true,
	}))

	brokertest.DeclareQueue(t, c, topology.QueueSpec{
		Name:    "q",
		Durable: true,
		Arguments: []kernel.Argument{
			{Name: "x-dead-letter-exchange", Value: "h"}, {Name: "x-max-length", Value: int64(100)},
			{Name: "x-message-ttl", Value: int64(1e9)}},
	})

	brokertest.Must(t, c.Bind(brokertest.Soon(t), kernel.Binding{
		Exchange:  "h",
		Queue:     "q",
		Arguments: []kernel.Argument{{Name: "n", Value: int64(1)}},
	}))

	brokertest.Must(t, c.Bind(brokertest.Soon(t), kernel.Binding{
		Exchange:   "amq.direct",
		Queue:      "hash",
		Key:        "k",
		ToExchange: true,
	}))

	brokertest.Bind(t, c, "hash", "q", "1")
	s, _, err := c.AttachSession(brokertest.Soon(t), session.Request{
		ClientID: "client",
		Clean:    true,
		Expiry:   1000 * time.Hour,
		Will: &kernel.Will{
			Topic:  "w",
			Delay:  1000 * time.Hour,
			Record: kernel.Record{Key: []byte("w"), Value: []byte("will")},
		},
	}, nil)
	brokertest.Must(t, err)
	brokertest.Subscribe(t, s, "s/#", 2)
	p := brokertest.NewPublisher(t, c)
	p.ToExchange("amq.direct", "k", "by two exchanges")
	p.QoS2(s, 7, "s/1", "once")
	p.QoS2(s, 8, "s/2", "once")
	p.Release(s, 8)
	brokertest.Must(t, p.Retain("r/1", "retained"))
	brokertest.Must(t, c.CommitOffsets(brokertest.EpochOf(t, c), "g", nil))
}

// TestAllStateSurvivesRestart checks that all durable state survives repeated shutdowns
// and power losses.
func TestAllStateSurvivesRestart(t *testing.T) {
	fs := vfstest.NewMem()
	at := func(fs vfs.FS) func(*broker.Config) { return func(c *broker.Config) { c.FS = fs } }
	b := brokertest.Open(t, "/node", at(fs))
	fillAll(t, b)
	want := snapshot(t, b)
	for _, part := range []string{"user {Name:u", "numbers", "exchange {", "retained", "will", "ToExchange:true"} {
		if !strings.Contains(want, part) {
			t.Errorf("nothing of %q in\n%s", part, want)
		}
	}

	killed := fs.CrashClone(nil)
	brokertest.Close(t, b)
	for name, fs := range map[string]*vfstest.MemFS{"stopped": fs, "killed": killed} {
		for round := range 3 {
			b := brokertest.Open(t, "/node", at(fs))
			if got := snapshot(t, b); got != want {
				t.Errorf("%s, start %d:%s", name, round, difference(want, got))
			}

			if round == 2 { // the packet IDs are visible only to an attachment
				c := brokertest.Connect(t, b)
				s, _ := brokertest.AttachSession(t, c, "client", false, time.Hour)
				if unknown := brokertest.NewPublisher(t, c).Release(s, 7, 8); !slices.Equal(unknown, []uint16{8}) {
					t.Errorf("%s: unknown packet IDs = %v, want [8]", name, unknown)
				}
			}
			brokertest.Close(t, b)
		}
	}
}

// difference returns the lines that only one of the two lists has.
func difference(want, got string) string {
	var d strings.Builder
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	for _, l := range w {
		if !slices.Contains(g, l) {
			d.WriteString("\n- " + l)
		}
	}

	for _, l := range g {
		if !slices.Contains(w, l) {
			d.WriteString("\n+ " + l)
		}
	}
	return d.String()
}

// TestTenantDeleteIsAtomic checks that a crash at any file system operation leaves a
// tenant intact or fully deleted, and that the delete can be repeated.
func TestTenantDeleteIsAtomic(t *testing.T) {
	disk := vfstest.NewMem()
	b := brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = disk })

	fillAll(t, b)
	brokertest.Close(t, b)
	there := 0
	for after, crashed := 0, true; crashed; after++ {
		var left atomic.Pointer[vfstest.MemFS]
		var ops atomic.Int64
		var armed atomic.Bool
		work := disk.CrashClone(nil)
		fault := vfstest.NewFault(work, vfstest.Rule{Before: func(vfstest.Op, string) {
			if armed.Load() && ops.Add(1) == int64(after)+1 {
				left.Store(work.CrashClone(nil))
			}
		}})

		b := brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = fault })
		armed.Store(true)
		brokertest.Must(t, b.Topology.DropTenant(brokertest.Soon(t), "two"))
		armed.Store(false)
		brokertest.Close(t, b)
		crashed = left.Load() != nil
		if !crashed {
			break
		}
		b = brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = left.Load() })
		if b.HasTenant("two") {
			there++
			brokertest.Must(t, b.Topology.DropTenant(brokertest.Soon(t), "two"))
		}

		wait.For(t, fmt.Sprintf("the tenant's state is gone after a crash at operation %d", after), func() bool {
			return !strings.Contains(snapshot(t, b), "two")
		})
		brokertest.Close(t, b)
	}

	if there == 0 {
		t.Error("no crash happened before the delete took effect")
	}
}

// TestCrashDuringChange checks that a client can repeat a change successfully after a
// power loss before any of its syncs.
func TestCrashDuringChange(t *testing.T) {
	topic := func(t *testing.T, c *broker.Conn) {
		if _, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{
			Name:       "q",
			Partitions: 1,
			Retention:  kernel.RetainWeek,
		}); err != nil {
			t.Fatal(err)
		}
		brokertest.NewPublisher(t, c).ToTopic("q", "1")
	}

	queue := func(t *testing.T, c *broker.Conn) {
		brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
		brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "$share/other/q", Durable: true})
		brokertest.Bind(t, c, "amq.direct", "q", "k")
		brokertest.NewPublisher(t, c).ToExchange("amq.direct", "k", "1")
	}

	ready := func(want int64) func(t *testing.T, c *broker.Conn) {
		return func(t *testing.T, c *broker.Conn) {
			if info, err := c.Queue("q"); err != nil || info.Ready != want {
				t.Errorf("%+v, %v", info, err)
			}
		}
	}

	for _, tt := range []struct {
		name          string
		before        func(t *testing.T, c *broker.Conn)
		change, check func(t *testing.T, c *broker.Conn)
	}{
		{
			name: "declare",
			change: func(t *testing.T, c *broker.Conn) {
				brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
			},
			check: ready(0),
		},
		{
			name:   "adopt",
			before: topic,
			change: func(t *testing.T, c *broker.Conn) {
				brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
			},
			check: ready(1),
		},
		{
			name: "adopt a subscription's",
			before: func(t *testing.T, c *broker.Conn) {
				s, _ := brokertest.AttachSession(t, c, "client", true, kernel.SessionForever)
				brokertest.Subscribe(t, s, "$share/q/q", 1)
				brokertest.NewPublisher(t, c).ToTopic("q", "1")
				s.Close()
			},
			change: func(t *testing.T, c *broker.Conn) {
				brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
			},
			check: ready(1),
		},
		{
			name: "adopt a provisional",
			before: func(t *testing.T, c *broker.Conn) {
				brokertest.NewPublisher(t, c).ToExchange("", "q", "1")
			},
			change: func(t *testing.T, c *broker.Conn) {
				brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
			},
			check: ready(1),
		},
		{
			name:   "bind",
			before: queue,
			change: func(t *testing.T, c *broker.Conn) {
				brokertest.Bind(t, c, "amq.fanout", "q", "")
			},
			check: func(t *testing.T, c *broker.Conn) {
				brokertest.NewPublisher(t, c).ToExchange("amq.fanout", "", "2")
				ready(2)(t, c)
			},
		},
		{
			name:   "delete",
			before: queue,
			change: func(t *testing.T, c *broker.Conn) {
				if _, err := c.DeleteQueue(brokertest.Soon(t), "q", false, false); err != nil {
					t.Error(err)
				}
			},
			check: func(t *testing.T, c *broker.Conn) {
				_, err := c.Queue("q")
				brokertest.WantCode(t, err, kernel.CodeNotFound)
				if info, err := c.Queue("$share/other/q"); err != nil || info.Ready != 1 {
					t.Errorf("%+v, %v", info, err)
				}
				if n := brokertest.NewPublisher(t, c).ToExchange("amq.direct", "k", "2"); n != 0 {
					t.Errorf("the binding matches %d", n)
				}
				brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
			},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			disk := vfstest.NewMem()
			fault := vfstest.NewFault(disk)
			b := brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = fault })
			c := brokertest.Connect(t, b)

			if tt.before != nil {
				tt.before(t, c)
			}
			var mu sync.Mutex
			var gaps []*vfstest.MemFS
			fault.Add(vfstest.Rule{
				Op:   vfstest.OpSync,
				Name: "*.wal",
				Before: func(vfstest.Op, string) {
					mu.Lock()
					defer mu.Unlock()
					gaps = append(gaps, disk.CrashClone(nil))
				},
			})

			tt.change(t, c)
			fault.Clear()
			mu.Lock()
			gaps = append(gaps, disk.CrashClone(nil))
			mu.Unlock()
			brokertest.Close(t, b)
			for i, gap := range gaps {
				b := brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = gap })
				c := brokertest.Connect(t, b)
				tt.change(t, c)
				tt.check(t, c)
				brokertest.Close(t, b)
				if t.Failed() {
					t.Fatalf("after losing power before sync %d of %d", i, len(gaps))
				}
			}
		})
	}
}

// TestBindUnbindRace checks that memory and catalog agree after concurrent binds and
// unbinds.
func TestBindUnbindRace(t *testing.T) {
	b := brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = vfstest.NewMem() })
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	bd := kernel.Binding{Exchange: kernel.ExchangeDirect, Queue: "q", Key: "k"}
	for round := range 200 {
		var wg sync.WaitGroup
		for i := range 24 {
			wg.Go(func() {
				change := c.Bind
				if i%3 == 2 {
					change = c.Unbind
				}
				if err := change(brokertest.Soon(t), bd); err != nil {
					t.Error(err)
				}
			})
		}

		wg.Wait()
		durable := false
		b.Node.Catalog.State().Bindings(func(*catalog.Binding) { durable = true })
		if bound := c.Tenant().Table().HasBinding(bd); bound != durable {
			t.Fatalf("round %d: bound %v, in the catalog %v", round, bound, durable)
		}
	}
}

// TestRaces declares, binds, publishes, consumes and deletes the same few names
// from many connections at once, then checks that memory and catalog agree.
func TestRaces(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)

	const workers, rounds = 8, 15
	var wg sync.WaitGroup
	for w := range workers {
		c := brokertest.Connect(t, b)
		p := c.Publisher(brokertest.NewOutcomes())
		wg.Go(func() {
			for i := range rounds {
				churn(t, c, p, w, i)
			}
			p.Close()
		})
	}

	wg.Wait()
	before := summary(t, b)
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir)
	if after := summary(t, b); after != before {
		t.Errorf("after the restart:\n%s\nbefore:\n%s", after, before)
	}
}

func churn(t *testing.T, c *broker.Conn, p *publish.Publisher, w, i int) {
	ctx := context.Background()
	q := fmt.Sprintf("q%d", (w+i)%3)
	x := kernel.Exchange{Name: fmt.Sprintf("x%d", i%2), Type: kernel.Topics, Durable: true, AutoDelete: i%2 == 0}
	_, err := c.DeclareQueue(ctx, topology.QueueSpec{Name: q, Durable: true})
	check := func(err error) {
		switch {
		case err == nil, kernel.CodeOf(err) == kernel.CodeNotFound, kernel.CodeOf(err) == kernel.CodeDropped:
		default:
			t.Errorf("worker %d, round %d: %v", w, i, err)
		}
	}

	check(err)
	check(c.DeclareExchange(ctx, x))
	check(c.Bind(ctx, kernel.Binding{Exchange: x.Name, Queue: q, Key: "a.#"}))

	for n := range 5 {
		_, err = p.ToExchange(x.Name, "a.b", &kernel.Record{Value: []byte("v")}, kernel.PublishOptions{}, uint64(i*10+n))
		check(err)
	}

	consumer, err := c.Join(ctx, kernel.QueueAddress("/", q), kernel.ConsumerOptions{AutoSettle: true}, brokertest.NewInbox())
	check(err)
	if err == nil {
		consumer.Credit(3)
		defer consumer.Leave()
	}

	switch (w + i) % 4 {
	case 0:
		_, err = c.DeleteQueue(ctx, q, false, false)
		check(err)
	case 1:
		check(c.Unbind(ctx, kernel.Binding{Exchange: x.Name, Queue: q, Key: "a.#"}))
	case 2:
		check(c.DeleteExchange(ctx, x.Name, false))
	}
}

// summary lists a tenant's durable state.
func summary(t *testing.T, b *broker.Broker) string {
	var s strings.Builder
	tenant, _ := b.View.Tenant("/")
	table := tenant.Table()
	for _, q := range b.Status.Queues("/") {
		fmt.Fprintf(&s, "%s %+v\n", q.Name, table.BindingsOf(q.Name))
	}
	table.Exchanges(func(x kernel.Exchange) { fmt.Fprintf(&s, "%+v\n", x) })
	return s.String()
}
