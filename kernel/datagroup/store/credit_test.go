package store

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// settleDown waits until the consumer's shard has processed all pending requests.
func settleDown(c *Consumer) {
	for range 3 {
		c.shard.call(func() {})
	}
}

func large(n uint64) *kernel.Record {
	r := numbered(n)
	r.Value = append(r.Value, make([]byte, deliverBytes*2/3)...)
	return r
}

// TestCreditRevokedDuringDelivery checks that credit revoked from within Deliver takes
// effect before the next batch and that other consumers get the remaining records.
func TestCreditRevokedDuringDelivery(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		set, done := g.Targets(parts[0]), newAnswers()
		for n := range uint64(8) {
			if err := g.Append(set, large(n), done, n); err != nil {
				t.Fatal(err)
			}
		}

		done.wait(t, 8)
		a, b := newSink(), newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, a)
		a.each = func(d kernel.Delivery) {
			if d.Offset == 0 {
				c.Credit(-8)
			}
		}

		c.Credit(10)
		a.wait(t, 2)
		settleDown(c)
		c.Credit(1)
		a.wait(t, 3)
		settleDown(c)

		if n := len(a.wait(t, 0)); n != 3 {
			t.Errorf("got %d records with a credit of 3, want 3", n)
		}

		join(t, g, id, kernel.ConsumerOptions{}, b).Credit(10)
		for i, d := range b.wait(t, 5) {
			if d.offset != int64(3+i) {
				t.Errorf("delivery %d = %+v, want consecutive offsets from 3", i, d)
			}
		}
	})
}

// TestCreditRevokedAfterUse checks that revoking spent credit reduces later grants.
func TestCreditRevokedAfterUse(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		publish(t, g, g.Targets(parts[0]), 0, 20)
		a := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, a)
		for _, step := range []struct{ credit, total int }{
			{5, 5}, {-3, 5}, {2, 5}, {2, 6}, {-1, 6}, {-1, 6}, {12, 16}, {10, 20}, {-6, 20},
		} {
			c.Credit(step.credit)
			settleDown(c)
			if n := len(a.wait(t, step.total)); n != step.total {
				t.Fatalf("after credit %+d: got %d records in total, want %d", step.credit, n, step.total)
			}
		}

		publish(t, g, g.Targets(parts[0]), 20, 21) // the 6 unused credits were revoked
		settleDown(c)
		if n := len(a.wait(t, 0)); n != 20 {
			t.Errorf("got %d records, want 20", n)
		}
	})
}

// TestCreditRevokedByOtherConsumer has a delivery in one share group revoke the credit
// of a consumer in another. The second group's record must not be marked as delivered.
func TestCreditRevokedByOtherConsumer(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, own := queue(t, g, 1, 1, kernel.RetainDay)
		further := group(t, g, ShareGroupSpec{
			Address:   kernel.ShareGroupAddress{Tenant: "/", Group: "g", Topic: "q1"},
			Topic:     topicN(1),
			FromStart: true,
		})

		sinks := []*sink{newSink(), newSink()}
		consumers := []*Consumer{
			join(t, g, own, kernel.ConsumerOptions{}, sinks[0]),
			join(t, g, further, kernel.ConsumerOptions{}, sinks[1]),
		}

		for i, s := range sinks {
			s.each = func(kernel.Delivery) {
				s.each = nil
				consumers[1-i].Credit(-1)
			}
			consumers[i].Credit(1)
		}

		publish(t, g, g.Targets(parts[0]), 0, 1)
		select {
		case <-sinks[0].changed:
		case <-sinks[1].changed:
		case <-soon(t).Done():
			t.Fatal("timed out waiting for a delivery")
		}

		settleDown(consumers[0])
		late := 1
		if len(sinks[1].wait(t, 0)) == 1 {
			late = 0
		}
		if n := len(sinks[0].wait(t, 0)) + len(sinks[1].wait(t, 0)); n != 1 {
			t.Fatalf("got %d records, want 1", n)
		}

		consumers[late].Credit(1)
		if d := sinks[late].wait(t, 1)[0]; d.redelivered || d.acquired != 1 {
			t.Errorf("deferred delivery = %+v, want a first delivery", d)
		}
	})
}
