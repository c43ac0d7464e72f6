package session

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestFilterTreeBoundsTheOverlap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	path := func(levels ...string) string {
		parts := make([]string, 1+random.IntN(4))
		for i := range parts {
			parts[i] = levels[random.IntN(len(levels))]
		}
		return strings.Join(parts, "/")
	}

	var tree filterTree
	filters := make(map[string]func(string) bool)
	for range 1000 {
		filter := path("a", "b", "", "+") + []string{"", "/#"}[random.IntN(2)]
		switch {
		case filter == "":
		case filters[filter] != nil:
			tree.add(filter, -1)
			delete(filters, filter)
		default:
			tree.add(filter, 1)
			filters[filter] = Matcher(filter)
		}

		name, matching := path("a", "b", ""), 0
		shapes := make(map[string]bool)
		for filter, matches := range filters {
			shapes[string(appendShape(nil, filter))] = true
			if matches(name) {
				matching++
			}
		}

		if tree.overlap < matching || tree.overlap > len(shapes) {
			t.Fatalf("overlap: got %d, want between the %d matches of %q and the %d shapes",
				tree.overlap, matching, name, len(shapes))
		}
	}

	for filter := range filters {
		tree.add(filter, -1)
	}
	if tree.overlap != 0 || len(tree.children) != 0 {
		t.Errorf("tree without filters: got %+v, want it empty", tree)
	}
}
