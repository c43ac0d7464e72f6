package broker

import (
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/kernel/publish"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// named publishes a message with a deduplication ID and waits for the outcome.
func (p *pub) named(id, exchange, key, value string) int {
	p.t.Helper()
	p.next++
	r := &kernel.Record{Key: []byte(key), Value: []byte(value)}
	r.Headers = []kernel.Header{{Key: kernel.HeaderExchange, Value: []byte(exchange)}, {Key: kernel.HeaderDedup, Value: []byte(id)}}
	n, err := p.p.ToExchange(exchange, key, r, kernel.PublishOptions{ID: kernel.NewDedupID([]byte(id))}, p.next)
	p.outcome(value, err)
	return n
}

func (p *pub) outcome(value string, err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatalf("publish %s: %v", value, err)
	}
	if res := p.done.wait(p.t, p.next); res.Err != nil {
		p.t.Fatalf("publish %s: %v", value, res.Err)
	}
}

// TestDedupPerTarget checks that each durable or non-durable target stores a repeated
// message once, that a target bound later gets the repeat, and that messages without an ID
// are never deduplicated.
func TestDedupPerTarget(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c, other := connect(t, b), connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "durable", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "volatile"})
	bind(t, c, "amq.topic", "durable", "a.#")
	bind(t, c, "amq.topic", "volatile", "a.#")
	reader, _ := sessionOf(t, c, "reader", true, time.Hour)
	subscribeTo(t, reader, "a/+", 1)
	reader.Close()
	p, q := publisher(t, c), publisher(t, other)
	for range 2 {
		if n := p.named("1", "amq.topic", "a.b", "x"); n != 3 {
			t.Errorf("matched %d", n)
		}
	}
	q.named("1", "amq.topic", "a.b", "x")
	q.next++
	_, err := q.p.Send("a/b", &kernel.Record{Key: []byte("a/b"), Value: []byte("x")}, publish.Options{ID: kernel.NewDedupID([]byte("1"))}, q.next)
	q.outcome("x", err)
	declare(t, c, topology.QueueSpec{Name: "late", Durable: true})
	bind(t, c, "amq.topic", "late", "a.b")
	p.named("1", "amq.topic", "a.b", "x")
	p.named("2", "amq.topic", "a.b", "y")
	q.topic("a/b", "z")
	q.topic("a/b", "z")
	for _, name := range []string{"durable", "volatile", "late"} {
		awaitCounts(t, c, name, 4, 0)
	}
	shut(t, b)

	b = open(t, dir)
	c = connect(t, b)
	publisher(t, c).named("2", "amq.topic", "a.b", "y")
	for _, name := range []string{"durable", "late"} {
		_, in := consumeFrom(t, c, name, kernel.ConsumerOptions{}, 10)
		if got := in.wait(t, 4); !slices.Equal(got, []string{"x", "y", "z", "z"}) {
			t.Errorf("%s: %q", name, got)
		}
	}
	reader, _ = sessionOf(t, c, "reader", false, time.Hour)
	in := subscribeTo(t, reader, "a/+", 1)
	if got := in.wait(t, 4); !slices.Equal(got, []string{"x", "y", "z", "z"}) {
		t.Errorf("subscription: %q", got)
	}
}

// TestDedupDeadLetter checks that a dead letter is not a duplicate of its original, in the
// target queue or back in the source queue.
func TestDedupDeadLetter(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	args := func(to string) []kernel.Argument {
		return []kernel.Argument{text("x-dead-letter-exchange", ""), text("x-dead-letter-routing-key", to)}
	}
	declare(t, c, topology.QueueSpec{Name: "work", Durable: true, Arguments: args("retry")})
	declare(t, c, topology.QueueSpec{Name: "retry", Durable: true, Arguments: args("work")})
	p := publisher(t, c)
	p.named("1", "", "work", "x")
	p.named("1", "", "retry", "y")
	m, in := consumeFrom(t, c, "work", kernel.ConsumerOptions{}, 10)
	in.wait(t, 1)
	m.Settle(kernel.Reject, 0, 0, 0)
	r, out := consumeFrom(t, c, "retry", kernel.ConsumerOptions{}, 10)
	if got := out.wait(t, 2); !slices.Equal(got, []string{"y", "x"}) {
		t.Fatalf("retry: %q", got)
	}
	r.Settle(kernel.Reject, 0, 1, 1)
	in.wait(t, 2)
	p.named("1", "", "work", "x")
	p.exchange("", "work", "end")
	if got := in.wait(t, 3); !slices.Equal(got, []string{"x", "x", "end"}) {
		t.Errorf("work: %q", got)
	}
}

// TestDedupRetained checks that a repeated retained message is enqueued once but retained
// every time.
func TestDedupRetained(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	for _, q := range []string{"durable", "volatile"} {
		declare(t, c, topology.QueueSpec{Name: q, Durable: q == "durable"})
		bind(t, c, "amq.topic", q, "a")
	}
	p := publisher(t, c)
	s, _ := sessionOf(t, c, "writer", true, time.Hour)
	id := kernel.NewDedupID([]byte("1"))
	r := &kernel.Record{Key: []byte("a"), Value: []byte("x")}
	for i := range uint16(2) {
		p.next++
		_, err := p.p.Send("a", r, publish.Options{Retain: true, ID: id}, p.next)
		p.outcome("retained", err)
		p.next++
		_, err = s.PublishQoS2(p.p, i+1, "a", r, publish.Options{Retain: true, ID: id}, p.done, p.next)
		p.outcome("retained once", err)
		p.next++
		_, err = s.PublishQoS2(p.p, i+10, "a", r, publish.Options{ID: id}, p.done, p.next)
		p.outcome("once", err)
	}
	if n := b.Retained.Len(); n != 1 {
		t.Errorf("%v retained messages", n)
	}
	for _, q := range []string{"durable", "volatile"} {
		awaitCounts(t, c, q, 1, 0)
	}
}

// TestDedupWindowSettings checks that the shorter of the argument's and the policy's
// window applies, and that 0 disables deduplication.
func TestDedupWindowSettings(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c := connect(t, b)
	window := func(ms int) []kernel.Argument {
		return []kernel.Argument{{Name: "x-" + policy.DedupWindow, Value: int64(ms)}}
	}
	declare(t, c, topology.QueueSpec{Name: "off", Durable: true, Arguments: window(0)})
	declare(t, c, topology.QueueSpec{Name: "minute", Durable: true, Arguments: window(60_000)})
	declare(t, c, topology.QueueSpec{Name: "plain", Durable: true})
	want := func(off, minute, plain time.Duration) {
		t.Helper()
		for name, d := range map[string]time.Duration{"off": off, "minute": minute, "plain": plain} {
			topic, _ := b.View.State().Topic(kernel.DefaultTenant, kernel.Plain, name)
			for _, info := range storeOf(t, b, topic).Topics() {
				if info.ID == topic.ID && info.Partitions[0].Retention.DedupWindow() != d {
					t.Errorf("%s: %+v, want %v", name, info.Partitions[0].Retention, d)
				}
			}
		}
	}
	want(0, time.Minute, kernel.DefaultDedup)
	putPolicy(t, b, policyOf("hour", "", kernel.PolicyQueues, policy.DedupWindow, 3600_000))
	want(0, time.Minute, time.Hour)
	putPolicy(t, b, policyOf("hour", "", kernel.PolicyQueues, policy.DedupWindow, 1000, policy.RetentionAge, 0))
	want(0, time.Second, time.Second)
	shut(t, b)
	b = open(t, dir)
	want(0, time.Second, time.Second)
	putPolicy(t, b, policyOf("hour", "", kernel.PolicyQueues, policy.DedupWindow, 0))
	want(0, 0, 0)
	dropPolicy(t, b, "hour")
	want(0, time.Minute, kernel.DefaultDedup)
	p := publisher(t, connect(t, b))
	for range 2 {
		p.named("1", "", "off", "x")
		p.named("1", "", "minute", "x")
	}
	c = connect(t, b)
	awaitCounts(t, c, "off", 2, 0)
	awaitCounts(t, c, "minute", 1, 0)
}
