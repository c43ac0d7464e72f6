// Package harness runs the real binary for black-box tests, on free loopback ports and
// with a temporary data directory. It also provides clusters, fault injection and
// helpers for the common client libraries.
package harness

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"
)

// Timeout bounds the wait for an expected event. It exceeds the 30 s for which a broker may hold a
// request that has no leader. A test that passes does not reach it.
const Timeout = 40 * time.Second

// Must fails the test on an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Receive returns the next value from a channel. It fails the test if the channel is
// closed or Timeout expires.
func Receive[T any](t testing.TB, from <-chan T) T {
	t.Helper()
	timer := time.NewTimer(Timeout)
	defer timer.Stop()
	select {
	case v, ok := <-from:
		if !ok {
			t.Fatal("closed")
		}
		return v
	case <-timer.C:
		t.Fatal("timed out receiving from channel")
	}
	panic("unreachable")
}

var names atomic.Uint64

// Name returns a name that is unique across tests and test processes.
func Name(kind string) string {
	return fmt.Sprintf("%s-%d-%d", kind, os.Getpid(), names.Add(1))
}
