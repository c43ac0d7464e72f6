package sharegroup

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRetryTypeSelectsDelayedOutcomes(t *testing.T) {
	returned, failed := RetryPolicy{Returned: true, Min: 10, Max: 10}, RetryPolicy{Failed: true, Min: 10, Max: 10}
	for _, c := range []struct {
		retry   RetryPolicy
		how     Outcome
		delayed int64
		failed  int
	}{
		{RetryPolicy{}, Nack, 0, 1},
		{RetryPolicy{}, PutBack, 0, 0}, {returned, PutBack, 1, 0}, {failed, PutBack, 0, 0},
		{returned, Nack, 1, 0}, {returned, Return, 1, 1}, {returned, Fail, 0, 1}, {returned, Cancel, 0, 0},
		{failed, Nack, 0, 0}, {failed, Return, 0, 1}, {failed, Fail, 1, 1}, {failed, Release, 0, 0},
	} {
		k := newKeyedGroup(t, Policy{Retry: c.retry, CountFailed: true}, make([]Key, 1))
		id := join(t, k.g, Options{}, 1)
		k.want("0 ")

		mustSettle(t, k.leaders[0], id, 0, 0, c.how)
		k.commit()
		if delayed, failed := k.g.Delayed(), k.followers[0].Failed(0); delayed != c.delayed || failed != c.failed {
			t.Errorf("%+v, outcome %d: %d delayed and %d failures, want %d and %d",
				c.retry, c.how, delayed, failed, c.delayed, c.failed)
		}
	}
}

func TestRetryDelayGrowsAndSurvivesFailover(t *testing.T) {
	k := newKeyedGroup(t, Policy{Retry: RetryPolicy{Failed: true, Min: 100, Max: 250}}, make([]Key, 1))
	id := join(t, k.g, Options{}, 1)
	k.want("0 ")

	for _, delay := range []int64{100, 200, 250, 250} {
		if _, err := k.g.Leave(id, true); err != nil {
			t.Fatal(err)
		}
		k.commit()
		k.failOver()
		id = join(t, k.g, Options{}, 1)

		if k.g.Delayed() != 1 || k.g.Ready() != 0 {
			t.Fatalf("a new leader has %d delayed and %d ready records, want 1 and 0", k.g.Delayed(), k.g.Ready())
		}

		k.now += delay
		k.want("")
		k.now++
		k.want("0r ")
	}
}

func TestDueTimeOfAnAckOverridesTheRetryPolicy(t *testing.T) {
	policy := RetryPolicy{Returned: true, Min: 99, Max: 99}
	for _, c := range []struct {
		retry     RetryPolicy
		due, want int64 // milliseconds from now
	}{{RetryPolicy{}, 500, 500}, {policy, 500, 500}, {policy, 10, 10}, {policy, -1, 100}} {
		k := newKeyedGroup(t, Policy{Retry: c.retry}, make([]Key, 1))
		k.now = 1000
		id := join(t, k.g, Options{}, 1)
		k.want("0 ")

		if _, err := k.leaders[0].Settle(Ack{Consumer: id, Outcome: PutBack, Due: k.now + c.due}, k.now); err != nil {
			t.Fatal(err)
		}
		k.commit()
		k.failOver()
		join(t, k.g, Options{}, 1)

		k.now += c.want - 1
		k.want("")
		k.now++
		k.want("0r ")
	}
}

func TestDelayedRecordBlocksOnlyItsKey(t *testing.T) {
	k := newKeyedGroup(t, Policy{OrderBy: "key", Retry: RetryPolicy{Returned: true, Min: 100, Max: 100}}, []Key{1, 1, 2})
	id := join(t, k.g, Options{}, 1)
	k.want("0 ")

	mustSettle(t, k.leaders[0], id, 0, 0, Nack)
	k.commit()
	k.failOver()
	join(t, k.g, Options{}, 10)
	k.want("2 ")
	if first, second := k.leaders[0].State(0), k.leaders[0].State(1); first != RecordDelayed || second != RecordReady {
		t.Errorf("the records of the key are %s and %s, want delayed and ready", first, second)
	}
	if n := k.leaders[0].EvictOldest(MaxOffset, 1, Expired); n != 1 || k.g.Delayed() != 0 {
		t.Fatalf("EvictOldest = %d and leaves %d delayed, want 1 and 0", n, k.g.Delayed())
	}

	k.commit()
	k.want("1 ")
}

func TestOffsetMapMatchesMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var m offsetMap[int]
	want := map[int64]int{}
	for i := range 20000 {
		first := rng.Int64N(3000)
		if i%50 != 0 {
			m.set(first, i)
			want[first] = i
			continue
		}

		last := first + rng.Int64N(400)
		m.remove(first, last, nil)
		maps.DeleteFunc(want, func(offset int64, _ int) bool { return first <= offset && offset <= last })
		var order []int64
		for offset := range m.all() {
			order = append(order, offset)
		}

		if !maps.Equal(maps.Collect(m.all()), want) || m.len != len(want) || !slices.IsSorted(order) {
			t.Fatalf("step %d: the %d entries differ from the %d wanted, or are not sorted", i, m.len, len(want))
		}
	}
}

func TestMultiplierMakesRetryDelayExponential(t *testing.T) {
	for _, c := range []struct {
		multiplier int64
		deliveries uint16
		want       int64
	}{
		{2, 0, 100}, {2, 1, 100}, {2, 2, 200}, {2, 4, 800}, {2, 5, 1000},
		{3, 3, 900}, {1, 9, 100}, {2, 65535, 1000}, {1 << 62, 3, 1000},
	} {
		p := RetryPolicy{Min: 100, Max: 1000, Multiplier: c.multiplier}
		if got := p.delay(c.deliveries, 0); got != c.want {
			t.Errorf("delay after %d deliveries with multiplier %d = %d ms, want %d", c.deliveries, c.multiplier, got, c.want)
		}
	}
}
