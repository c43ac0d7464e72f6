// Package cluster injects process, disk and network faults into a three-node cluster and
// checks the delivery guarantees of all protocols.
package cluster

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// seed is TEST_SEED, or one that is printed: the schedule of faults and the
// choices of the clients follow from it, up to timing.
func seed(t testing.TB) uint64 {
	s := uint64(time.Now().UnixNano())
	if n, err := strconv.ParseUint(os.Getenv("TEST_SEED"), 10, 64); err == nil {
		s = n
	}
	t.Logf("seed %d (TEST_SEED)", s)
	return s
}
