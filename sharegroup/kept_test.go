package sharegroup

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// keepAtOnce keeps a record from its first failure on.
var keepAtOnce = Limit{Enabled: true, Keeps: true}

// workOne delivers one record to a consumer without credit, and settles it as outcome says. It returns -1 if there is none.
func (k *keyedGroup) workOne(id ConsumerID, outcome func(offset int64) Outcome) int64 {
	k.t.Helper()
	k.g.ReleaseDue(k.now, 1<<30)
	k.pump() // ranks, and reads keys
	runs, err := k.g.Acquire(id, 1, 0)
	if err != nil {
		k.t.Fatal(err)
	}
	if len(runs) == 0 {
		return -1
	}

	offset := runs[0].First
	mustSettle(k.t, k.leaders[0], id, offset, offset, outcome(offset))
	k.commit()
	return offset
}

func (k *keyedGroup) publish(n int) {
	k.keys[0] = append(k.keys[0], make([]Key, n)...)
	k.extend(0)
}

func always(how Outcome) func(int64) Outcome { return func(int64) Outcome { return how } }

func TestDelayOfAKeptRecordDoublesUpToAnHour(t *testing.T) {
	k := newKeyedGroup(t, Policy{Limit: Limit{Enabled: true, Max: 20, Keeps: true}}, make([]Key, 1))
	id := join(t, k.g, Options{}, 0)
	for range 21 {
		if k.workOne(id, always(Nack)) != 0 {
			t.Fatal("the record is delayed within the limit")
		}
	}

	for _, seconds := range []int64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 3600, 3600} {
		k.failOver()
		id = join(t, k.g, Options{}, 0)

		k.now += seconds * 1000
		early := k.workOne(id, always(Nack))
		k.now++
		if seconds*1000 >= coarseDelay {
			k.now += coarseStep - 1
		}
		onTime := k.workOne(id, always(Nack))

		if early != -1 || onTime != 0 || k.g.Kept() != 1 {
			t.Fatalf("around %d s, got the offsets %d and %d with %d kept records, want -1 and 0 with 1",
				seconds, early, onTime, k.g.Kept())
		}
	}
}

func TestKeptRecordsStarveNoOthers(t *testing.T) {
	const poison, healthy = 200, 50
	for name, p := range map[string]Policy{
		"plain":                            {},
		"priorities":                       {Levels: 32, RequeuedFirst: true},
		"order by key":                     {OrderBy: "key"},
		"single active with a retry delay": {SingleActive: true, Retry: RetryPolicy{Failed: true, Min: 1}},
	} {
		for _, failsOver := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", failover ", failsOver), func(t *testing.T) {
				p.Limit = keepAtOnce
				k := newKeyedGroup(t, p, make([]Key, poison))
				id := join(t, k.g, Options{}, 0)
				for range poison {
					k.workOne(id, always(Return))
				}
				if failsOver {
					k.failOver()
					id = join(t, k.g, Options{}, 0)
				}
				k.now += longestKeptDelay
				k.workOne(id, always(Return))

				k.publish(healthy)
				failures := 0
				for done := 0; done < healthy && failures < poison; {
					k.workOne(id, func(offset int64) Outcome {
						if offset < poison {
							failures++
							return Return
						}
						done++
						return Accept
					})
				}

				if failures > 2 {
					t.Errorf("%d kept records went before the others, want at most 2", failures)
				}
			})
		}
	}
}

func TestKeptRecordsThatSucceedPassAGrowingBacklog(t *testing.T) {
	const kept = 100
	k := newKeyedGroup(t, Policy{Limit: keepAtOnce}, make([]Key, kept))
	id := join(t, k.g, Options{}, 0)
	for range kept {
		k.workOne(id, always(Nack))
	}
	k.publish(10)
	k.now += longestKeptDelay

	for range 10 + kept {
		k.workOne(id, always(Accept))
		k.publish(2)
	}

	if n := k.g.Kept(); n != 0 {
		t.Errorf("%d records are still kept, want 0", n)
	}
}

func TestKeptRecordIsDeliveredAlthoughItsKeyFillsTheLookAhead(t *testing.T) {
	k := newKeyedGroup(t, Policy{Limit: keepAtOnce, OrderBy: "key"}, slices.Repeat([]Key{1}, LookAhead+10))
	id := join(t, k.g, Options{}, 0)
	k.workOne(id, always(Nack))
	k.now += longestKeptDelay

	got := []int64{k.workOne(id, always(Accept)), k.workOne(id, always(Accept))}

	if !slices.Equal(got, []int64{0, 1}) {
		t.Errorf("got the offsets %v, want 0 and 1", got)
	}
}

func TestRecordWithoutATargetForItsDeadLetterReturns(t *testing.T) {
	k := newKeyedGroup(t, Policy{Limit: keepAtOnce, DeadLetter: true}, make([]Key, 1))
	id, w := join(t, k.g, Options{}, 1), k.leaders[0]

	for failed := range uint16(3) {
		k.want([]string{"0 ", "0r "}[min(failed, 1)])
		mustSettle(t, w, id, 0, 0, Nack)
		dead := w.TakeDead(nil)
		if len(dead) != 1 || dead[0].Failed != failed+1 {
			t.Fatalf("got the dead records %+v, want one with %d failures", dead, failed+1)
		}

		w.Keep(dead[0])
		k.commit()
		k.g.Grant(id, 1) //nolint:errcheck // the consumer has joined
		k.want("")
		k.now += firstKeptDelay<<failed + 1
	}
}

func TestEndedDelaysStayEndedInAnyOrder(t *testing.T) {
	k := newKeyedGroup(t, Policy{Limit: keepAtOnce}, make([]Key, 3))
	id, w := join(t, k.g, Options{Unthrottled: true}, 3), k.leaders[0]
	k.want("0 1 2 ")
	mustSettle(t, w, id, 0, 0, Nack)
	k.propose()
	mustSettle(t, w, id, 1, 1, Nack)
	if n := w.EndDelays(); n != 2 {
		t.Errorf("EndDelays = %d, want 2", n)
	}
	k.propose()
	mustSettle(t, w, id, 2, 2, Nack)
	k.propose()

	var snapshots [][]byte
	for seed := range uint64(20) {
		follower := New(0)
		for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(2 * len(k.proposed)) {
			var s Settlement
			if _, err := DecodeSettlement(k.proposed[i/2].data, &s); err != nil {
				t.Fatal(err)
			}
			follower.Apply(&s)
		}
		snapshots = append(snapshots, follower.AppendTo(nil))
	}
	k.commit()
	k.failOver()
	join(t, k.g, Options{Unthrottled: true}, 3)

	k.want("0r 1r ")
	if different := slices.CompactFunc(snapshots, bytes.Equal); len(different) != 1 {
		t.Errorf("the order of the settlements changes the state: %x", different)
	}
}

func TestLoggedDeathOutlastsTheLeaderAndThePolicy(t *testing.T) {
	k := newKeyedGroup(t, Policy{DeadLetter: true, OrderBy: "key"}, []Key{2, 1, 1, 3})
	id := join(t, k.g, Options{}, 10)
	k.want("0 1 3 ")
	mustSettle(t, k.leaders[0], id, 1, 1, Reject)
	death := Death{Offset: 1, Reason: Rejected, AtLeastOnce: true}
	k.leaders[0].LogDeath(death)
	k.leaders[0].LogDeath(Death{Offset: 3, Reason: Expired}) // it is held, and so not dead
	k.commit()

	k.policy.DeadLetter = false
	k.failOver()
	join(t, k.g, Options{}, 10)

	if state := k.leaders[0].State(1); state != RecordUnacked {
		t.Errorf("the dead record is %s, want %s", state, RecordUnacked)
	}
	k.want("0r 3r ")
	if got := slices.Collect(k.leaders[0].Deaths()); !slices.Equal(got, []Death{death}) {
		t.Errorf("got the deaths %+v, want %+v", got, death)
	}
	k.leaders[0].Archive(1, 1)
	k.commit()
	k.want("2r ")
	if version := k.followers[0].AppendTo(nil)[0]; version != baseVersion {
		t.Errorf("a snapshot without deaths has version %d, want %d", version, baseVersion)
	}
}

func TestLoggedRejectionFreesItsKey(t *testing.T) {
	k := newKeyedGroup(t, Policy{DeadLetter: true, OrderBy: "key"}, []Key{1, 1, 1})
	id := join(t, k.g, Options{}, 10)
	k.want("0 ")
	mustSettle(t, k.leaders[0], id, 0, 0, Reject)
	k.leaders[0].LogDeath(Death{Offset: 0, Reason: Rejected})
	k.want("")

	k.commit()
	k.want("1 ")
	k.commit()
	k.failOver()
	join(t, k.g, Options{}, 10)
	k.want("1r ")
}

func TestOldestKeptRecordIsEvictedUnlessItIsHeld(t *testing.T) {
	for _, failsOver := range []bool{false, true} {
		k := newKeyedGroup(t, Policy{Limit: keepAtOnce}, make([]Key, 5))
		id := join(t, k.g, Options{Unthrottled: true}, 4)
		k.want("0 1 2 3 ")
		mustSettle(t, k.leaders[0], id, 1, 3, Nack)
		k.commit()
		if failsOver {
			k.failOver()
			id = join(t, k.g, Options{}, 0)
		}
		w := k.leaders[0]
		if !w.Reacquire(id, 1) {
			t.Fatal("failed to take a kept record back")
		}

		var evicted []int64
		for offset, ok := w.EvictKept(0, MaxLen); ok; offset, ok = w.EvictKept(0, MaxLen) {
			evicted = append(evicted, offset)
		}
		k.commit()

		if !slices.Equal(evicted, []int64{2, 3}) || w.Unsettled(5) != 3 || w.Delayed() != 0 || w.Check() != nil {
			t.Errorf("failover: %t; got %v evicted, %d unsettled, %d delayed and the check %v; want [2 3], 3, 0 and nil",
				failsOver, evicted, w.Unsettled(5), w.Delayed(), w.Check())
		}
	}
}
