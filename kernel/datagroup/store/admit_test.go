package store

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// choosy is a receiver that admits only the first batch.
type choosy struct {
	*sink
	m     *Consumer
	asked int
}

func (c *choosy) Admit(records, bytes int) bool {
	c.asked++
	if c.asked == 1 {
		return true
	}
	c.m.Credit(-1) // revoke the last of 3 credits; the first batch used two
	return false
}

// TestUnadmittedRecordsGoToOtherConsumers checks that records a consumer does not admit
// keep their order and failure count, and that revoked credit is not used later.
func TestUnadmittedRecordsGoToOtherConsumers(t *testing.T) {
	parts := func(t *testing.T, g *Replica) {
		ps, id := queue(t, g, 1, 1, kernel.RetainDay)
		set, done := g.Targets(ps[0]), newAnswers()
		for n := range uint64(5) {
			if err := g.Append(set, large(n), done, n); err != nil {
				t.Fatal(err)
			}
		}

		done.wait(t, 5)
		a, b := &choosy{sink: newSink()}, newSink()
		a.m = join(t, g, id, kernel.ConsumerOptions{}, a)
		a.m.Credit(3)
		a.wait(t, 2)
		settleDown(a.m)

		if n := len(a.wait(t, 0)); n != 2 {
			t.Errorf("got %d deliveries, want the 2 admitted", n)
		}

		join(t, g, id, kernel.ConsumerOptions{}, b).Credit(10)
		for i, d := range b.wait(t, 3) {
			if d.offset != int64(2+i) || d.failed != 0 {
				t.Errorf("delivery %d = %+v, want consecutive offsets from 2 and no failures", i, d)
			}
		}
	}
	both(t, parts)
}

// unwilling is a receiver that declines the first batch.
type unwilling struct {
	*sink
	asked int
}

func (u *unwilling) Admit(records, bytes int) bool {
	u.asked++
	return u.asked > 1
}

// TestAcquireIsAdmitted checks that a record a pull consumer does not admit stays ready
// and does not count as a failed delivery.
func TestAcquireIsAdmitted(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		ps, id := queue(t, g, 1, 1, kernel.RetainDay)
		done := newAnswers()

		for n := range uint64(2) {
			if err := g.Append(g.Targets(ps[0]), large(n), done, n); err != nil {
				t.Fatal(err)
			}
		}

		done.wait(t, 2)
		u := &unwilling{sink: newSink()}
		c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, u)
		take := func() (got []kernel.Delivery) {
			t.Helper()
			must(t, c.Acquire(1, func(batch []kernel.Delivery, _ int64) { got = append(got, batch...) }))
			return got
		}

		if got := take(); got != nil {
			t.Errorf("declined Acquire returned %+v, want nothing", got)
		}
		if r, h, _ := g.Count(id); r != 2 || h != 0 {
			t.Errorf("got %d ready and %d unacked, want 2 and 0", r, h)
		}

		for i := range int64(2) {
			if got := take(); len(got) != 1 || got[0].Offset != i || got[0].Failed != 0 {
				t.Errorf("Acquire returned %+v, want record %d with no failures", got, i)
			}
		}
	})
}
