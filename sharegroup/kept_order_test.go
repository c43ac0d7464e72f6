package sharegroup

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

var orderedAndKept = Policy{SingleActive: true, Limit: keepAtOnce}

func TestNothingPassesADelayedRecordOfASingleActiveConsumer(t *testing.T) {
	k := newKeyedGroup(t, orderedAndKept, make([]Key, 3))
	id, w := join(t, k.g, Options{Unthrottled: true}, 100), k.leaders[0]
	k.want("0 1 2 ")
	mustSettle(t, w, id, 2, 2, Nack)
	k.now += firstKeptDelay / 2
	mustSettle(t, w, id, 1, 1, Nack)
	mustSettle(t, w, id, 0, 0, Release)
	k.publish(1)

	k.want("0r ")
	k.now += firstKeptDelay/2 + 1
	k.want("")
	if room, deliverable := k.g.Room(10), w.Deliverable(); room != 0 || deliverable != 0 {
		t.Errorf("got room for %d and %d deliverable records behind a delayed one, want 0 and 0", room, deliverable)
	}

	k.now += firstKeptDelay / 2
	k.want("1r 2r 3 ")
}

func TestRecordsPassUnderARetryPolicyOfASingleActiveConsumer(t *testing.T) {
	p := orderedAndKept
	p.Retry = RetryPolicy{Failed: true, Min: 10}
	k := newKeyedGroup(t, p, make([]Key, 2))
	id := join(t, k.g, Options{}, 0)

	k.workOne(id, always(Fail))

	if got := k.workOne(id, always(Accept)); got != 1 {
		t.Errorf("got offset %d, want 1", got)
	}
}

func TestBlockEndsWithItsCause(t *testing.T) {
	for name, end := range map[string]func(k *keyedGroup) (want string){
		"end of the delays": func(k *keyedGroup) string { k.leaders[0].EndDelays(); return "0r 1 " },
		"move":              func(k *keyedGroup) string { k.leaders[0].Withdraw(0); return "1 " },
		"expiry":            func(k *keyedGroup) string { k.leaders[0].EvictOldest(1, 1, Expired); return "1 " },
		"purge":             func(k *keyedGroup) string { k.leaders[0].PurgeBelow(1); return "1 " },
		"higher limit": func(k *keyedGroup) string {
			k.g.SetPolicy(Policy{SingleActive: true, Limit: Limit{Enabled: true, Max: 100}})
			return "0r 1 "
		},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKeyedGroup(t, orderedAndKept, make([]Key, 1))
			id := join(t, k.g, Options{Unthrottled: true}, 10)
			k.want("0 ")
			mustSettle(t, k.leaders[0], id, 0, 0, Nack)
			k.publish(1)
			k.want("")

			want := end(k)
			k.commit()

			k.want(want)
		})
	}
}

// TestSingleActiveConsumerAcceptsInOrder has a consumer that fails all it holds from time to time, as in an outage. A dead
// letter finds no target, so its record returns.
func TestSingleActiveConsumerAcceptsInOrder(t *testing.T) {
	const records = 40
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		p := Policy{SingleActive: true, Limit: Limit{Enabled: true, Max: r.Uint32N(3), Keeps: true}, DeadLetter: r.IntN(2) == 0}
		if r.IntN(3) == 0 {
			p.Levels, p.RequeuedFirst = 32, true
		}
		prefetch := 1 + r.IntN(8)
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			k := newKeyedGroup(t, p, make([]Key, records))
			id := join(t, k.g, Options{}, 0)
			var dead []Dead
			accepted := int64(0)

			for step := 0; accepted < records; step++ {
				if step > 100_000 {
					t.Fatalf("no progress after offset %d", accepted)
				}

				w := k.leaders[0]
				k.g.Grant(id, prefetch-k.g.Held(id)-k.g.Credit(id)) //nolint:errcheck // the consumer has joined
				k.pump()
				held := w.HeldBy(nil, id)
				switch action := r.IntN(10); {
				case action == 0:
					k.now += r.Int64N(longestKeptDelay)
				case action == 1 && len(dead) > 0:
					i := r.IntN(len(dead))
					w.Keep(dead[i])
					dead = append(dead[:i], dead[i+1:]...)
				case action == 2 && r.IntN(10) == 0:
					k.failOver()
					id, dead = join(t, k.g, Options{}, 0), nil
					continue
				case action == 3 && len(held) > 0:
					mustSettle(t, w, id, 0, records, Nack)
				case action > 6 && len(held) > 0:
					if held[0] != accepted {
						t.Fatalf("the consumer's oldest record is %d, want %d", held[0], accepted)
					}
					mustSettle(t, w, id, accepted, accepted, Accept)
					accepted++
				}

				dead = w.TakeDead(dead)
				k.commit()
			}
		})
	}
}
