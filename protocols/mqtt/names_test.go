package mqtt

import (
	"strconv"
	"testing"
)

func TestFullNameCacheKeepsItsNamesForAWhile(t *testing.T) {
	var cache names
	use := func(prefix string, count int) {
		for i := range count {
			name := prefix + strconv.Itoa(i)
			if got := cache.of([]byte(name)); got != name {
				t.Fatalf("got the name %q, want %q", got, name)
			}
		}
	}

	use("old/", 2*maxNames)
	if len(cache.seen) != maxNames || cache.seen["old/1"] == "" {
		t.Errorf("got %d names, with old/1 as %q; want the first %d", len(cache.seen), cache.seen["old/1"], maxNames)
	}

	for range maxNameMisses {
		use("new/", 1)
	}
	if cache.seen["new/0"] == "" {
		t.Error("got a cache without the name in use, want one that has started again")
	}
}
