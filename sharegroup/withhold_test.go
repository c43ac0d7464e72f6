package sharegroup

import (
	"testing"

	"pgregory.net/rapid"
)

// Whatever happens to withheld records, one consumer can settle all that remain.
func TestWithheldRecordsAreNeverStranded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const end = 40
		drawPolicy := func() Policy {
			limited := rapid.Bool().Draw(t, "limited")
			return Policy{
				Limit:       Limit{Enabled: limited, Max: 3},
				RequeueLast: !limited,
				Levels:      2,
				OrderBy:     rapid.SampledFrom([]string{"", "", "key"}).Draw(t, "order"),
			}
		}

		g, w := NewGroup(drawPolicy()), New(0)
		g.Lead(0, w, 1, end)
		ranked := rapid.Bool().Draw(t, "ranked")

		pump := func(id ConsumerID, credit int) []Run {
			var s Settlement
			if w.Take(&s) {
				w.Apply(&s)
			}
			if ranked {
				w.Prioritize(end)
			}
			for offset, ok := w.Unranked(); ok; offset, ok = w.Unranked() {
				w.Rank(int(offset % 2))
			}
			for offset, ok := w.Unkeyed(); ok; offset, ok = w.Unkeyed() {
				w.AddKey(Key(offset%7), int(offset%2))
			}

			if err := g.Grant(id, credit); err != nil {
				t.Fatal(err)
			}
			return pumped(g)
		}

		settle := func(id ConsumerID, first, last int64, how Outcome) {
			_, _ = w.Settle(Ack{Consumer: id, First: first, Last: last, Outcome: how}, 0) // it may hold none
		}

		id, _ := g.Join(Options{})
		for range 60 {
			pump(id, rapid.IntRange(0, 12).Draw(t, "credit"))
			offset := rapid.Int64Range(0, end-1).Draw(t, "offset")
			switch rapid.IntRange(0, 11).Draw(t, "step") {
			case 0:
				failOver(g, w, end)
			case 1:
				g.SetPolicy(drawPolicy())
			case 2:
				w.EvictHead(1, MaxLen)
			case 3:
				w.PurgeBelow(offset / 8)
			case 4:
				g.Reacquire(id, 0, offset)
			case 5:
				settle(id, offset, offset, Accept)
			default:
				settle(id, offset/2, end, Nack)
			}
		}

		for range 2 * end {
			settle(id, 0, end, Accept)
			pump(id, end)
		}
		if w.AckFloor() != end || g.Ready() != 0 || g.Withheld() != 0 {
			t.Fatalf("ack floor %d with %d ready and %d withheld records, want %d and none",
				w.AckFloor(), g.Ready(), g.Withheld(), end)
		}
	})
}
