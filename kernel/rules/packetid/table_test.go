package packetid

import (
	"maps"
	"math/rand/v2"
	"testing"
)

func TestTableMatchesAMap(t *testing.T) {
	for name, nextID := range map[string]func(step int, random *rand.Rand) uint16{
		"counting":      func(step int, random *rand.Rand) uint16 { return uint16(65000 + step/4 - random.IntN(50)) },
		"random":        func(_ int, random *rand.Rand) uint16 { return uint16(random.IntN(300) * 211) },
		"same low bits": func(_ int, random *rand.Rand) uint16 { return uint16(random.IntN(64) << 10) },
	} {
		var table Table[int]
		want, most := map[uint16]*int{}, 0
		random := rand.New(rand.NewPCG(1, 2))

		for step := range 5000 {
			id := nextID(step, random)
			if got := table.Get(id); got != want[id] {
				t.Fatalf("%s, step %d: got %p for the ID %d, want %p", name, step, got, id, want[id])
			}
			if want[id] == nil {
				want[id] = new(step)
				table.Add(id, want[id])
			} else {
				delete(want, id)
				table.Delete(id)
			}
			most = max(most, len(want))
		}

		if got := maps.Collect(table.All); !maps.Equal(got, want) || table.Len() != len(want) {
			t.Errorf("%s: got %d IDs and a length of %d, want %d", name, len(got), table.Len(), len(want))
		}
		if len(table.slots) > 2*most {
			t.Errorf("%s: got %d slots for %d IDs, want at most twice as many", name, len(table.slots), most)
		}

		for id := range table.All {
			table.Delete(id)
		}
		if got := maps.Collect(table.All); len(got) > 0 || table.Len() > 0 {
			t.Errorf("%s: got %d IDs after all were deleted, want none", name, len(got))
		}
	}
}
