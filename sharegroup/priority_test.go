package sharegroup

import (
	"bytes"
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// priorityQueue drives a group on a log whose records have the given levels.
type priorityQueue struct {
	t      testing.TB
	policy Policy
	g      *Group
	w      *Window
	levels []int
	term   uint64
	now    int64
}

func newPriorityQueue(t testing.TB, p Policy, levels ...int) *priorityQueue {
	q := &priorityQueue{t: t, policy: p, w: New(0), levels: levels}
	q.failOver()
	return q
}

// failOver starts a new term from a snapshot of the replicated state.
func (q *priorityQueue) failOver() {
	q.leadUnranked()
	q.publish()
}

// leadUnranked is failOver without the ranking of the records.
func (q *priorityQueue) leadUnranked() {
	w, _, err := Decode(q.w.AppendTo(nil))
	if err != nil {
		q.t.Fatal(err)
	}
	q.term++
	q.g, q.w = NewGroup(q.policy), w
	q.g.Lead(0, w, q.term, int64(len(q.levels)))
}

func (q *priorityQueue) publish(levels ...int) {
	q.levels = append(q.levels, levels...)
	end := len(q.levels)
	for end > 0 && q.levels[end-1] == 0 {
		end--
	}
	q.w.Prioritize(int64(end))
	q.w.Extend(int64(len(q.levels)))
	for offset, ok := q.w.Unranked(); ok; offset, ok = q.w.Unranked() {
		q.w.Rank(q.levels[offset])
	}
}

// take returns the pending settlement after a round trip through its encoding.
func (q *priorityQueue) take() (s Settlement, ok bool) {
	var taken Settlement
	if !q.w.Take(&taken) {
		return s, false
	}
	if _, err := DecodeSettlement(taken.AppendTo(nil), &s); err != nil {
		q.t.Fatal(err)
	}
	return s, true
}

func (q *priorityQueue) commit() bool {
	s, ok := q.take()
	return ok && q.w.Apply(&s)
}

// receive delivers up to n records to a consumer, committing reservations as needed.
func (q *priorityQueue) receive(id ConsumerID, n int) (runs []Run) {
	if err := q.g.Grant(id, n); err != nil {
		q.t.Fatal(err)
	}
	for more := true; more; more = q.commit() || more {
		var outs []Assignment
		outs, more = q.g.Pump(q.now, 256)
		for _, out := range outs {
			runs = append(runs, out.Runs...)
		}
	}

	_ = q.g.Grant(id, -n)
	return runs
}

func (q *priorityQueue) want(id ConsumerID, n int, want string) {
	q.t.Helper()
	if got := offsets(q.receive(id, n)); got != want {
		q.t.Fatalf("delivered %q, want %q", got, want)
	}
}

func TestRequeuedRecordReturnsToItsLevel(t *testing.T) {
	q := newPriorityQueue(t, Policy{Levels: 4, ReadAhead: 64}, 0, 1, 200, 1, 0)
	id := join(t, q.g, Options{}, 0)
	q.want(id, 2, "2 1 ")
	mustSettle(t, q.w, id, 1, 2, Release)
	q.publish(2)
	q.want(id, 9, "2r 5 1r 3 0 4 ")
}

// RabbitMQ 4.3: a quorum queue delivers by strict priority, and requeued messages before all others.
func TestRequeuedRecordPrecedesAllLevels(t *testing.T) {
	q := newPriorityQueue(t, Policy{Levels: 32, RequeuedFirst: true}, 1, 2, 5, 31, 0)
	id := join(t, q.g, Options{}, 0)
	q.want(id, 3, "3 2 1 ")

	mustSettle(t, q.w, id, 1, 1, Release)
	q.publish(9)
	q.want(id, 9, "1r 5 0 4 ")
}

// A record without a priority can be delivered unranked by one leader and by rank by the next.
func TestRecordOfTheDefaultLevelStaysRedelivered(t *testing.T) {
	q := newPriorityQueue(t, Policy{Levels: 32, DefaultLevel: 4, RequeuedFirst: true, ReadAhead: 64}, 0)
	q.want(join(t, q.g, Options{}, 0), 1, "0 ")

	q.levels = []int{4, 9}
	q.failOver()
	q.want(join(t, q.g, Options{}, 0), 9, "1 0r ")
}

func TestRedeliveredFlagIsExactPerLevel(t *testing.T) {
	q := newPriorityQueue(t, Policy{Levels: 3, ReadAhead: 64}, 0, 1, 1, 2, 0, 2)
	q.want(join(t, q.g, Options{}, 0), 3, "3 5 1 ")
	q.failOver()
	q.want(join(t, q.g, Options{}, 0), 9, "3r 5r 1r 2 0 4 ")
}

// A consumer can claim a record while the new leader cannot read the earlier ones, and so does not know their levels.
func TestRecordsOfUnknownLevelStayRedelivered(t *testing.T) {
	q := newPriorityQueue(t, Policy{Levels: 3, ReadAhead: 64}, 0, 1, 2)
	q.want(join(t, q.g, Options{}, 0), 2, "2 1 ")

	q.leadUnranked()
	q.w.Prioritize(3)
	id := join(t, q.g, Options{}, 0)
	if !q.g.Reclaim(id, 0, 2) {
		t.Fatal("Reclaim(2) = false, want true")
	}
	q.want(id, 9, "0r 1r ")

	q.failOver()
	q.want(join(t, q.g, Options{}, 0), 9, "2r 1r 0r ")
}

func TestNothingIsDeliveredWhileRanking(t *testing.T) {
	g, w := newGroup(t, Policy{Levels: 2}, 2)
	w.Prioritize(2)
	join(t, g, Options{}, 9)
	w.Rank(0)
	wantPump(t, g, 9, false)
	w.Rank(1)
	wantPump(t, g, 9, false, "1 0 ")
}

func TestPurgeOfPriorityQueueIsFewRanges(t *testing.T) {
	q := newPriorityQueue(t, Policy{Levels: 2}, slices.Repeat([]int{0, 1}, 3*chunkSize)...)
	id := join(t, q.g, Options{}, 0)
	q.receive(id, 3*chunkSize)
	acceptHeld(q.w, id)
	q.commit()

	n := q.w.PurgeBelow(MaxOffset)
	if s, _ := q.take(); n != 3*chunkSize || len(s.Archived) != 1 || len(q.w.inFlight.ranked.chunks) != 0 {
		t.Errorf("purged %d records in %d ranges, leaving %d chunks; want %d in 1, leaving 0",
			n, len(s.Archived), len(q.w.inFlight.ranked.chunks), 3*chunkSize)
	}
}

// priorityModel tracks the records of a priorityQueue one by one.
type priorityModel struct {
	*priorityQueue
	rng       *rand.Rand
	consumer  ConsumerID
	follower  *Window
	proposed  []Settlement
	ready     map[int64]bool
	held      map[int64]bool
	delivered map[int64]bool // by any leader
}

// TestPrioritiesAgainstModel checks delivery order, counts and the redelivered flag under
// random operations, with settlements applied late, out of order or never.
func TestPrioritiesAgainstModel(t *testing.T) {
	seeds := uint64(2000)
	if testing.Short() {
		seeds = 100
	}
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 0))
		q := newPriorityQueue(t, Policy{Levels: 2 + rng.IntN(5), ReadAhead: []int{8, 4096}[rng.IntN(2)], RequeuedFirst: seed%4 == 0})

		m := &priorityModel{priorityQueue: q, rng: rng, follower: New(0), delivered: map[int64]bool{}}
		m.crash()
		for range 400 {
			m.step()
			if ready, held := m.w.Ready(), m.w.InFlight(); ready != int64(len(m.ready)) ||
				held != len(m.held) || m.w.Settling() < 0 || t.Failed() {
				t.Fatalf("seed %d: %d ready, %d held and %d settling; want %d and %d",
					seed, ready, held, m.w.Settling(), len(m.ready), len(m.held))
			}
		}

		m.applyAll()
		if !bytes.Equal(m.w.AppendTo(nil), m.follower.AppendTo(nil)) {
			t.Fatalf("seed %d: the follower differs from the leader", seed)
		}
		m.check(m.receive(m.consumer, len(m.levels)))
		if len(m.ready) > 0 || t.Failed() {
			t.Fatalf("seed %d: %d records were never delivered", seed, len(m.ready))
		}
	}
}

func (m *priorityModel) step() {
	m.now += int64(m.rng.IntN(quickly / 8))
	switch n := m.rng.IntN(100); {
	case n < 15:
		for range m.rng.IntN(20) {
			m.ready[int64(len(m.levels))] = true
			m.publish(m.rng.IntN(m.policy.Levels) * m.rng.IntN(2))
		}
	case n < 40:
		_ = m.g.Grant(m.consumer, m.rng.IntN(8))
		outs, _ := m.g.Pump(m.now, 256)
		for _, out := range outs {
			m.check(out.Runs)
		}
	case n < 60:
		for _, offset := range slices.Sorted(maps.Keys(m.held)) {
			if outcome := []Outcome{0, Accept, Accept, Release}[m.rng.IntN(4)]; outcome != 0 {
				mustSettle(m.t.(*testing.T), m.w, m.consumer, offset, offset, outcome)
				delete(m.held, offset)
				if outcome == Release {
					m.ready[offset] = true
				}
			}
		}
	case n < 90:
		m.propose()
		for len(m.proposed) > 0 && m.rng.IntN(4) > 0 {
			m.applyOne()
		}
	case n < 92:
		m.w.Exact()
	case n < 98:
		m.discard()
	default:
		m.crash()
	}
}

// head returns the ready record with the highest level and the lowest offset.
func (m *priorityModel) head() int64 {
	return slices.MinFunc(slices.Collect(maps.Keys(m.ready)), func(a, b int64) int {
		return cmp.Or(cmp.Compare(m.levels[b], m.levels[a]), cmp.Compare(a, b))
	})
}

func (m *priorityModel) check(runs []Run) {
	for _, r := range runs {
		for offset := r.First; offset <= r.Last; offset++ {
			switch {
			case !m.ready[offset]:
				m.t.Errorf("delivered offset %d, which is not ready", offset)
			case !m.policy.RequeuedFirst && offset != m.head():
				m.t.Errorf("delivered offset %d, want %d", offset, m.head())
			case m.delivered[offset] && !r.Redelivered:
				m.t.Errorf("offset %d is not flagged as redelivered", offset)
			}
			delete(m.ready, offset)
			m.held[offset], m.delivered[offset] = true, true
		}
	}
}

// discard removes ready records other than by delivery.
func (m *priorityModel) discard() {
	if len(m.ready) == 0 {
		return
	}
	ready := slices.Sorted(maps.Keys(m.ready))
	if oldest, _ := m.w.Peek(); oldest != ready[0] {
		m.t.Errorf("Peek = %d, want %d", oldest, ready[0])
	}

	at := ready[m.rng.IntN(min(len(ready), 10))]
	switch m.rng.IntN(5) {
	case 0:
		head, _ := m.w.Head()
		if !m.policy.RequeuedFirst && head != m.head() {
			m.t.Errorf("Head = %d, want %d", head, m.head())
		}
		m.w.EvictHead(1, MaxLen)
		delete(m.ready, head)
		return
	case 1:
		m.w.Archive(at, at) // ignores a ready record
		m.w.Hole(at, at)
		delete(m.ready, at)
		return
	case 2:
		if !m.delivered[at] || at != ready[0] { // a later record would overtake once it is requeued
			return
		}
		if !m.w.Reacquire(m.consumer, at) {
			m.t.Errorf("failed to reacquire ready offset %d", at)
		}
		delete(m.ready, at)
		m.held[at] = true
		return
	case 3:
		m.w.PurgeBelow(at)
	case 4:
		m.w.EvictOldest(at, MaxOffset, Expired)
	}
	maps.DeleteFunc(m.ready, func(offset int64, _ bool) bool { return offset < at })
}

func (m *priorityModel) propose() {
	if s, ok := m.take(); ok {
		m.proposed = append(m.proposed, s)
	}
}

func (m *priorityModel) applyOne() {
	i := m.rng.IntN(len(m.proposed))
	m.w.Apply(&m.proposed[i])
	m.follower.Apply(&m.proposed[i])
	m.proposed = slices.Delete(m.proposed, i, i+1)
}

func (m *priorityModel) applyAll() {
	for m.propose(); len(m.proposed) > 0; {
		m.applyOne()
	}
}

// crash loses the in-flight state and the settlements that are not applied.
func (m *priorityModel) crash() {
	m.failOver()
	m.proposed = nil
	m.ready = map[int64]bool{}
	m.held = map[int64]bool{}
	for offset := range int64(len(m.levels)) {
		if !m.w.Settled(offset) {
			m.ready[offset] = true
		}
	}
	m.consumer = join(m.t.(*testing.T), m.g, Options{}, 0)
}

// Under load the level marks are reserved ahead, so few deliveries wait for a commit.
func TestPriorityBacklogReservesAhead(t *testing.T) {
	const records = 200_000
	q := newPriorityQueue(t, Policy{Levels: 10, ReadAhead: 4096}, randomLevels(records)...)

	id, waits := join(t, q.g, Options{}, 0), 0
	for q.w.Ready() > 0 {
		_ = q.g.Grant(id, 10-q.g.Credit(id))
		q.g.Pump(0, 256)
		acceptHeld(q.w, id)
		if q.w.Blocked() {
			waits++
		}
		q.commit()
	}

	if waits > 100 {
		t.Errorf("%d deliveries waited for a commit, want at most 100", waits)
	}
}

func randomLevels(n int) []int {
	rng := rand.New(rand.NewPCG(1, 0))
	levels := make([]int, n)
	for i := range levels {
		levels[i] = rng.IntN(10)
	}
	return levels
}

// BenchmarkPriorityBacklog indexes and drains a backlog with ten random levels; ns/op is
// per record.
func BenchmarkPriorityBacklog(b *testing.B) {
	levels := randomLevels(b.N)
	b.ResetTimer()
	q := newPriorityQueue(b, Policy{Levels: 10, ReadAhead: 4096}, levels...)
	id, _ := q.g.Join(Options{})
	for q.w.Ready() > 0 {
		for _, r := range q.receive(id, 1000) {
			_, _ = q.w.Settle(Ack{Consumer: id, First: r.First, Last: r.Last, Outcome: Accept}, 0)
		}
	}
}
