package publish

import (
	"runtime"
	"runtime/debug"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

func TestRouteCacheHoldsAThousandKeysUntilTheTableChanges(t *testing.T) {
	const keys = 1000
	for overflowCaches.Load() >= maxOverflowCaches { // of earlier tests
		runtime.GC()
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	var c routeCache
	routes := make([]resolvedRoute, keys)
	misses := func(table *routing.Table) (n int) {
		for i := range keys {
			key := strconv.Itoa(i)
			switch s := c.slot(table, nil, false, "x", key); s.resolved {
			case nil:
				s.fill(&routes[i], false, "x", key)
				n++
			case &routes[i]:
			default:
				t.Fatalf("key %s has the route of key %s", key, s.key)
			}
		}
		return n
	}

	table := new(routing.Table)
	misses(table)
	misses(table) // growing has dropped some routes
	if got := misses(table); got != 0 {
		t.Errorf("got %d misses with a warm cache, want 0", got)
	}
	if got := misses(new(routing.Table)); got != keys {
		t.Errorf("got %d misses with a new table, want %d", got, keys)
	}
}
