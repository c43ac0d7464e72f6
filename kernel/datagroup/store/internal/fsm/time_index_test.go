package fsm

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
)

// TestTimeIndex compares the index with the true append times under steady
// traffic with idle periods: no record expires early, and none much too late.
func TestTimeIndex(t *testing.T) {
	for name, tc := range map[string]struct {
		scale    timeScale
		fraction int64 // a record may be late by age/fraction
	}{
		"zero TTL":  {timeScale{0, 0, ttlMarks}, 512},
		"one TTL":   {timeScale{10_000, 10_000, ttlMarks}, 512},
		"two TTLs":  {timeScale{100, 60_000, ttlMarks}, 32},
		"few marks": {timeScale{10_000, 10_000, 64}, 32},
	} {
		t.Run(name, func(t *testing.T) {
			var ti TimeIndex
			var times []int64
			rng, now := rand.New(rand.NewPCG(1, 2)), int64(1)
			ti.reset(now)
			for offset := range int64(100_000) {
				now += rng.Int64N(7)
				if offset%30_000 == 0 {
					now += tc.scale.longest * 9 / 10
				}
				ti.append(now, offset, tc.scale)
				times = append(times, now)
				for _, age := range []int64{tc.scale.shortest, tc.scale.longest} {
					below := min(ti.Before(now-age), offset+1)
					if below > 0 && now-times[below-1] < age {
						t.Fatalf("record %d expired at age %d, want at least %d", below-1, now-times[below-1], age)
					}

					if below > offset {
						continue
					}
					if got, want := now-times[below], age+age/tc.fraction; got > want {
						t.Fatalf("record %d is kept at age %d, want at most %d", below, got, want)
					}
					if got, want := ti.At(below), max(times[below], now-age+1); got < want {
						t.Fatalf("time of record %d = %d, want at least %d", below, got, want)
					}
				}
			}

			var back TimeIndex
			d := entry.NewDecoder(ti.appendTo(nil))
			back.decode(d, tc.scale.marks)
			if d.Err() != nil || len(d.B) > 0 || back.last != ti.last || !slices.Equal(back.marks, ti.marks) {
				t.Errorf("decoded index differs from the encoded one (error %v)", d.Err())
			}
		})
	}
}
