package sharegroup

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// history runs a window, a follower and the model through the same events.
type history struct {
	t        *rapid.T
	w, f     *Window
	m        *model
	now      int64
	end      int64
	term     uint64
	strict   bool
	proposed []Settlement // taken, not applied
	applied  []Settlement
	everOut  map[int64]bool // offsets delivered by any leader
}

func drawPolicy(t *rapid.T) Policy {
	p := Policy{
		CountFailed: rapid.Bool().Draw(t, "countFailed"),
		DeadLetter:  rapid.Bool().Draw(t, "deadLetter"),
		ReadAhead:   rapid.SampledFrom([]int{0, 1, 5, 200}).Draw(t, "readAhead"),
	}
	p.Limit.Enabled = rapid.Bool().Draw(t, "limited")
	p.Limit.Max = rapid.Uint32Range(1, 4).Draw(t, "limit")
	return p
}

func TestWindowAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := &history{t: t, w: New(0), f: New(0), m: newModel(), everOut: map[int64]bool{}}
		h.m.policy = drawPolicy(t)
		h.strict = h.m.policy.ReadAhead > 0
		h.lead()
		t.Repeat(map[string]func(*rapid.T){
			"":           func(t *rapid.T) { h.t = t; h.check() },
			"extend":     h.extend,
			"acquire":    h.acquire,
			"acquire2":   h.acquire,
			"settle":     h.settle,
			"settle2":    h.settle,
			"settleIn":   h.settleInOrder,
			"leave":      h.leave,
			"expire":     h.expire,
			"hole":       h.hole,
			"purge":      h.purge,
			"purgeOld":   h.purgeBelow,
			"oldest":     h.evictOldest,
			"policy":     h.policy,
			"trim":       h.trim,
			"seek":       h.seek,
			"take":       h.take,
			"apply":      h.apply,
			"again":      h.applyAgain,
			"deadLetter": h.deadLetter,
			"exact":      h.exact,
			"decay":      h.decay,
			"stop":       h.stop,
			"crash":      h.crash,
			"snapshot":   h.snapshot,
		})
		h.drain()
	})
}

func (h *history) lead() {
	h.term++
	h.w.Lead(h.term, h.end, h.m.policy)
	h.m.lead(h.term, h.end, h.m.policy)
}

func (h *history) extend(t *rapid.T) {
	h.end += rapid.Int64Range(1, 90).Draw(t, "n")
	h.w.Extend(h.end)
	h.m.extend(h.end)
}

var drawConsumer = rapid.Custom(func(t *rapid.T) ConsumerID { return ConsumerID(rapid.IntRange(1, 3).Draw(t, "consumer")) })

func (h *history) acquire(t *rapid.T) {
	taker := Taker{Consumer: drawConsumer.Draw(t, "m")}
	if taker.Consumer == 2 {
		taker.Lock = rapid.Int64Range(1, 30).Draw(t, "lock")
	}

	n := rapid.IntRange(1, 40).Draw(t, "n")
	could := h.w.HasAvailable()
	want := h.m.acquire(taker, n, h.now)
	got := h.w.Acquire(nil, taker, n, h.now)
	var flat []modelOut
	for _, r := range got {
		for o := r.First; o <= r.Last; o++ {
			flat = append(flat, modelOut{o, r.Acquired, r.Failed, r.Redelivered})
			if h.strict && h.everOut[o] && !r.Redelivered {
				t.Fatalf("offset %d was delivered before, but is not flagged as redelivered", o)
			}
			h.everOut[o] = true
		}
	}

	if !slices.Equal(flat, want) {
		t.Fatalf("acquired %v, want %v", flat, want)
	}
	if len(got) > 0 && !could {
		t.Fatalf("Acquire returned records although HasAvailable was false")
	}
}

func (h *history) settle(t *rapid.T) {
	if h.end == 0 {
		return
	}
	a := Ack{
		Consumer: drawConsumer.Draw(t, "m"),
		First:    rapid.Int64Range(0, h.end-1).Draw(t, "first"),
		Outcome:  Outcome(rapid.IntRange(int(Accept), int(Renew)).Draw(t, "outcome")),
	}

	if list := h.m.heldBy(a.Consumer); len(list) > 0 && rapid.Bool().Draw(t, "own") {
		a.First = rapid.SampledFrom(list).Draw(t, "held")
	}
	a.Last = a.First + rapid.SampledFrom([]int64{0, 0, 1, 5, 31, 100}).Draw(t, "span")
	if rapid.IntRange(0, 3).Draw(t, "acq") == 0 {
		a.Acquisition = rapid.Uint64Range(1, h.m.acquisition+1).Draw(t, "acquisition")
	}
	h.ack(a)
}

// settleInOrder accepts a prefix of the records that a consumer holds.
func (h *history) settleInOrder(t *rapid.T) {
	id := drawConsumer.Draw(t, "m")
	if list := h.m.heldBy(id); len(list) > 0 {
		k := rapid.IntRange(0, len(list)-1).Draw(t, "k")
		h.ack(Ack{Consumer: id, First: list[0], Last: list[k], Outcome: Accept})
	}
}

func (h *history) ack(a Ack) {
	want := h.m.settle(a, h.now)
	got, err := h.w.Settle(a, h.now)
	if got.Records != want || (err == nil) != (want > 0) {
		h.t.Fatalf("Settle(%+v) = %d records, %v; want %d", a, got.Records, err, want)
	}
}

func (h *history) leave(t *rapid.T) {
	id, counted := drawConsumer.Draw(t, "m"), rapid.Bool().Draw(t, "counted")
	if got, want := h.w.ReleaseAll(id, counted), h.m.releaseAll(id, counted); got != want {
		t.Fatalf("released %d, want %d", got, want)
	}
}

func (h *history) expire(t *rapid.T) {
	h.now += rapid.Int64Range(0, 20).Draw(t, "dt")
	if got, want := h.w.Expire(h.now), h.m.expire(h.now); got != want {
		t.Fatalf("expired %d, want %d", got, want)
	}
}

func (h *history) drawSpan(t *rapid.T) (first, last int64) {
	first = rapid.Int64Range(0, h.end).Draw(t, "first")
	return first, first + rapid.Int64Range(0, 60).Draw(t, "span")
}

func (h *history) hole(t *rapid.T) {
	first, last := h.drawSpan(t)
	h.w.Hole(first, last)
	h.m.hole(first, last)
}

func (h *history) purge(t *rapid.T) {
	got := h.w.PurgeBelow(MaxOffset)
	if want := h.m.purge(); got != want {
		t.Fatalf("purged %d, want %d", got, want)
	}
}

func (h *history) purgeBelow(t *rapid.T) {
	below := rapid.Int64Range(0, h.end+5).Draw(t, "below")
	if got, want := h.w.PurgeBelow(below), h.m.purgeBelow(below); got != want {
		t.Fatalf("purged %d below %d, want %d", got, below, want)
	}
}

// evictOldest evicts records as a TTL or a length limit would.
func (h *history) evictOldest(t *rapid.T) {
	below := rapid.Int64Range(0, h.end+5).Draw(t, "below")
	most := rapid.Int64Range(0, 70).Draw(t, "most")
	if most == 70 {
		most = math.MaxInt64
	}
	why := rapid.SampledFrom([]Reason{Expired, MaxLen}).Draw(t, "why")
	got, want := h.w.EvictOldest(below, most, why), h.m.evictOldest(below, most, why)

	if got != want {
		t.Fatalf("EvictOldest = %d, want %d", got, want)
	}
}

// policy changes the policy, except ReadAhead, which is fixed while the window leads.
func (h *history) policy(t *rapid.T) {
	if rapid.IntRange(0, 4).Draw(t, "rarely") > 0 {
		return
	}
	p := drawPolicy(t)
	p.ReadAhead = h.m.policy.ReadAhead
	h.m.policy = p
	h.w.SetPolicy(p)
}

func (h *history) trim(t *rapid.T) {
	start := h.m.ackFloor() + rapid.Int64Range(-3, 40).Draw(t, "start")
	h.end = max(h.end, start)
	h.w.TrimTo(start)
	h.f.TrimTo(start)
	h.m.trim(start)
}

func (h *history) seek(t *rapid.T) {
	if rapid.IntRange(0, 4).Draw(t, "rarely") > 0 {
		return
	}
	s, err := h.w.SeekTo(rapid.Int64Range(0, h.end).Draw(t, "to"))
	if err != nil {
		t.Fatal(err)
	}
	h.proposed = append(h.proposed, s)
}

func (h *history) take(t *rapid.T) {
	pending := h.w.Pending()
	var s Settlement
	if h.w.Take(&s) != pending {
		t.Fatalf("Take disagrees with Pending, which returned %v", pending)
	}
	if !pending && len(h.m.accepted)+len(h.m.archived)+len(h.m.failing) > 0 {
		t.Fatalf("Pending = false, but the model has pending changes")
	}

	if !pending {
		return
	}
	if wrong := h.m.take(&s); wrong != "" {
		t.Fatalf("%s: %+v", wrong, s)
	}

	var back Settlement
	if rest, err := DecodeSettlement(s.AppendTo(nil), &back); err != nil || len(rest) > 0 {
		t.Fatalf("decode: %v", err)
	}
	h.proposed = append(h.proposed, back)
}

// apply commits a random in-flight settlement, since retried proposals can be reordered.
func (h *history) apply(t *rapid.T) {
	if n := len(h.proposed); n > 0 {
		i := rapid.IntRange(0, min(n-1, 2)).Draw(t, "which")
		s := h.proposed[i]
		h.proposed = slices.Delete(h.proposed, i, i+1)
		h.commit(s)
	}
}

func (h *history) applyAgain(t *rapid.T) {
	if len(h.applied) > 0 {
		s := rapid.SampledFrom(h.applied).Draw(t, "which")
		if !s.Seek {
			h.commit(s)
		}
	}
}

func (h *history) commit(s Settlement) {
	want := h.m.apply(&s)
	if a, b := h.w.Apply(&s), h.f.Apply(&s); a != want || b != want {
		h.t.Fatalf("Apply(%+v) = %v on the leader and %v on the follower, want %v", s, a, b, want)
	}
	h.applied = append(h.applied, s)
}

// deadLetter takes the dead records and archives some of them, as if their dead letters
// had been persisted.
func (h *history) deadLetter(t *rapid.T) {
	got := h.w.TakeDead(nil)
	if !slices.Equal(got, h.m.dead) {
		t.Fatalf("TakeDead = %v, want %v", got, h.m.dead)
	}

	h.m.dead = nil
	for _, o := range slices.Sorted(maps.Keys(h.m.dying)) {
		if rapid.Bool().Draw(t, "safe") {
			h.w.Archive(o, o)
			if !h.m.settled[o] { // a trim may have settled it
				h.m.archived[o] = true
			}
			delete(h.m.dying, o)
		}
	}
}

// exact requests an exact delivery mark at an arbitrary time.
func (h *history) exact(*rapid.T) { h.w.Exact() }

func (h *history) decay(t *rapid.T) {
	h.now += rapid.SampledFrom([]int64{0, 1, quickly, 100 * quickly}).Draw(t, "dt")
	h.w.Decay(h.now)
}

// stop simulates a graceful shutdown. The delivery mark must become exact in whatever
// order the in-flight settlements are applied, so that the next leader flags only
// records that may have been delivered.
func (h *history) stop(t *rapid.T) {
	if !h.strict || rapid.IntRange(0, 2).Draw(t, "rarely") > 0 {
		return
	}
	h.proposed = slices.DeleteFunc(h.proposed, func(s Settlement) bool { return s.Seek })
	h.w.Exact()
	h.take(t)
	want := h.m.exact()
	for len(h.proposed) > 0 {
		h.apply(t)
	}

	if h.w.DeliveryMark() != want {
		t.Fatalf("DeliveryMark after a graceful stop = %d, want %d", h.w.DeliveryMark(), want)
	}

	if rapid.Bool().Draw(t, "change") {
		h.w.Unlead()
		h.w, h.f = h.f, h.w
		h.lead()
	}
}

// crash fails over to the follower. Only a prefix of the in-flight settlements is
// committed.
func (h *history) crash(t *rapid.T) {
	if rapid.IntRange(0, 2).Draw(t, "rarely") > 0 {
		return
	}
	for range rapid.IntRange(0, len(h.proposed)).Draw(t, "committed") {
		h.commit(h.proposed[0])
		h.proposed = h.proposed[1:]
	}

	h.proposed = nil
	h.w.Unlead()
	h.w, h.f = h.f, h.w
	h.lead()
}

func (h *history) snapshot(t *rapid.T) {
	b := h.f.AppendTo(nil)
	f, rest, err := Decode(append(slices.Clone(b), 7))
	if err != nil || len(rest) != 1 {
		t.Fatalf("Decode returned error %v and %d remaining bytes, want nil and 1", err, len(rest))
	}
	h.f = f
}

func (h *history) check() {
	t := h.t
	w := h.w
	m := h.m
	if a, b := w.AppendTo(nil), h.f.AppendTo(nil); !bytes.Equal(a, b) {
		t.Fatalf("leader and follower state differ")
	}
	if w.AckFloor() != m.ackFloor() || w.DeliveryMark() != m.deliveryMark {
		t.Fatalf("AckFloor, DeliveryMark = %d, %d; want %d, %d", w.AckFloor(), w.DeliveryMark(), m.ackFloor(), m.deliveryMark)
	}

	unsettled, settling := int64(0), int64(0)
	for o := int64(0); o < h.end; o++ {
		if w.Settled(o) != m.settled[o] || w.Failed(o) != int(m.failed[o]) {
			t.Fatalf("offset %d: Settled = %v, Failed = %d, which differs from the model", o, w.Settled(o), w.Failed(o))
		}
		if !m.settled[o] {
			unsettled++
			if m.recs[o].state == gone {
				settling++
			}
		}
	}

	if w.Unsettled(h.end) != unsettled || w.Settling() != settling {
		t.Fatalf("Unsettled, Settling = %d, %d; want %d, %d", w.Unsettled(h.end), w.Settling(), unsettled, settling)
	}

	ready := m.count(unread) + m.count(requeued)
	if w.Ready() != int64(ready) || w.InFlight() != m.count(held) {
		t.Fatalf("Ready, InFlight = %d, %d; want %d, %d", w.Ready(), w.InFlight(), ready, m.count(held))
	}

	var list []int64
	for sp := range w.Available() {
		for o := sp.First; o <= sp.Last; o++ {
			list = append(list, o)
		}
	}

	if !slices.Equal(list, m.available()) {
		t.Fatalf("available %v, want %v", list, m.available())
	}

	at, ok := w.NextDeadline()
	if wantAt, want := m.nextDeadline(); ok != want || ok && at != wantAt {
		t.Fatalf("NextDeadline = %d, %v; want %d, %v", at, ok, wantAt, want)
	}

	for id := ConsumerID(1); id <= 3; id++ {
		if w.Held(id) != len(m.heldBy(id)) {
			t.Fatalf("consumer %d holds %d records, want %d", id, w.Held(id), len(m.heldBy(id)))
		}
	}
	h.checkMemory()
}

// checkMemory checks that the footprint is bounded by the number of records in flight or
// settled out of order.
func (h *history) checkMemory() {
	f := h.w.Footprint()
	tracked := h.m.count(held) + h.m.count(requeued)
	outOfOrder := tracked + h.m.count(closing)
	for o := h.m.ackFloor(); o < h.end; o++ {
		if h.m.settled[o] {
			outOfOrder++
		}
	}

	timed := 0
	for _, r := range h.m.recs {
		if r.state == held && r.deadline != 0 {
			timed++
		}
	}

	if h.w.inFlight.timed != timed {
		h.t.Fatalf("%d timed locks, want %d", h.w.inFlight.timed, timed)
	}

	switch {
	case f.Slots != tracked, f.Pages > tracked:
		h.t.Fatalf("Footprint = %+v, want %d slots and at most as many pages", f, tracked)
	case f.Spans > outOfOrder, f.Logged > 4*tracked+4*slack, f.Locks > 4*tracked+slack+1:
		h.t.Fatalf("Footprint = %+v, too large for %d tracked and %d out-of-order records", f, tracked, outOfOrder)
	}
}

// drain accepts all remaining records to check that none was lost.
func (h *history) drain() {
	h.m.policy = Policy{ReadAhead: h.m.policy.ReadAhead}
	for _, s := range h.proposed {
		h.commit(s)
	}
	h.proposed = nil
	h.w.Unlead()
	h.lead()
	for rounds := 0; h.w.AckFloor() < h.end; rounds++ {
		if rounds > 1000 {
			h.t.Fatalf("ack floor stuck at %d, want %d; footprint %+v", h.w.AckFloor(), h.end, h.w.Footprint())
		}

		for _, r := range h.w.Acquire(nil, Taker{Consumer: 9}, 50, h.now) {
			h.m.acquire(Taker{Consumer: 9}, r.Len(), h.now)
			h.ack(Ack{Consumer: 9, First: r.First, Last: r.Last, Outcome: Accept})
		}

		h.take(h.t)
		h.apply(h.t)
		h.check()
	}

	if f := h.w.Footprint(); f.Slots+f.Pages+f.Spans+f.Failed+f.Locks+f.Pending > 0 {
		h.t.Fatalf("Footprint after draining = %+v, want empty", f)
	}
}
