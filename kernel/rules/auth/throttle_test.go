package auth

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func at(ip string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: 1} }

// try makes an attempt and returns how long it took.
func try(t *testing.T, th *Throttle, user, ip string, right bool) (time.Duration, error) {
	t.Helper()
	begun := time.Now()
	a, err := th.Begin(t.Context(), user, at(ip))
	switch {
	case err != nil:
	case right:
		a.Succeed()
	default:
		a.Fail(t.Context())
	}
	return time.Since(begun), err
}

func wantTook(t *testing.T, what string, took, want time.Duration, err error) {
	t.Helper()
	if err != nil || took != want {
		t.Errorf("%s: %v, %v, want %v", what, took, err, want)
	}
}

func TestFailuresSlowDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{})
		for i, want := range []time.Duration{0, 0, 0, 250, 500, 1000, 2000, 4000, 5000, 5000} {
			took, err := try(t, th, "u", "192.0.2.1", false)
			wantTook(t, fmt.Sprintf("failure %d", i+1), took, want*time.Millisecond+time.Second, err)
		}

		took, err := try(t, th, "u", "192.0.2.2", true)
		wantTook(t, "the user elsewhere", took, 0, err)
		took, err = try(t, th, "other", "192.0.2.1", true)
		wantTook(t, "another user there", took, 0, err)

		took, err = try(t, th, "u", "192.0.2.1", true)
		wantTook(t, "the right password", took, 5*time.Second, err)
		took, err = try(t, th, "u", "192.0.2.1", true)
		wantTook(t, "after it", took, 0, err)

		for range 6 {
			_, _ = try(t, th, "u", "192.0.2.1", false)
		}
		time.Sleep(6 * time.Minute) // of the bubble's clock
		took, err = try(t, th, "u", "192.0.2.1", false)
		wantTook(t, "minutes later", took, time.Second, err)
	})
}

// Concurrent guesses are no faster than sequential ones: waiting attempts see earlier
// failures, for known and new users.
func TestConcurrentGuesses(t *testing.T) {
	for _, known := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			th := NewThrottle(ThrottleLimits{})
			if known {
				_, _ = try(t, th, "u", "192.0.2.1", true)
			}
			begun := time.Now()
			var looked, refused atomic.Int64
			for range 300 {
				go func() {
					a, err := th.Begin(t.Context(), "u", at("192.0.2.1"))
					if err != nil {
						refused.Add(1)
						return
					}
					looked.Add(1)
					time.Sleep(60 * time.Millisecond) // of the bubble's clock: the check
					a.Fail(t.Context())
				}()
			}

			synctest.Wait()
			if n := looked.Load(); n != freeOfPair+1 {
				t.Errorf("%d looked at in the first moment", n)
			}

			time.Sleep(time.Minute)
			synctest.Wait()
			if n := looked.Load(); n > 20 || n+refused.Load() != 300 {
				t.Errorf("known %v: %d looked at, %d refused after %v", known, n, refused.Load(), time.Since(begun))
			}
			if n := th.Stats().Waiting.Load(); n != 0 {
				t.Errorf("%d wait in the end", n)
			}
		})
	}
}

func TestFailuresOfOtherUsersDelayNobodyAtTheirAddress(t *testing.T) {
	for _, failing := range []int{10, 300, 10_000, 100_000} {
		synctest.Test(t, func(t *testing.T) {
			th := NewThrottle(ThrottleLimits{})
			var others sync.WaitGroup
			for i := range failing {
				others.Go(func() { retry(t, th, fmt.Sprint("retired", i), "192.0.2.1", "old") })
			}
			synctest.Wait()

			took, err := try(t, th, "valid", "192.0.2.1", true)
			wantTook(t, fmt.Sprintf("a login beside %d failures", failing), took, 0, err)
			others.Wait()
		})
	}
}

// The checks of a fleet may wait long for their turn while its user is guessed from many other addresses.
func TestGuessesElsewhereRefuseNoLoginOfAFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{})
		for i := range 2 * freeOfUser {
			retry(t, th, "device", fmt.Sprint("10.0.0.", i), "guess")
		}

		var fleet sync.WaitGroup
		for i := range 1000 {
			fleet.Go(func() {
				a, err := th.Begin(t.Context(), "device", at("192.0.2.1"), "right")
				if err != nil {
					t.Errorf("device %d: got %v, want a check", i, err)
					return
				}
				time.Sleep(time.Minute) // of the bubble's clock
				a.Succeed()
			})
		}
		fleet.Wait()
	})
}

func TestRetiredDevicesDoNotHoldUpTheirOwnUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{})
		retry(t, th, "device", "192.0.2.1", "old")
		for range 100 { // an HTTP backend is asked about each
			if _, err := th.Begin(t.Context(), "device", at("192.0.2.1"), "old"); err != nil {
				t.Fatal(err)
			}
		}

		took, err := try(t, th, "device", "192.0.2.1", true)
		wantTook(t, "the new password", took, 0, err)
	})
}

// Concurrent valid logins of one user are neither delayed nor refused.
func TestConcurrentValidLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{})
		begun := time.Now()
		var in atomic.Int64
		for range 1000 {
			go func() {
				if _, err := try(t, th, "u", "192.0.2.1", true); err == nil {
					in.Add(1)
				}
			}()
		}

		synctest.Wait()
		if in.Load() != 1000 || time.Since(begun) != 0 {
			t.Errorf("%d are in after %v", in.Load(), time.Since(begun))
		}
	})
}

// Guessing a user's password from other addresses does not lock that user out.
func TestGuessingDoesNotLockOutUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{})
		for i := range 1000 {
			go func() { _, _ = try(t, th, "u", fmt.Sprintf("10.0.%d.%d", i/250, i%250), false) }()
		}
		time.Sleep(10 * time.Second)
		took, err := try(t, th, "u", "192.0.2.1", true)

		wantTook(t, "from a new address", took, userDelay, err)
		took, err = try(t, th, "u", "192.0.2.1", true)
		wantTook(t, "from one where he was", took, 0, err)
	})
}

// Canceled attempts leave the queues, and remembered failures are bounded.
func TestThrottleIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{Entries: 100})
		ctx, cancel := context.WithCancel(t.Context())
		for i := range 100 {
			go func() {
				if a, err := th.Begin(ctx, "u", at(fmt.Sprintf("10.0.0.%d", i/10))); err == nil {
					a.Fail(ctx)
				}
			}()
		}

		synctest.Wait()
		cancel()
		synctest.Wait()
		if n := th.Stats().Waiting.Load(); n != 0 {
			t.Errorf("%d wait after their end", n)
		}

		for i := range 1000 {
			a, err := th.Begin(t.Context(), fmt.Sprint(i), at(fmt.Sprintf("10.1.%d.%d", i/250, i%250)), "password")
			if err != nil {
				t.Fatal(err)
			}
			a.Fail(ctx)
			if a, err = th.Begin(t.Context(), fmt.Sprint("right", i), at("192.0.2.1")); err == nil {
				a.Succeed()
			}
		}

		for name, n := range map[string]int{
			"pairs":     len(th.pairs.now) + len(th.pairs.before),
			"users":     len(th.users.now) + len(th.users.before),
			"known":     len(th.known.now) + len(th.known.before),
			"passwords": len(th.wrong.now) + len(th.wrong.before),
		} {
			if n > 100 {
				t.Errorf("%d %s are remembered", n, name)
			}
		}
	})
}

func TestClientAddr(t *testing.T) {
	for _, tc := range [][2]string{
		{"1.2.3.4", "1.2.3.4"},
		{"::ffff:1.2.3.4", "1.2.3.4"},
		{"2001:db8::1:2", "2001:db8::"},
		{"::1", "::"},
	} {
		if got := ClientAddr(at(tc[0])).String(); got != tc[1] {
			t.Errorf("%s: %s", tc[0], got)
		}
	}

	near, far := net.Pipe()
	defer near.Close()
	defer far.Close()
	if ClientAddr(near.RemoteAddr()).IsValid() || ClientAddr(nil).IsValid() {
		t.Error("a pipe has an address")
	}
}

func BenchmarkRightLogin(b *testing.B) {
	th := NewThrottle(ThrottleLimits{})
	addr := at("192.0.2.1")
	for b.Loop() {
		a, err := th.Begin(b.Context(), "u", addr)
		if err != nil {
			b.Fatal(err)
		}
		a.Succeed()
	}
}

// retry makes a failing attempt with a password, and reports whether that was a repetition.
func retry(t *testing.T, th *Throttle, user, ip, password string) (repeated bool) {
	t.Helper()
	a, err := th.Begin(t.Context(), user, at(ip), password)
	if err != nil {
		t.Fatalf("attempt of %s: got %v, want it checked", user, err)
	}
	a.Fail(t.Context())
	return a.Repeated()
}

func TestRepeatedWrongPasswordIsNoGuess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := NewThrottle(ThrottleLimits{})
		for i := range 1000 {
			begin := time.Now()
			if got, want := retry(t, th, fmt.Sprint("old", i%10), "192.0.2.1", "pw"), i >= 10; got != want {
				t.Fatalf("attempt %d: got repeated = %t, want %t", i, got, want)
			}
			wantTook(t, "a refusal", time.Since(begin), time.Second, nil)
		}

		took, err := try(t, th, "valid", "192.0.2.1", true)
		wantTook(t, "a valid login from that address", took, 0, err)
		if retry(t, th, "old0", "192.0.2.1", "other") || retry(t, th, "old0", "192.0.2.2", "pw") {
			t.Error("another password or address is a repetition, want a guess")
		}
	})
}
