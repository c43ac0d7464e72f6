package store

import (
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// clock provides wall and monotonic time. Neither follows changes of the system clock,
// because TTLs depend on them.
type clock struct {
	now   func() time.Time
	start time.Time
	ahead *atomic.Int64 // wall offset in ms; nil uses the process clock
}

func newClock(now func() time.Time) clock {
	if now == nil {
		return clock{now: time.Now, start: time.Now()}
	}
	return clock{now: now, start: now(), ahead: new(atomic.Int64)}
}

// wall is milliseconds since 1970.
func (c clock) wall() int64 {
	if c.ahead == nil {
		return kernel.Millis()
	}
	return c.start.Add(c.now().Sub(c.start)).UnixMilli() + c.ahead.Load()
}

// notBefore advances wall to ms, a time already seen in the log.
func (c clock) notBefore(ms int64) {
	if c.ahead == nil {
		kernel.NotBefore(ms)
	} else if late := ms - c.wall(); late > 0 {
		c.ahead.Add(late)
	}
}

// mono is nanoseconds since the clock was made.
func (c clock) mono() int64 { return int64(c.now().Sub(c.start)) }
