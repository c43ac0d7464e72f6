// Package wait polls for a state that a broker reaches in the background. A failure reports the last
// value, so that a rare timeout in CI can be diagnosed. Tests in any package may import it, and it
// works with the fake time of testing/synctest.
package wait

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// Timeout is the default limit of a wait. It exceeds the 30 s for which a broker may hold a request
// that has no leader. A test that passes does not reach it.
const Timeout = time.Minute

// The pause between two polls doubles from minPause to maxPause.
const (
	minPause = 200 * time.Microsecond
	maxPause = 10 * time.Millisecond
)

// limited is a testing.TB that carries its own timeout; see Within.
type limited struct {
	testing.TB
	timeout time.Duration
}

// Within wraps t so that the functions of this package wait for timeout instead of Timeout.
func Within(t testing.TB, timeout time.Duration) testing.TB { return limited{t, timeout} }

// Poll calls try until it returns nil, and returns its last error if timeout passes first. It is for
// callers that have no test to fail.
func Poll(timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		// The last attempt begins after the deadline, so a stall of this process alone fails no wait.
		last := time.Now().After(deadline)
		err := try()
		if err == nil {
			return nil
		}
		if last {
			return fmt.Errorf("after %v: %w", timeout, err)
		}
		time.Sleep(pause)
	}
}

// NoError waits until try returns nil. Like all functions of this package that take t, it calls t.Fatalf at the
// timeout, so only the test's goroutine may call it.
func NoError(t testing.TB, what string, try func() error) {
	t.Helper()
	timeout := Timeout
	if l, ok := t.(limited); ok {
		timeout = l.timeout
	}

	if err := Poll(timeout, try); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// Value waits until ok accepts the result of get, and returns that result.
func Value[T any](t testing.TB, what string, get func() T, ok func(T) bool) T {
	t.Helper()
	return poll(t, what, "", get, ok)
}

// Equal waits until get returns want.
func Equal[T comparable](t testing.TB, what string, want T, get func() T) {
	t.Helper()
	poll(t, what, fmt.Sprintf(", want %+v", want), get, func(got T) bool { return got == want })
}

// AtLeast waits until get returns least or more.
func AtLeast[T cmp.Ordered](t testing.TB, what string, least T, get func() T) {
	t.Helper()
	poll(t, what, fmt.Sprintf(", want at least %v", least), get, func(got T) bool { return got >= least })
}

// Above waits until get returns more than bound.
func Above[T cmp.Ordered](t testing.TB, what string, bound T, get func() T) {
	t.Helper()
	poll(t, what, fmt.Sprintf(", want more than %v", bound), get, func(got T) bool { return got > bound })
}

// AtMost waits until get returns most or less.
func AtMost[T cmp.Ordered](t testing.TB, what string, most T, get func() T) {
	t.Helper()
	poll(t, what, fmt.Sprintf(", want at most %v", most), get, func(got T) bool { return got <= most })
}

// Contains waits until get returns a text that contains part.
func Contains(t testing.TB, what, part string, get func() string) {
	t.Helper()
	poll(t, what, fmt.Sprintf(", want it to contain %q", part), get, func(got string) bool { return strings.Contains(got, part) })
}

var errFalse = errors.New("the condition is still false")

// For waits until cond returns true. It has no value to report, so prefer the other functions.
func For(t testing.TB, what string, cond func() bool) {
	t.Helper()
	NoError(t, what, func() error {
		if !cond() {
			return errFalse
		}
		return nil
	})
}

func poll[T any](t testing.TB, what, want string, get func() T, ok func(T) bool) (got T) {
	t.Helper()
	NoError(t, what, func() error {
		got = get()
		if !ok(got) {
			return mismatch{got, want}
		}
		return nil
	})
	return got
}

// mismatch is the error for a value that a wait has not accepted. It defers the formatting to Error, because only the
// last value is ever printed.
type mismatch struct {
	got  any
	want string
}

func (m mismatch) Error() string { return fmt.Sprintf("got %+v%s", m.got, m.want) }
