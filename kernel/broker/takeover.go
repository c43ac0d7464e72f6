package broker

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/trivium-mq/trivium/kernel"
)

// Two clients with one id take the session from each other for ever, each as fast as
// it reconnects. So a session that has been taken over takeoverBurst times, and
// again more often than Limits.Takeovers a minute, lets the next connection wait, and
// refuses it when that would take longer than takeoverWait.
const takeoverBurst = 10

// turns are the takeovers that a session is good for.
type turns struct {
	limiter *rate.Limiter // nil until the first takeover
}

// take uses one and returns how long it has to be waited for; ok is false, and
// nothing used, if that is longer than most.
func (t *turns) take(perMinute int, now time.Time, most time.Duration) (wait time.Duration, ok bool) {
	if t.limiter == nil {
		t.limiter = rate.NewLimiter(rate.Limit(perMinute)/60, takeoverBurst)
	}
	r := t.limiter.ReserveN(now, 1)
	if wait = r.DelayFrom(now); wait > most {
		r.CancelAt(now)
		return 0, false
	}
	return wait, true
}

// awaitTurn waits until a connection may take over a session. The session is not
// locked.
func (c *Conn) awaitTurn(ctx context.Context, e *sessionEntry) error {
	e.mu.Lock()
	wait, ok := e.turns.take(c.b.limits.Takeovers, c.b.now(), takeoverWait)
	e.mu.Unlock()
	if !ok {
		return kernel.Errorf(kernel.CodeLimit, "session", e.id, "it is taken over too often: several clients seem to use the same client id")
	}
	if wait == 0 {
		return nil
	}
	limit := time.NewTimer(wait)
	defer limit.Stop()
	select {
	case <-limit.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.stop:
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the connection is closed")
	}
}
