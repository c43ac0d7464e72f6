package sharegroup

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// The model is the set of queued offsets. A dead record must stay unsettled until Archive.
func TestEvictFromMatchesASet(t *testing.T) {
	const end, from = 60, 20
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		policy := Policy{DeadLetter: seed%2 == 0}
		w := lead(end, policy)
		queued, dying := map[int64]bool{}, map[int64]bool{}
		for offset := range int64(end) {
			queued[offset] = true
		}

		var held []int64
		for range 80 {
			switch r.IntN(5) {
			case 0:
				for _, run := range w.Acquire(nil, Taker{Consumer: 1}, 1+r.IntN(6), 0) {
					for offset := run.First; offset <= run.Last; offset++ {
						if !queued[offset] {
							t.Fatalf("seed %d: got the delivery of %d, want only queued records", seed, offset)
						}
						delete(queued, offset)
						held = append(held, offset)
					}
				}
			case 1:
				if len(held) > 0 {
					i := r.IntN(len(held))
					mustSettle(t, w, 1, held[i], held[i], Release)
					queued[held[i]] = true
					held = slices.Delete(held, i, i+1)
				}
			case 2:
				n := w.EvictFrom(from, 1+r.Int64N(3), MaxLen)
				dead := w.TakeDead(nil)
				maps.DeleteFunc(queued, func(offset int64, _ bool) bool {
					isEvicted := offset >= from && slices.ContainsFunc(dead, func(d Dead) bool { return d.Offset == offset })
					if !policy.DeadLetter {
						isEvicted = offset >= from && !isQueued(w, offset)
					}
					if isEvicted {
						n--
						dying[offset] = policy.DeadLetter
					}
					return isEvicted
				})
				if n != 0 {
					t.Fatalf("seed %d: EvictFrom counted %d records more than it evicted, want 0", seed, n)
				}
			case 3:
				if offset := from + r.Int64N(end-from); dying[offset] {
					w.Archive(offset, offset)
					dying[offset] = false
				}
			case 4:
				var s Settlement
				if w.Take(&s) {
					w.Apply(&s)
				}
				for offset, waits := range dying {
					if w.Settled(offset) == waits {
						t.Fatalf("seed %d: offset %d: got settled=%t, want %t", seed, offset, waits, !waits)
					}
				}
			}

			for offset := range int64(end) {
				if got := isQueued(w, offset); got != queued[offset] {
					t.Fatalf("seed %d: offset %d: got queued=%t, want %t", seed, offset, got, queued[offset])
				}
			}
			if got := w.Ready(); got != int64(len(queued)) {
				t.Fatalf("seed %d: got %d ready, want %d", seed, got, len(queued))
			}
		}
	}
}

func isQueued(w *Window, offset int64) bool {
	for sp := range w.QueuedFrom(offset) {
		if sp.First == offset {
			return true
		}
	}
	return false
}
