package auth

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The devices share a user and an address, and their passwords change with each attempt, so no cache helps.
func TestReconnectStormEnds(t *testing.T) {
	const devices, check = 600, 500 * time.Millisecond
	balancer := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}

	for _, patience := range []time.Duration{time.Second, 4 * time.Second, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			throttle := NewThrottle(ThrottleLimits{})
			begin := time.Now()
			var checks, connected atomic.Int64
			var all sync.WaitGroup

			logIn := func(password string, deadline time.Time, accepted chan<- struct{}) {
				abandoned := func() bool { return time.Now().After(deadline) }
				attempt, err := throttle.Begin(WithAbandoned(t.Context(), abandoned), "device", balancer, password)
				if err != nil {
					return
				}
				if abandoned() {
					t.Errorf("patience %v: a login was checked after its client had given up", patience)
				}

				checks.Add(1)
				time.Sleep(check)
				attempt.Succeed()
				close(accepted)
			}

			for device := range devices {
				all.Go(func() {
					for time.Since(begin) < time.Hour {
						accepted := make(chan struct{})
						all.Go(func() { logIn(fmt.Sprint(device, time.Now()), time.Now().Add(patience), accepted) })
						select {
						case <-accepted:
							connected.Add(1)
							return
						case <-time.After(patience):
						}
						time.Sleep(time.Duration(device+1) * time.Second / devices)
					}
				})
			}
			all.Wait()

			if connected.Load() != devices || checks.Load() > devices*3/2 {
				t.Errorf("patience %v: got %d devices connected after %d checks, want %d after at most %d",
					patience, connected.Load(), checks.Load(), devices, devices*3/2)
			}
		})
	}
}

func TestTurnOfAnAbandonedLoginPassesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := NewTurns[int](1)
		gone := WithAbandoned(t.Context(), func() bool { return true })
		if err := turns.Acquire(gone, 1); err != nil {
			t.Fatalf("a login that need not wait: got %v, want a slot", err)
		}

		results := make(chan error)
		for _, ctx := range []context.Context{gone, t.Context()} {
			go func() { results <- turns.Acquire(ctx, 1) }()
			synctest.Wait()
		}
		turns.Release()

		if first, second := <-results, <-results; !errors.Is(errors.Join(first, second), ErrAbandoned) ||
			(first != nil && second != nil) {
			t.Errorf("an abandoned login and another: got %v and %v, want ErrAbandoned and a slot", first, second)
		}
	})
}
