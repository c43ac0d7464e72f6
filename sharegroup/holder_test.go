package sharegroup

import (
	"testing"

	"pgregory.net/rapid"
)

// reacquire assigns the record at a random offset to a consumer.
func (c *groupModel) reacquire(t *rapid.T) {
	id, ok := c.drawConsumer(t)
	if !ok || c.options[id].Lock > 0 {
		return
	}
	at := position{partition: rapid.Int32Range(0, int32(len(c.ends)-1)).Draw(t, "partition")}
	at.offset = rapid.Int64Range(0, c.ends[at.partition]+2).Draw(t, "offset")
	want := at.offset < c.ends[at.partition] && !c.done[at] && c.holder[at] == 0

	if got := c.g.Reacquire(id, at.partition, at.offset); got != want {
		t.Fatalf("Reacquire(%v) = %v, want %v", at, got, want)
	}

	if want {
		c.holder[at] = id
	}
}

// pass transfers a record from one consumer to another.
func (c *groupModel) pass(t *rapid.T) {
	to, ok := c.drawConsumer(t)
	if !ok || c.options[to].Lock > 0 {
		return
	}
	for at, from := range c.lowest() {
		if !c.g.Pass(from, to, at.partition, at.offset) {
			t.Fatalf("Pass of record %v from consumer %d to %d failed", at, from, to)
		}
		if from != to && c.g.Pass(from, to, at.partition, at.offset) {
			t.Fatalf("second Pass of record %v from the same consumer succeeded", at)
		}
		c.holder[at] = to
	}
}

// lowest returns the first record that is held, with its holder.
func (c *groupModel) lowest() map[position]ConsumerID {
	var low *position
	for at := range c.holder {
		if low == nil || at.partition < low.partition || at.partition == low.partition && at.offset < low.offset {
			low = &position{at.partition, at.offset}
		}
	}

	if low == nil {
		return nil
	}
	return map[position]ConsumerID{*low: c.holder[*low]}
}

// Reacquire assigns a record by offset, and the records it skips are still delivered in
// order. A record transferred with Pass stays in flight when its previous holder leaves.
func TestReacquireAndPass(t *testing.T) {
	g := NewGroup(Policy{})
	w := New(10)

	g.Lead(3, w, 1, 100)
	a, _ := g.Join(Options{})
	keep, _ := g.Join(Options{Pull: true})
	for _, offset := range []int64{50, 12} {
		if !g.Reacquire(keep, 3, offset) || g.Reacquire(a, 3, offset) {
			t.Fatalf("Reacquire(%d) must succeed for the first consumer and fail for the second", offset)
		}
	}

	for _, offset := range []int64{9, 100} {
		if g.Reacquire(keep, 3, offset) {
			t.Fatalf("Reacquire(%d) succeeded for an offset outside the window", offset)
		}
	}

	if w.InFlight() != 2 || w.Ready() != 88 {
		t.Fatalf("InFlight, Ready = %d, %d; want 2, 88", w.InFlight(), w.Ready())
	}

	if err := g.Grant(a, 1000); err != nil {
		t.Fatal(err)
	}
	next := int64(10)
	for more := true; more; {
		var outs []Assignment
		outs, more = g.Pump(0, 7)
		for _, out := range outs {
			for _, r := range out.Runs {
				for o := r.First; o <= r.Last; o++ {
					for next == 12 || next == 50 {
						next++
					}
					if o != next || r.Redelivered != (o < 50) {
						t.Fatalf("got run %+v, want offset %d next, redelivered only below 50", r, next)
					}
					next++
				}
			}
		}
	}

	if next != 100 || !g.Pass(a, keep, 3, 20) || g.Pass(a, keep, 3, 12) {
		t.Fatalf("delivered up to offset %d, want 100, and Pass to succeed only for the holder", next)
	}
	if n, err := g.Leave(a, true); n != 87 || err != nil {
		t.Fatalf("Leave = %d, %v; want 87, nil", n, err)
	}
	if g.Held(keep) != 3 || w.Ready() != 87 {
		t.Fatalf("Held, Ready = %d, %d; want 3, 87", g.Held(keep), w.Ready())
	}
	if res, err := g.Settle(3, Ack{Consumer: keep, First: 0, Last: 99, Outcome: Accept}, 0); res.Records != 3 || err != nil {
		t.Fatalf("Settle = %+v, %v; want 3 records", res, err)
	}
}
