package broker

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/kernel/users"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// snapshot lists all durable state of a node.
func snapshot(t *testing.T, b *Broker) string {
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
		tenant.Table().Exchanges(func(x kernel.Exchange) { add("exchange", x) })
		tenant.Table().AllBindings(func(bd kernel.Binding) { add("binding", bd) })
	}
	location := kernel.Location{Group: 1}
	_, err := b.Groups.Ops(location).Sync(soon(t), &datagrouppb.SyncRequest{Revision: b.View.Revision()})
	must(t, err)
	store, _ := b.Node.Replica(location.Group)
	for _, g := range store.Groups() {
		limits, _ := store.Limits(g.ID)
		ready, held, _ := store.Count(g.ID)
		add("group", fmt.Sprintf("%s %v %v %+v ready %d", g.Spec.Address.Tenant, g.Spec.Address, g.Spec.Owner, limits, ready+held))
	}
	for _, name := range store.Sessions() {
		add("numbers", fmt.Sprintf("%q %v", name, store.QoS2Deliveries(name)))
	}
	must(t, store.Iterate(nil, func(key, value []byte) error {
		if len(value) > 0 {
			add("keyed", fmt.Sprintf("%q %q", key, value))
		}
		return nil
	}))
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// fillAll creates one object of every durable kind.
func fillAll(t *testing.T, b *Broker) {
	t.Helper()
	password := "pw"
	must(t, b.Topology.PutTenant(soon(t), kernel.Tenant{Name: "two", Description: "the second"}))
	must(t, b.PutUser(soon(t), users.UserSpec{Name: "u", Password: &password, Tags: []string{"management"}}))
	must(t, b.PutPermission(soon(t), kernel.Permission{Tenant: "two", User: "u", Configure: ".*", Write: "w.*", Read: ""}))
	must(t, b.PutTopicPermission(soon(t), kernel.TopicPermission{Tenant: "two", User: "u", Exchange: "amq.topic", Write: "a", Read: "b"}))
	must(t, b.PutPermission(soon(t), kernel.Permission{Tenant: "two", User: "guest", Configure: ".*", Write: ".*", Read: ".*"}))
	other, err := b.Connect(kernel.Identity{User: "guest", Tenant: "two"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	must(t, err)
	for _, c := range []*Conn{connect(t, b), other} {
		fillTenant(t, c)
		c.Close() // starts the will delay
	}
}

func fillTenant(t *testing.T, c *Conn) {
	t.Helper()
	must(t, c.DeclareExchange(soon(t), kernel.Exchange{Name: "h", Type: kernel.Headers, Durable: true,
		Arguments: []kernel.Argument{{Name: kernel.ArgAlternate, Value: "amq.fanout"}}}))
	must(t, c.DeclareExchange(soon(t), kernel.Exchange{Name: "hash", Type: kernel.ConsistentHash, Durable: true}))
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true, Arguments: []kernel.Argument{
		{Name: "x-dead-letter-exchange", Value: "h"}, {Name: "x-max-length", Value: int64(100)}, {Name: "x-message-ttl", Value: int64(1e9)}}})
	must(t, c.Bind(soon(t), kernel.Binding{Exchange: "h", Queue: "q", Arguments: []kernel.Argument{{Name: "n", Value: int64(1)}}}))
	must(t, c.Bind(soon(t), kernel.Binding{Exchange: "amq.direct", Queue: "hash", Key: "k", ToExchange: true}))
	bind(t, c, "hash", "q", "1")
	s, _, err := c.AttachSession(soon(t), session.Request{
		ClientID: "client", Clean: true, Expiry: 1000 * time.Hour,
		Will: &kernel.Will{Topic: "w", Delay: 1000 * time.Hour, Record: kernel.Record{Key: []byte("w"), Value: []byte("will")}},
	}, nil)
	must(t, err)
	subscribeTo(t, s, "s/#", 2)
	p := publisher(t, c)
	p.exchange("amq.direct", "k", "by two exchanges")
	p.once(s, 7, "s/1", "once")
	p.once(s, 8, "s/2", "once")
	p.release(s, 8)
	must(t, p.retains("r/1", "retained"))
	must(t, c.CommitOffsets(epochOf(t, c), "g", nil))
}

// TestAllStateSurvivesRestart checks that all durable state survives repeated shutdowns
// and power losses.
func TestAllStateSurvivesRestart(t *testing.T) {
	fs := vfstest.NewMem()
	at := func(fs vfs.FS) func(*Config) { return func(c *Config) { c.FS = fs } }
	b := open(t, "/node", at(fs))
	fillAll(t, b)
	want := snapshot(t, b)
	for _, part := range []string{"user {Name:u", "numbers", "exchange {", "retained", "will", "ToExchange:true"} {
		if !strings.Contains(want, part) {
			t.Errorf("nothing of %q in\n%s", part, want)
		}
	}
	killed := fs.CrashClone(nil)
	shut(t, b)
	for name, fs := range map[string]*vfstest.MemFS{"stopped": fs, "killed": killed} {
		for round := range 3 {
			b := open(t, "/node", at(fs))
			if got := snapshot(t, b); got != want {
				t.Errorf("%s, start %d:%s", name, round, difference(want, got))
			}
			if round == 2 { // the packet IDs are visible only to an attachment
				c := connect(t, b)
				s, _ := sessionOf(t, c, "client", false, time.Hour)
				if unknown := publisher(t, c).release(s, 7, 8); !slices.Equal(unknown, []uint16{8}) {
					t.Errorf("%s: unknown packet IDs = %v, want [8]", name, unknown)
				}
			}
			shut(t, b)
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
	b := open(t, "/node", func(c *Config) { c.FS = disk })
	fillAll(t, b)
	shut(t, b)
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
		b := open(t, "/node", func(c *Config) { c.FS = fault })
		armed.Store(true)
		must(t, b.Topology.DropTenant(soon(t), "two"))
		armed.Store(false)
		shut(t, b)
		crashed = left.Load() != nil
		if !crashed {
			break
		}
		b = open(t, "/node", func(c *Config) { c.FS = left.Load() })
		if b.HasTenant("two") {
			there++
			must(t, b.Topology.DropTenant(soon(t), "two"))
		}
		until(t, fmt.Sprintf("the tenant's state is gone after a crash at operation %d", after), func() bool {
			return !strings.Contains(snapshot(t, b), "two")
		})
		shut(t, b)
	}
	if there == 0 {
		t.Error("no crash happened before the delete took effect")
	}
}

// TestCrashDuringChange checks that a client can repeat a change successfully after a
// power loss before any of its syncs.
func TestCrashDuringChange(t *testing.T) {
	topic := func(t *testing.T, c *Conn) {
		if _, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: "q", Partitions: 1, Retention: kernel.RetainWeek}); err != nil {
			t.Fatal(err)
		}
		publisher(t, c).topic("q", "1")
	}
	queue := func(t *testing.T, c *Conn) {
		declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
		declare(t, c, topology.QueueSpec{Name: "$share/other/q", Durable: true})
		bind(t, c, "amq.direct", "q", "k")
		publisher(t, c).exchange("amq.direct", "k", "1")
	}
	ready := func(want int64) func(t *testing.T, c *Conn) {
		return func(t *testing.T, c *Conn) {
			if info, err := c.Queue("q"); err != nil || info.Ready != want {
				t.Errorf("%+v, %v", info, err)
			}
		}
	}
	for _, tt := range []struct {
		name          string
		before        func(t *testing.T, c *Conn)
		change, check func(t *testing.T, c *Conn)
	}{
		{name: "declare", change: func(t *testing.T, c *Conn) { declare(t, c, topology.QueueSpec{Name: "q", Durable: true}) }, check: ready(0)},
		{name: "adopt", before: topic, change: func(t *testing.T, c *Conn) { declare(t, c, topology.QueueSpec{Name: "q", Durable: true}) }, check: ready(1)},
		{name: "adopt a subscription's", before: func(t *testing.T, c *Conn) {
			s, _ := sessionOf(t, c, "client", true, kernel.SessionForever)
			subscribeTo(t, s, "$share/q/q", 1)
			publisher(t, c).topic("q", "1")
			s.Close()
		}, change: func(t *testing.T, c *Conn) { declare(t, c, topology.QueueSpec{Name: "q", Durable: true}) }, check: ready(1)},
		{name: "adopt a provisional", before: func(t *testing.T, c *Conn) { publisher(t, c).exchange("", "q", "1") },
			change: func(t *testing.T, c *Conn) { declare(t, c, topology.QueueSpec{Name: "q", Durable: true}) }, check: ready(1)},
		{name: "bind", before: queue, change: func(t *testing.T, c *Conn) { bind(t, c, "amq.fanout", "q", "") }, check: func(t *testing.T, c *Conn) {
			publisher(t, c).exchange("amq.fanout", "", "2")
			ready(2)(t, c)
		}},
		{name: "delete", before: queue, change: func(t *testing.T, c *Conn) {
			if _, err := c.DeleteQueue(soon(t), "q", false, false); err != nil {
				t.Error(err)
			}
		}, check: func(t *testing.T, c *Conn) {
			_, err := c.Queue("q")
			wantCode(t, err, kernel.CodeNotFound)
			if info, err := c.Queue("$share/other/q"); err != nil || info.Ready != 1 {
				t.Errorf("%+v, %v", info, err)
			}
			if n := publisher(t, c).exchange("amq.direct", "k", "2"); n != 0 {
				t.Errorf("the binding matches %d", n)
			}
			declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			disk := vfstest.NewMem()
			fault := vfstest.NewFault(disk)
			b := open(t, "/node", func(c *Config) { c.FS = fault })
			c := connect(t, b)
			if tt.before != nil {
				tt.before(t, c)
			}
			var mu sync.Mutex
			var gaps []*vfstest.MemFS
			fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Before: func(vfstest.Op, string) {
				mu.Lock()
				defer mu.Unlock()
				gaps = append(gaps, disk.CrashClone(nil))
			}})
			tt.change(t, c)
			fault.Clear()
			mu.Lock()
			gaps = append(gaps, disk.CrashClone(nil))
			mu.Unlock()
			shut(t, b)
			for i, gap := range gaps {
				b := open(t, "/node", func(c *Config) { c.FS = gap })
				c := connect(t, b)
				tt.change(t, c)
				tt.check(t, c)
				shut(t, b)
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
	b := open(t, "/node", func(c *Config) { c.FS = vfstest.NewMem() })
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	bd := kernel.Binding{Exchange: kernel.ExchangeDirect, Queue: "q", Key: "k"}
	for round := range 200 {
		var wg sync.WaitGroup
		for i := range 24 {
			wg.Go(func() {
				change := c.Bind
				if i%3 == 2 {
					change = c.Unbind
				}
				if err := change(soon(t), bd); err != nil {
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
