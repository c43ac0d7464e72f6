package admin

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// A user holds at most one slot, leaving the other for other users. A wait ends on timeout
// or cancellation.
func TestBodyLimiterIsFair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBodyLimiter()
		first, ok := b.acquire("slow", time.Second, nil)
		if !ok {
			t.Fatal("first acquire failed")
		}
		if _, ok := b.acquire("slow", time.Second, nil); ok {
			t.Error("one user acquired both slots")
		}
		other, ok := b.acquire("other", time.Second, nil)
		if !ok {
			t.Fatal("a second user could not acquire the free slot")
		}
		cancel := make(chan struct{})
		close(cancel)
		if _, ok := b.acquire("third", time.Hour, cancel); ok {
			t.Error("acquired a third slot, want at most two")
		}
		first()
		again, ok := b.acquire("slow", time.Second, nil)
		if !ok {
			t.Fatal("a released slot could not be acquired")
		}
		again()
		other()
		if len(b.users) != 0 || len(b.slots) != 0 {
			t.Errorf("after release: got users %v and %d slots in use, want none", b.users, len(b.slots))
		}
	})
}

// deadlineConn records its read deadline.
type deadlineConn struct {
	net.Conn
	read time.Time
}

func (d *deadlineConn) SetReadDeadline(t time.Time) error { d.read = t; return nil }

// The idle timeout is 10 s before authentication and 2 minutes after.
func TestPreAuthTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d deadlineConn
		c := &clientConn{Conn: &d}
		now := time.Now()
		for ask, want := range map[time.Duration]time.Duration{idleTimeout: preAuthTimeout, time.Second: time.Second, -time.Second: -time.Second} {
			if err := c.SetReadDeadline(now.Add(ask)); err != nil || d.read != now.Add(want) {
				t.Errorf("unauthenticated deadline: got %v, want %v; error %v", d.read.Sub(now), want, err)
			}
		}
		if _ = c.SetReadDeadline(time.Time{}); d.read != now.Add(preAuthTimeout) {
			t.Errorf("unauthenticated connection without a deadline: got %v, want preAuthTimeout", d.read.Sub(now))
		}
		c.markAuthenticated()
		if d.read != now.Add(readTimeout) {
			t.Errorf("deadline after login: got %v, want readTimeout", d.read.Sub(now))
		}
		if _ = c.SetReadDeadline(now.Add(idleTimeout)); d.read != now.Add(idleTimeout) {
			t.Errorf("authenticated idle deadline: got %v, want idleTimeout", d.read.Sub(now))
		}
	})
}
