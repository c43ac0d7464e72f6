// Package invariants checks at run time what the comments of the core state as invariants.
//
// The checks are compiled in with any of the build tags invariants, faults and race. A breach panics,
// which fails the test that has started the process. Guard each check with Enabled, so that the compiler
// removes it and its arguments from other builds:
//
//	if invariants.Enabled {
//		s.checkLists()
//	}
//
// A check must not change any state. Its condition must hold whatever clients, disks and other nodes do.
package invariants

import (
	"fmt"
	"math/rand/v2"
)

// Check panics unless an invariant holds. The format describes the breach.
func Check(holds bool, format string, args ...any) {
	if !holds {
		panic("invariant violated: " + fmt.Sprintf(format, args...))
	}
}

// cheapItems is the number of items that a check may visit on average.
const cheapItems = 64

// Sample reports whether to run a check that visits n items. It is always true for a few items, and
// otherwise so rarely that the average cost does not grow with n.
func Sample(n int) bool { return n <= cheapItems || rand.IntN(n) < cheapItems }
