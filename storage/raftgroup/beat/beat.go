// Package beat coalesces periodic timers by aligning them to multiples of their period on
// the wall clock. On an idle node the cost is in waking threads and the runtime monitor,
// not in the work, so many timers firing together cost little more than one.
package beat

import (
	"sync"
	"time"
)

// late divides the period to give the time after a tick that still counts as that tick.
const late = 5 // a fifth

// next returns the time until the next aligned tick, in (0, period].
func next(now time.Time, period time.Duration) time.Duration {
	return period - time.Duration(now.UnixNano()%int64(period))
}

// Hold returns how long periodic work that is not urgent should wait to coincide with the
// next aligned tick. The result is less than a period, and 0 shortly after a tick. A clock
// adjustment shifts the ticks but never lengthens the wait.
func Hold(now time.Time, period time.Duration) time.Duration {
	if d := next(now, period); d < period-period/late {
		return d
	}
	return 0
}

// Ticker ticks at aligned multiples of a period. Like [time.Ticker], it drops ticks for a
// slow receiver.
type Ticker struct {
	C <-chan time.Time

	c      chan time.Time
	period time.Duration

	mu    sync.Mutex
	timer *time.Timer // nil = stopped
}

// NewTicker starts a ticker. The first tick comes within one and a half periods.
func NewTicker(period time.Duration) *Ticker {
	t := &Ticker{c: make(chan time.Time, 1), period: period}
	t.C = t.c
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(t.pause(time.Now()), t.tick)
	return t
}

// pause returns the time until the next tick. Clock slewing can fire a timer just before
// its aligned time, and that tick must not fire twice.
func (t *Ticker) pause(now time.Time) time.Duration {
	d := next(now, t.period)
	if d < t.period/2 {
		d += t.period
	}
	return d
}

func (t *Ticker) tick() {
	now := time.Now()
	select {
	case t.c <- now:
	default:
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Reset(t.pause(now))
	}
}

// Stop stops the ticker. It does not close C.
func (t *Ticker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}
