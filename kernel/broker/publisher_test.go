package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// TestPublisherSettle checks that calls after Settle see every earlier publish, with or
// without confirms.
func TestPublisherSettle(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	for name, done := range map[string]kernel.Completion{"unheard": nil, "heard": newOutcomes()} {
		declare(t, c, topology.QueueSpec{Name: name, Durable: true})
		declare(t, c, topology.QueueSpec{Name: name + " volatile"})
		for _, q := range []string{name, name + " volatile"} {
			bind(t, c, "amq.direct", q, name)
		}
		p := c.Publisher(done)
		defer p.Close()
		for i := range int64(50) {
			r := &kernel.Record{Key: []byte(name), Value: []byte("v")}
			if _, err := p.ToExchange("amq.direct", name, r, kernel.PublishOptions{}, uint64(i)); err != nil {
				t.Fatal(err)
			}
			if err := p.Settle(soon(t)); err != nil {
				t.Fatal(err)
			}
			for _, q := range []string{name, name + " volatile"} {
				if info, err := c.Queue(q); err != nil || info.Ready != i+1 {
					t.Fatalf("%s: %+v, %v after %d", q, info, err, i+1)
				}
			}
		}
		if n, err := c.PurgeQueue(soon(t), name); err != nil || n != 50 {
			t.Errorf("purged %d, %v", n, err)
		}
		// Without a target there is nothing to wait for.
		if _, err := p.ToExchange("amq.direct", "none", &kernel.Record{}, kernel.PublishOptions{}, 50); err != nil {
			t.Error(err)
		}
		if err := p.Settle(soon(t)); err != nil {
			t.Error(err)
		}
	}
}

// TestQueueType checks that the declared type is reported by the queue and its consumers.
func TestQueueType(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	for _, tc := range []struct {
		name string
		kind kernel.QueueType
	}{{"c", kernel.Classic}, {"q", kernel.Quorum}, {"s", kernel.Stream}, {"$share/g/c", kernel.Quorum}} {
		if info := declare(t, c, topology.QueueSpec{Name: tc.name, Durable: true, Type: tc.kind}); info.Type != tc.kind {
			t.Errorf("%s is declared as %d, want %d", tc.name, info.Type, tc.kind)
		}
		addr, err := c.Address(tc.name)
		if err != nil {
			t.Fatal(err)
		}
		m, err := c.Join(soon(t), addr, kernel.ConsumerOptions{Pull: true}, nil)
		if err != nil || m.Type() != tc.kind {
			t.Errorf("a consumer of %s: %v, type %d", tc.name, err, m.Type())
		}
	}
}

// TestRefusedIsCounted checks that a front-end can count a refused connection without a Conn.
func TestRefusedIsCounted(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	b.Counters(c.Info().Protocol).Refused.Add(1)
	if n := c.Counters().Refused.Load(); n != 1 {
		t.Errorf("the protocol's counters show %d refused connections, want 1", n)
	}
}
