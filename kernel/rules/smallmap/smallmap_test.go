package smallmap

import (
	"maps"
	"slices"
	"strconv"
	"testing"
)

func TestMapAgreesWithGosMapOnBothSidesOfTheLimit(t *testing.T) {
	for keys := 1; keys <= 2*maxListed; keys++ {
		var m Map[int]
		model := map[string]int{}
		for step := range 5 * keys {
			key := strconv.Itoa(step % keys)
			_, existed := model[key]
			if step >= keys && step%3 == 0 {
				m.Delete(key)
				delete(model, key)
			} else {
				model[key] = step
				if isNew := m.Put(key, &step); isNew == existed {
					t.Fatalf("%d keys, step %d: Put reports a new key: got %v, want %v", keys, step, isNew, !existed)
				}
			}

			var values []int
			for value := range m.All {
				values = append(values, *value)
			}
			slices.Sort(values)
			if want := slices.Sorted(maps.Values(model)); !slices.Equal(values, want) || m.Len() != len(want) {
				t.Fatalf("%d keys, step %d: got %v and the length %d, want %v", keys, step, values, m.Len(), want)
			}
			if want, ok := model[key]; (m.Get(key) != nil) != ok || (ok && *m.Get(key) != want) {
				t.Fatalf("%d keys, step %d: got %v, want %d if it is present (%v)", keys, step, m.Get(key), want, ok)
			}
		}
	}
}
