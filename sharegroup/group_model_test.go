package sharegroup

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

type position struct {
	partition int32
	offset    int64
}

// groupModel applies random operations to a Group and tracks which consumer should hold
// each record.
type groupModel struct {
	t       *rapid.T
	g       *Group
	ends    map[int32]int64
	holder  map[position]ConsumerID
	done    map[position]bool // accepted, auto-accepted or rejected
	credit  map[ConsumerID]int
	options map[ConsumerID]Options
	stopped map[ConsumerID]bool
	now     int64
}

func TestGroupAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := Policy{ReadAhead: rapid.SampledFrom([]int{0, 0, 10}).Draw(t, "readAhead")}
		c := &groupModel{
			t:       t,
			g:       NewGroup(p),
			ends:    map[int32]int64{},
			holder:  map[position]ConsumerID{},
			done:    map[position]bool{},
			credit:  map[ConsumerID]int{},
			options: map[ConsumerID]Options{},
			stopped: map[ConsumerID]bool{},
		}

		for i := range rapid.Int32Range(1, 3).Draw(t, "partitions") {
			c.g.Lead(i, New(0), 1, 0)
			c.ends[i] = 0
		}

		t.Repeat(map[string]func(*rapid.T){
			"":          func(t *rapid.T) { c.t = t; c.check() },
			"join":      c.join,
			"grant":     c.grant,
			"grant2":    c.grant,
			"extend":    c.extend,
			"settle":    c.settle,
			"stop":      c.stop,
			"leave":     c.leave,
			"pump":      c.pump,
			"pull":      c.pull,
			"expire":    c.expire,
			"log":       c.log,
			"decay":     c.decay,
			"reacquire": c.reacquire,
			"pass":      c.pass,
		})
		c.finish()
	})
}

func (c *groupModel) drawConsumer(t *rapid.T) (ConsumerID, bool) {
	var ids []ConsumerID
	for id := range c.options {
		ids = append(ids, id)
	}
	if len(ids) == 0 {
		return 0, false
	}
	slices.Sort(ids)
	return rapid.SampledFrom(ids).Draw(t, "consumer"), true
}

func (c *groupModel) join(t *rapid.T) {
	opt := Options{
		Lock:      rapid.SampledFrom([]int64{0, 0, 10}).Draw(t, "lock"),
		Exclusive: rapid.IntRange(0, 9).Draw(t, "exclusive") == 0,
		Pull:      rapid.IntRange(0, 3).Draw(t, "pull") == 0,
	}

	consumers, exclusive := 0, false
	for id, o := range c.options {
		if !o.Pull && !c.stopped[id] {
			consumers++
			exclusive = exclusive || o.Exclusive
		}
	}

	refuse := !opt.Pull && (exclusive || opt.Exclusive && consumers > 0)
	id, err := c.g.Join(opt)
	if (err != nil) != refuse {
		t.Fatalf("Join(%+v) = %v, want failure: %v", opt, err, refuse)
	}

	if err == nil {
		c.options[id] = opt
	}
}

func (c *groupModel) grant(t *rapid.T) {
	if id, ok := c.drawConsumer(t); ok {
		n := rapid.IntRange(-3, 30).Draw(t, "n")
		if err := c.g.Grant(id, n); err != nil {
			t.Fatal(err)
		}
		c.credit[id] = max(0, c.credit[id]+n)
	}
}

func (c *groupModel) extend(t *rapid.T) {
	p := rapid.Int32Range(0, int32(len(c.ends)-1)).Draw(t, "partition")
	c.ends[p] += rapid.Int64Range(1, 100).Draw(t, "n")
	c.g.Window(p).Extend(c.ends[p])
}

func (c *groupModel) got(id ConsumerID, runs []Run) (n int) {
	for _, r := range runs {
		for o := r.First; o <= r.Last; o++ {
			at := position{r.Partition, o}
			if c.holder[at] != 0 || c.done[at] {
				c.t.Fatalf("record %v assigned to consumer %d, but it is settled or held by consumer %d", at, id, c.holder[at])
			}

			c.holder[at] = id
			n++
		}
	}
	return n
}

func (c *groupModel) pump(t *rapid.T) {
	budget := rapid.IntRange(1, 200).Draw(t, "budget")
	outs, more := c.g.Pump(c.now, budget)
	total := 0
	seen := map[ConsumerID]bool{}
	for _, out := range outs {
		n := c.got(out.Consumer, out.Runs)
		opt := c.options[out.Consumer]
		switch {
		case n == 0, seen[out.Consumer], n > c.credit[out.Consumer]:
			t.Fatalf("Pump assigned %d records to consumer %d with credit %d (already assigned: "+
				"%v), want one non-empty assignment within the credit", n, out.Consumer, c.credit[out.Consumer], seen)
		case opt.Pull, c.stopped[out.Consumer]:
			t.Fatalf(
				"Pump assigned records to a consumer with options %+v, want an active push consumer", opt)
		}

		seen[out.Consumer] = true
		c.credit[out.Consumer] -= n
		total += n
	}

	if total > budget || more && total != budget {
		t.Fatalf("Pump assigned %d records with budget %d, more = %v; want at most the budget, and more only if it is used up",
			total, budget, more)
	}

	if more {
		return
	}
	for id, credit := range c.credit {
		for _, w := range c.g.windows {
			if credit > 0 && !c.stopped[id] && !c.options[id].Pull && w.HasAvailable() {
				t.Fatalf("Pump stopped although consumer %d has credit and partition %d has available records", id, w.Partition())
			}
		}
	}
}

func (c *groupModel) pull(t *rapid.T) {
	id, ok := c.drawConsumer(t)
	if !ok {
		return
	}
	n := rapid.IntRange(1, 50).Draw(t, "n")
	var runs []Run
	var err error
	if rapid.Bool().Draw(t, "one") {
		runs, err = c.g.AcquireFrom(id, rapid.Int32Range(0, int32(len(c.ends)-1)).Draw(t, "p"), n, c.now)
	} else {
		runs, err = c.g.Acquire(id, n, c.now)
	}

	if got := c.got(id, runs); err != nil || got > n || got > 0 && c.stopped[id] {
		t.Fatalf("pulled %d records, want at most %d (0 for a stopped consumer); error: %v", got, n, err)
	}
}

func (c *groupModel) settle(t *rapid.T) {
	var held []position
	for at := range c.holder {
		held = append(held, at)
	}
	if len(held) == 0 {
		return
	}
	slices.SortFunc(held, func(a, b position) int {
		return compare(int64(a.partition)<<32+a.offset, int64(b.partition)<<32+b.offset)
	})
	at := rapid.SampledFrom(held).Draw(t, "at")
	a := Ack{Consumer: c.holder[at], First: at.offset, Last: at.offset + rapid.Int64Range(0, 40).Draw(t, "span")}
	a.Outcome = rapid.SampledFrom([]Outcome{Accept, Accept, Release, Reject}).Draw(t, "outcome")
	n := 0
	for o := a.First; o <= a.Last; o++ {
		if at := (position{at.partition, o}); c.holder[at] == a.Consumer {
			delete(c.holder, at)
			c.done[at] = a.Outcome != Release
			n++
		}
	}

	if got, err := c.g.Settle(at.partition, a, c.now); err != nil || got.Records != n {
		t.Fatalf("settled %d, %v; want %d", got.Records, err, n)
	}
}

func (c *groupModel) stop(t *rapid.T) {
	if id, ok := c.drawConsumer(t); ok {
		if err := c.g.Stop(id); err != nil {
			t.Fatal(err)
		}
		c.stopped[id] = true
	}
}

func (c *groupModel) leave(t *rapid.T) {
	if id, ok := c.drawConsumer(t); ok {
		c.remove(id)
	}
}

func (c *groupModel) remove(id ConsumerID) {
	want := 0
	for at, h := range c.holder {
		if h == id {
			delete(c.holder, at)
			want++
		}
	}

	if n, err := c.g.Leave(id, true); err != nil || n != want {
		c.t.Fatalf("Leave = %d, %v; want %d requeued records", n, err, want)
	}

	delete(c.options, id)
	delete(c.credit, id)
	delete(c.stopped, id)
}

// expire advances the clock until every timed lock has expired.
func (c *groupModel) expire(t *rapid.T) {
	c.now += 10
	want := 0
	for at, id := range c.holder {
		if c.options[id].Lock > 0 {
			delete(c.holder, at)
			want++
		}
	}

	if want > 0 {
		if at, ok := c.g.NextDeadline(); !ok || at > c.now {
			t.Fatalf("NextDeadline = %d, %v; want a deadline no later than %d", at, ok, c.now)
		}
	}

	if n := c.g.Expire(c.now); n != want {
		t.Fatalf("expired %d, want %d", n, want)
	}
}

// decay lowers the delivery marks at an arbitrary time, which must not stall any
// consumer.
func (c *groupModel) decay(t *rapid.T) {
	if rapid.Bool().Draw(t, "exact") {
		c.g.Exact()
		return
	}
	for _, w := range c.g.windows {
		w.Decay(c.now)
	}
}

// log takes and applies all pending settlements.
func (c *groupModel) log(t *rapid.T) {
	var s Settlement
	for w := range c.g.Dirty() {
		for w.Take(&s) {
			w.Apply(&s)
		}
		w.TakeDead(nil)
	}

	if c.g.IsDirty() {
		t.Fatalf("group is still dirty after all settlements were applied")
	}

	for _, w := range c.g.windows {
		if w.Pending() {
			t.Fatalf("a window has a pending settlement, but Dirty did not list it")
		}
	}
}

func (c *groupModel) check() {
	if c.g.InFlight() != len(c.holder) {
		c.t.Fatalf("in flight %d, want %d", c.g.InFlight(), len(c.holder))
	}

	for _, list := range [][]*Window{c.g.ready, c.g.dirties} {
		seen := map[*Window]bool{}
		for _, w := range list {
			if seen[w] {
				c.t.Fatalf("partition %d listed twice", w.Partition())
			}
			seen[w] = true
		}
	}

	total := int64(0)
	for _, end := range c.ends {
		total += end
	}
	done := 0
	for _, d := range c.done {
		if d {
			done++
		}
	}

	if want := total - int64(done+len(c.holder)); c.g.Ready() != want {
		c.t.Fatalf("ready %d, want %d", c.g.Ready(), want)
	}

	for id := range c.options {
		if c.g.Credit(id) != c.credit[id] {
			c.t.Fatalf("credit of %d is %d, want %d", id, c.g.Credit(id), c.credit[id])
		}
	}
}

// finish drains the group with one new consumer to check that no record was lost.
func (c *groupModel) finish() {
	for id := range c.options {
		c.remove(id)
	}
	id, err := c.g.Join(Options{})
	if err != nil {
		c.t.Fatal(err)
	}
	c.options[id] = Options{}
	for rounds := 0; c.g.Ready() > 0; rounds++ {
		if rounds > 20_000 {
			c.t.Fatalf("%d ready records were never delivered", c.g.Ready())
		}

		_ = c.g.Grant(id, 10)
		c.credit[id] += 10
		c.pump(c.t)
		for at := range c.holder {
			if _, err := c.g.Settle(at.partition, Ack{
				Consumer: id,
				First:    at.offset,
				Last:     at.offset,
				Outcome:  Accept,
			}, c.now); err != nil {
				c.t.Fatal(err)
			}
			delete(c.holder, at)
			c.done[at] = true
		}
		c.log(c.t)
	}

	c.log(c.t)
	for _, w := range c.g.windows {
		if w.AckFloor() != c.ends[w.Partition()] {
			c.t.Fatalf("AckFloor = %d, want %d", w.AckFloor(), c.ends[w.Partition()])
		}
	}
}

// offsets formats the offsets in runs, with the suffix "r" on redeliveries.
func offsets(runs []Run) string {
	s := ""
	for _, r := range runs {
		for o := r.First; o <= r.Last; o++ {
			s += fmt.Sprintf("%d", o)
			if r.Redelivered {
				s += "r"
			}
			s += " "
		}
	}
	return s
}
