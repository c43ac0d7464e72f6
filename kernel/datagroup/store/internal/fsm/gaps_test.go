package fsm

import (
	"math/rand/v2"
	"testing"

	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

func TestGapsMatchASetOfOffsets(t *testing.T) {
	const size = 200
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var gaps *Gaps
		var start, end int64
		removed := map[int64]bool{}

		for range 10 {
			step := &log.CompactionStep{First: random.Int64N(size), End: random.Int64N(size), Limit: random.Int64N(size)}
			for offset := range int64(size) {
				if random.IntN(4) == 0 {
					step.Live = append(step.Live, log.OffsetRange{First: offset, Last: offset})
				} else if step.First <= offset && offset < min(step.End, step.Limit) {
					removed[offset] = true
				}
			}
			start += random.Int64N(10)
			end = max(end, min(step.End, step.Limit))
			gaps = gaps.with(step).trimmed(start)

			w := sharegroup.New(start)
			settled := gaps.Settle(w, 0)
			var want int64
			for offset := start; offset < size; offset++ {
				if got := gaps.Count(start, offset); got != want || w.Settled(offset) != removed[offset] {
					t.Fatalf("seed %d, offset %d: count %d and settled %v, want %d and %v",
						seed, offset, got, w.Settled(offset), want, removed[offset])
				}
				if removed[offset] {
					want++
				}
			}
			if got := max(gaps.End(), start); settled != want || got != max(end, start) {
				t.Fatalf("seed %d: settled %d and complete start %d, want %d and %d", seed, settled, got, want, max(end, start))
			}
		}
	}
}
