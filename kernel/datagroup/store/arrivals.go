package store

import (
	"math"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
)

// A clock step is a backward jump of the leader's wall clock; see fsm.ClockStep. The records before a step may have
// times that lie in the future. They must not hold up the expiry and retention of later records. But if the clock was
// wrong after the step, as on a machine that starts in 1970, they must not look decades old once it is corrected.
//
// Either way those records are at least as old as the step. The step's age is measured with the monotonic clock, which
// no correction changes. A record counts as appended at its own time or at that of the step, whichever is earlier.

// arrivals tells when records count as appended. Times are Unix milliseconds. It is safe for concurrent use.
type arrivals struct {
	clock clock

	mu    sync.Mutex
	steps map[[2]int64]int64 // monotonic time in ms of each step, by its Before and After
}

// latest returns the latest time at which the records before a step count as appended.
func (a *arrivals) latest(s fsm.ClockStep) int64 {
	now, mono := a.clock.wall(), time.Duration(a.clock.mono()).Milliseconds()
	a.mu.Lock()
	defer a.mu.Unlock()

	key := [2]int64{s.Before, s.After}
	at, known := a.steps[key]
	if !known {
		// The step may precede this process. If the clock is now nearer to s.Before than to s.After, the step may have
		// been undone, and its age is unknown.
		at = mono
		if now > s.After && now-s.After < s.Before-now {
			at -= now - s.After
		}
		if a.steps == nil {
			a.steps = make(map[[2]int64]int64)
		}
		a.steps[key] = at
	}
	return min(s.Before, now-(mono-at))
}

// boundary finds the first record of a partition that counts as appended at or after time. It calls
// log.Partition.AppendBoundary for each range between clock steps, because append times rise only within such a range.
func (a *arrivals) boundary(p *fsm.Partition, time int64) (log.AppendBoundary, error) {
	end := p.Log.End() // read first, so that all steps below it are visible
	var from int64
	for _, s := range p.ClockSteps() {
		if s.Offset <= p.Log.Start() || a.latest(s) < time {
			from = s.Offset
			continue
		}
		if s.Merged {
			return log.AppendBoundary{Offset: max(from, p.Log.Start()), Next: time}, nil
		}

		b, err := p.Log.AppendBoundary(time, from, s.Offset)
		if err != nil || b.Offset < s.Offset {
			return b, err
		}
		from = s.Offset
	}
	return p.Log.AppendBoundary(time, from, max(from, end))
}

// at returns the time at which the record at offset counts as appended. It corrects fsm.TimeIndex.At for clock steps.
func (a *arrivals) at(p *fsm.Partition, offset int64) int64 {
	at := p.Arrivals.At(offset)
	if steps := stepsAfter(p, offset); len(steps) > 0 && at >= earliestAfter(steps) {
		return a.latest(steps[0])
	}
	return at
}

// before returns the offset below which all records count as appended by time. It corrects fsm.TimeIndex.Before for
// clock steps.
func (a *arrivals) before(p *fsm.Partition, time int64) int64 {
	below := p.Arrivals.Before(time)
	steps := p.ClockSteps()
	var from int64
	for i, s := range steps {
		if a.latest(s) > time {
			exact := p.Arrivals.Before(earliestAfter(steps[i:]) - 1)
			if exact < s.Offset {
				return min(below, max(from, exact))
			}
		}
		from = s.Offset
	}
	return below
}

// stepsAfter returns the clock steps that follow a record.
func stepsAfter(p *fsm.Partition, offset int64) []fsm.ClockStep {
	steps := p.ClockSteps()
	for len(steps) > 0 && steps[0].Offset <= offset {
		steps = steps[1:]
	}
	return steps
}

// earliestAfter returns the earliest time that one of the steps has set. The time index has lost the later times of the
// records before those steps.
func earliestAfter(steps []fsm.ClockStep) int64 {
	earliest := int64(math.MaxInt64)
	for _, s := range steps {
		earliest = min(earliest, s.After)
	}
	return earliest
}

// StepAfter returns the earliest time, in Unix milliseconds, to which the clock was set back after the
// record at offset was appended, or math.MaxInt64 if it was not.
func (p *Partition) StepAfter(offset int64) int64 {
	return earliestAfter(stepsAfter(&p.p.Partition, offset))
}
