package store

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// clock provides wall and monotonic time.
type clock struct {
	now   func() time.Time
	start time.Time
	step  func() time.Duration // see Config.ClockStep; may be nil
}

func newClock(now func() time.Time, step func() time.Duration) clock {
	if now == nil {
		now = time.Now
	}
	return clock{now: now, start: now(), step: step}
}

// wall returns the corrected time in Unix milliseconds, like kernel.Millis.
func (c clock) wall() int64 {
	now := kernel.Corrected(c.now())
	if c.step != nil {
		now = now.Add(c.step())
	}
	return now.UnixMilli()
}

// mono returns the monotonic time in nanoseconds since the clock was created.
func (c clock) mono() int64 { return int64(c.now().Sub(c.start)) }

// logClockStep proposes an entry if this replica leads and its clock is behind the log. An idle group would otherwise
// not learn that the clock was set back.
func (rep *Replica) logClockStep() {
	term := rep.leading.Load()
	if term != 0 && rep.clock.wall() < rep.fsm.Time()-kernel.ClockTolerance.Milliseconds() {
		_, _ = rep.prop.commandIn(term, fsm.BarrierCommand()) // the next tick repeats it
	}
}
