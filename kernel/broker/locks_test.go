//go:build unported

package broker

import (
	"fmt"
	"sync"
	"testing"
)

// TestNameLocks takes overlapping sets of locks concurrently and checks for deadlocks, two
// writers and leaked locks.
func TestNameLocks(t *testing.T) {
	var l nameLocks
	var wg sync.WaitGroup
	var held [3]int
	for w := range 6 {
		wg.Go(func() {
			for i := range 200 {
				a, b := (w+i)%3, (w+i*2+1)%3
				unlock := l.lock(lockRequest{fmt.Sprint(a), true}, lockRequest{fmt.Sprint(b), false}, lockRequest{fmt.Sprint(a), false})
				held[a]++ // checked by the race detector
				unlock()
			}
		})
	}
	wg.Wait()
	if held[0]+held[1]+held[2] != 1200 || len(l.m) != 0 {
		t.Errorf("%v, %d locks left", held, len(l.m))
	}
	// Readers share.
	first := l.lock(lockRequest{"x", false})
	second := l.lock(lockRequest{"x", false})
	second()
	first()
}

func TestCovers(t *testing.T) {
	held := []lockRequest{{"t", true}, {"x", false}}
	for _, tc := range []struct {
		want []lockRequest
		ok   bool
	}{
		{nil, true},
		{[]lockRequest{{"t", true}}, true},
		{[]lockRequest{{"t", false}, {"x", false}}, true},
		{[]lockRequest{{"x", true}}, false},
		{[]lockRequest{{"y", false}}, false},
	} {
		if covers(held, tc.want) != tc.ok {
			t.Errorf("covers %v: %v", tc.want, !tc.ok)
		}
	}
}
