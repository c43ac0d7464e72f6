package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consumergroup"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/publish"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/status"
	"github.com/trivium-mq/trivium/kernel/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/storage/record"
)

// TestDeleteTopicInUse checks that a topic cannot be deleted while a share group or a
// queue consumer reads it.
func TestDeleteTopicInUse(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	if _, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: "news", Partitions: 1, Retention: kernel.RetainWeek}); err != nil {
		t.Fatal(err)
	}
	refused := func(why string) {
		t.Helper()
		err := c.DeleteTopic(soon(t), "news")
		wantCode(t, err, kernel.CodePrecondition)
		if err != nil && !strings.Contains(err.Error(), why) {
			t.Errorf("refused for %q, want %q", err, why)
		}
	}
	gone := func(filter string, s *session.Session) {
		t.Helper()
		if _, err := s.Unsubscribe(soon(t), filter); err != nil {
			t.Fatal(err)
		}
	}
	s, _ := sessionOf(t, connect(t, b), "reader", false, time.Hour)
	subscribeTo(t, s, "news", 1) // reads the MQTT topic, so it does not prevent the deletion
	declare(t, c, topology.QueueSpec{Name: "$share/g/news", Durable: true})
	refused("group $share/g/news reads it")
	if _, err := c.DeleteQueue(soon(t), "$share/g/news", false, false); err != nil {
		t.Fatal(err)
	}
	subscribeTo(t, s, "$share/news/news", 1)
	refused("a queue with consumers")
	s.Detach(session.Ending{Expiry: time.Hour})
	refused("a queue with consumers")
	s, _ = sessionOf(t, connect(t, b), "reader", false, time.Hour)
	gone("$share/news/news", s)
	declare(t, c, topology.QueueSpec{Name: "news", Durable: true})
	m, in := consumeFrom(t, c, "news", kernel.ConsumerOptions{}, 10)
	refused("a queue with consumers")
	publisher(t, c).topic("news", "x")
	in.wait(t, 1)
	m.Leave()
	refused("unacknowledged messages")
	if _, err := c.PurgeQueue(soon(t), "news"); err != nil {
		t.Fatal(err)
	}
	if err := c.DeleteTopic(soon(t), "news"); err != nil {
		t.Error(err)
	}
}

func TestLogTopic(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	kt, err := c.AutoCreateTopic(soon(t), "events")
	if err != nil || kt.Partitions != 1 || kt.Retention != kernel.RetainWeek {
		t.Fatalf("%+v, %v", kt, err)
	}
	if same, err := c.AutoCreateTopic(soon(t), "events"); err != nil || same.ID != kt.ID {
		t.Errorf("%+v, %v", same, err)
	}
	_, err = c.CreateTopic(soon(t), topology.TopicSpec{Name: "events", Partitions: 1})
	wantCode(t, err, kernel.CodeExists)
	_, err = c.CreateTopic(soon(t), topology.TopicSpec{Name: "many", Partitions: 1 << 20})
	wantCode(t, err, kernel.CodeInvalid)
	s, _ := sessionOf(t, c, "live", true, 0)
	in := subscribeTo(t, s, "events", 0)
	wild := subscribeTo(t, s, "#", 0)
	p := publisher(t, c)
	if err := p.p.ToPartition(kt, 0, batchOf("a", "b"), 1); err != nil {
		t.Fatal(err)
	}
	if res := p.done.wait(t, 1); res.Err != nil || res.Offset != 0 {
		t.Errorf("%+v", res)
	}
	if got := in.wait(t, 2); !slices.Equal(got, []string{"events=a", "events=b"}) {
		t.Errorf("got %q", got)
	}
	wild.wait(t, 0) // wildcards do not match Kafka produces
	read := &datagroup.LogRead{MaxBytes: 1 << 20, Parts: []datagroup.LogPart{{Topic: kt.ID, MaxBytes: 1 << 20}, {Topic: kt.ID, Index: -1}, {Topic: kt.ID, Index: 1}}}
	c.ReadLogs(soon(t), read)
	if part := read.Parts[0]; part.Err != nil || part.Start != 0 || part.End != 2 || record.ValidateHeader(read.Data) != nil || record.Count(read.Data) != 2 {
		t.Errorf("read %+v, want one valid batch with offsets 0 and 1", part)
	}
	for _, part := range read.Parts[1:] {
		wantCode(t, p.p.ToPartition(kt, part.Index, batchOf("x"), 2), kernel.CodeNotFound)
		wantCode(t, part.Err, kernel.CodeNotFound)
	}
	if err := c.CommitOffsets(epochOf(t, c), "g", []consumergroup.Offset{{Topic: kt.ID, Offset: 2}}); err != nil {
		t.Fatal(err)
	}
	if err := c.DeleteTopic(soon(t), "events"); err != nil {
		t.Fatal(err)
	}
	if got, err := c.Offsets(soon(t), "g"); len(got) != 0 || err != nil {
		t.Errorf("offsets of a deleted topic: %+v, %v", got, err)
	}
	wantCode(t, p.p.ToPartition(kt, 0, batchOf("x"), 3), kernel.CodeNotFound)
	if n := c.Counters().In.Load(); n != 2 {
		t.Errorf("counted %d", n)
	}
}

func TestOffsets(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	topic, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: "log", Partitions: 301})
	must(t, err)
	id := topic.ID
	groups := func() []string {
		names, _, err := b.ConsumerGroups.StoredGroups(consumergroup.Epoch{Tenant: "/", Number: epochOf(t, c)})
		must(t, err)
		return names
	}
	for _, g := range []string{"a", "ab", "b"} {
		if err := c.CommitOffsets(epochOf(t, c), g, []consumergroup.Offset{{Topic: id, Offset: 1}, {Topic: id, Partition: 300, Offset: 2}}); err != nil {
			t.Fatal(err)
		}
	}
	if got := groups(); !slices.Equal(got, []string{"a", "ab", "b"}) {
		t.Errorf("groups %q", got)
	}
	if err := c.DeleteOffsets(epochOf(t, c), "a"); err != nil {
		t.Fatal(err)
	}
	if got := groups(); !slices.Equal(got, []string{"ab", "b"}) {
		t.Errorf("groups %q", got)
	}
	if got, err := c.Offsets(soon(t), "ab"); err != nil || len(got) != 2 {
		t.Errorf("%+v, %v", got, err)
	}
	wantCode(t, c.CommitOffsets(epochOf(t, c), "a\x00", []consumergroup.Offset{{}}), kernel.CodeInvalidName)
	wantCode(t, c.CommitOffsets(epochOf(t, c), "a", []consumergroup.Offset{{Metadata: strings.Repeat("x", 5000)}}), kernel.CodeTooLarge)
}

func TestProducerIDs(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	seen := make(map[int64]bool)
	for range 2001 {
		id, err := c.NewProducerID(soon(t))
		if err != nil || seen[id] {
			t.Fatalf("id %d given twice, or %v", id, err)
		}
		seen[id] = true
	}
}

func TestStatus(t *testing.T) {
	reg := prometheus.NewRegistry()
	b := open(t, t.TempDir(), func(c *Config) { c.Registerer = reg; c.Version = "v" })
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "m"})
	declare(t, c, topology.QueueSpec{Name: "$share/g/q", Durable: true})
	p := publisher(t, c)
	p.exchange("", "q", "1")
	m, in := consumeFrom(t, c, "q", kernel.ConsumerOptions{}, 1)
	in.wait(t, 1)
	var o status.Totals
	until(t, "what is held is counted", func() bool { o = b.Status.Totals(soon(t)); return o.Measure.Count(statuspb.Unacked) > 0 })
	if o.Queues != 3 || o.Connections != 1 || o.Consumers != 1 || o.Measure.Count(statuspb.Unacked) != 1 || o.Measure.Count(statuspb.Ready) != 1 || o.Exchanges != 6 {
		t.Errorf("%+v", o)
	}
	names := []string{}
	for _, s := range b.Status.Queues("/") {
		names = append(names, s.Name)
	}
	if !slices.Equal(names, []string{"$share/g/q", "m", "q"}) {
		t.Errorf("%q", names)
	}
	m.Settle(kernel.Accept, 0, 0, 0)
	var values map[string]float64
	until(t, "what was settled is counted", func() bool {
		values = gathered(t, reg)
		return values["trivium_messages_settled_total"] > 0
	})
	for name, want := range map[string]float64{
		"trivium_messages_received_total": 1, "trivium_messages_delivered_total": 1, "trivium_messages_settled_total": 1, "trivium_queues": 3,
	} {
		if values[name] != want {
			t.Errorf("%s = %v, want %v", name, values[name], want)
		}
	}
	for _, name := range []string{"trivium_wal_syncs_total", "trivium_commit_seconds"} {
		if values[name] == 0 {
			t.Errorf("%s is 0", name)
		}
	}
	if err := b.Ready(); err != nil {
		t.Error(err)
	}
}

func TestAuthentication(t *testing.T) {
	b := open(t, t.TempDir(), func(c *Config) {
		c.Settings = DefaultSettings()
		c.Settings.Anonymous = false
	})
	id, err := b.Authenticate(t.Context(), "", "/:guest", "guest", loopback)
	if err != nil || id != (kernel.Identity{User: "guest", Tenant: "/"}) {
		t.Errorf("%+v, %v", id, err)
	}
	_, err = b.Authenticate(t.Context(), "", "guest", "wrong", loopback)
	wantCode(t, err, kernel.CodeAccessRefused)
	_, err = b.Anonymous(soon(t), "", loopback)
	wantCode(t, err, kernel.CodeAccessRefused)
	if !b.HasTenant("/") || b.HasTenant("other") {
		t.Error("tenants")
	}
	_, err = b.Connect(kernel.Identity{Tenant: "other"}, kernel.ConnectionInfo{}, nil)
	wantCode(t, err, kernel.CodeNotFound)
}

// TestDrain closes a broker with one connection that closes on request and one that does
// not.
func TestDrain(t *testing.T) {
	b := open(t, t.TempDir())
	id, _ := b.Anonymous(soon(t), "", loopback)
	var polite *Conn
	asked := make(chan struct{})
	polite, err := b.Connect(id, kernel.ConnectionInfo{}, func(error) { close(asked) })
	if err != nil {
		t.Fatal(err)
	}
	stubborn, err := b.Connect(id, kernel.ConnectionInfo{}, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	declare(t, stubborn, topology.QueueSpec{Name: "q", Durable: true})
	_, in := consumeFrom(t, stubborn, "q", kernel.ConsumerOptions{}, 1)
	go func() {
		<-asked
		polite.Close()
	}()
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		t.Error(err)
	}
	wantCode(t, b.Ready(), kernel.CodeUnavailable)
	_, err = b.Connect(id, kernel.ConnectionInfo{}, nil)
	wantCode(t, err, kernel.CodeUnavailable)
	_, err = stubborn.DeclareQueue(context.Background(), topology.QueueSpec{Name: "r"})
	wantCode(t, err, kernel.CodeUnavailable)
	_, err = stubborn.Publisher(nil).ToExchange("", "q", &kernel.Record{}, kernel.PublishOptions{}, 1)
	wantCode(t, err, kernel.CodePressure) // the node has no lease
	if in.ended != nil {                  // the data group may stop before the connection is closed
		wantCode(t, in.ended, kernel.CodeUnavailable)
	}
}

// TestRaces declares, binds, publishes, consumes and deletes the same few names
// from many connections at once, then checks that memory and catalog agree.
func TestRaces(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	const workers, rounds = 8, 15
	var wg sync.WaitGroup
	for w := range workers {
		c := connect(t, b)
		p := c.Publisher(newOutcomes())
		wg.Go(func() {
			for i := range rounds {
				churn(t, c, p, w, i)
			}
			p.Close()
		})
	}
	wg.Wait()
	before := summary(t, b)
	shut(t, b)
	b = open(t, dir)
	if after := summary(t, b); after != before {
		t.Errorf("after the restart:\n%s\nbefore:\n%s", after, before)
	}
}

func churn(t *testing.T, c *Conn, p *publish.Publisher, w, i int) {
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
	m, err := c.Join(ctx, kernel.QueueAddress("/", q), kernel.ConsumerOptions{AutoSettle: true}, newInbox())
	check(err)
	if err == nil {
		m.Credit(3)
		defer m.Leave()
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
func summary(t *testing.T, b *Broker) string {
	var s strings.Builder
	tenant, _ := b.View.Tenant("/")
	table := tenant.Table()
	for _, q := range b.Status.Queues("/") {
		fmt.Fprintf(&s, "%s %+v\n", q.Name, table.BindingsOf(q.Name))
	}
	table.Exchanges(func(x kernel.Exchange) { fmt.Fprintf(&s, "%+v\n", x) })
	return s.String()
}
