package admin

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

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
		_ = c.SetReadDeadline(time.Time{})
		if d.read != now.Add(preAuthTimeout) {
			t.Errorf("unauthenticated connection without a deadline: got %v, want preAuthTimeout", d.read.Sub(now))
		}
		c.markAuthenticated()
		if d.read != now.Add(readTimeout) {
			t.Errorf("deadline after login: got %v, want readTimeout", d.read.Sub(now))
		}
		_ = c.SetReadDeadline(now.Add(idleTimeout))
		if d.read != now.Add(idleTimeout) {
			t.Errorf("authenticated idle deadline: got %v, want idleTimeout", d.read.Sub(now))
		}
	})
}
