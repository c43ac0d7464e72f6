package delay

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/delay/envelope"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/record"
)

// A level is trimmed only at its head. The messages of a deleted or purged queue would therefore use the tenant's quota
// and the disk for as long as a message for another queue waits ahead of them, which can be 30 days.
//
// After such a change, a sweep reads the levels. Where obsolete messages make up enough of a level's beginning, it sets
// level.sweptEnd behind them. The ordinary rounds then discard them, and move the messages between them to the levels
// that fit their due times. A sweep itself changes nothing in the log, so a new leader simply starts another.

const (
	// A sweep moves at most maxMovedPerFreed bytes of waiting messages for each byte that it discards.
	maxMovedPerFreed = 4
	// After each read, a sweep pauses for sweepRest times as long as the read took.
	sweepRest = 9
)

// firstSweptLevel is the level of one minute. The shorter ones empty themselves soon enough.
var firstSweptLevel = slices.Index(routing.DelayLevels, time.Minute.Milliseconds())

// sweep is the progress of one pass over a tenant's levels.
type sweep struct {
	levels   []level   // those that are still to be read, beginning with the current one
	resumeAt time.Time // the end of the pause
	duty     kernel.DutyCycle

	// These describe the current level.
	next, end      int64 // the offsets that are still to be read
	obsolete, live int   // the bytes that were read
}

// sweepSome continues the sweep, or begins one that was requested. It returns the time until its next step. ok is false
// if no sweep is running.
func (d *delayer) sweepSome() (wait time.Duration, ok bool) {
	sw := &d.sweep
	if len(sw.levels) == 0 {
		if _, isRequested := d.s.sweeps.LoadAndDelete(d.t.Name()); !isRequested {
			return 0, false
		}
		sw.begin(d.levels[firstSweptLevel:])
	}

	began := time.Now()
	if began.Before(sw.resumeAt) {
		return sw.resumeAt.Sub(began), true
	}

	for len(sw.levels) > 0 {
		l := &sw.levels[0]
		sw.next = max(sw.next, l.next)
		if sw.next >= sw.end {
			sw.begin(sw.levels[1:])
			continue
		}

		wait = maxSleep
		if d.sweepLevel(l) == nil { // an unreadable message is waited for; the rounds report it when it is due to move
			wait = sw.duty.Pause(time.Since(began), sweepRest)
		}
		sw.resumeAt = time.Now().Add(wait)
		return wait, true
	}
	return 0, false
}

// begin makes the first of some levels the current one. The list may be empty.
func (sw *sweep) begin(levels []level) {
	*sw = sweep{levels: levels, resumeAt: sw.resumeAt, duty: sw.duty}
	if len(levels) > 0 {
		sw.next, sw.end = levels[0].bounds()
	}
}

// sweepLevel examines the next messages of the sweep's current level.
func (d *delayer) sweepLevel(l *level) error {
	sw := &d.sweep
	run, err := l.part.ReadUncached(sw.next, roundBytes, nil)
	if err != nil {
		return err
	}
	if len(run) == 0 { // the messages before the end are lost
		sw.next = sw.end
	}

	for len(run) > 0 {
		batch, rest, err := kernel.SplitBatch(run)
		if err != nil {
			return err
		}
		run = rest

		var it record.Iter
		_ = it.Reset(batch, nil) // a round discards a batch that cannot be decoded
		for it.SkipTo(sw.next); it.Next(); {
			v := it.View()
			if !d.isObsolete(v) {
				sw.live += v.Size
				continue
			}

			sw.obsolete += v.Size
			if sw.live <= maxMovedPerFreed*sw.obsolete {
				l.sweptEnd = max(l.sweptEnd, v.Offset+1)
			}
		}
		sw.next = max(sw.next, batch.LastOffset()+1)
	}
	return nil
}

func (d *delayer) isObsolete(v *kernel.View) bool {
	e, ok := envelope.Read(v)
	if ok {
		_, ok = d.obsolete(&e)
	}
	return ok
}
