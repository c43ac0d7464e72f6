package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
)

// The log time is the time in the header of the last applied entry. It ignores a decrease within kernel.ClockTolerance,
// such as the clocks of two leaders may show. A larger decrease is a clock step: the log time follows it, so that the
// records after a correction have the right time.
//
// The state machine cannot know whether the time before a step was wrong or the time after it. It
// therefore changes no record's time, and only notes in each partition where the step is. The append
// times ascend between two steps. The leader decides what a step means for expiry and retention.

// maxClockSteps limits the steps that a partition remembers.
const maxClockSteps = 16

// ClockStep is a place in a partition at which the log time went back. Times are Unix milliseconds.
type ClockStep struct {
	Offset        int64 // of the first record after it
	Before, After int64 // the log time on either side
	// Merged is set if it stands for several steps. The append times since the previous step are then in
	// no order, and Before is the latest of them.
	Merged bool
}

// ClockSteps returns the steps between the partition's records, by offset. A step is visible before the
// records that follow it. The caller must not modify the result.
func (p *Partition) ClockSteps() []ClockStep {
	if steps := p.clockSteps.Load(); steps != nil {
		return *steps
	}
	return nil
}

// Time returns the log time in Unix milliseconds. It does not block.
func (m *Machine) Time() int64 { return m.sharedTime.Load() }

// advanceTime applies the time of an entry.
func (m *Machine) advanceTime(now int64) {
	if now >= m.time-kernel.ClockTolerance.Milliseconds() {
		m.setTime(max(m.time, now))
		return
	}

	ids := make([]PartitionID, 0, len(m.parts))
	for id := range m.parts {
		ids = append(ids, id)
	}
	slices.Sort(ids)

	for _, id := range ids {
		p := m.parts[id]
		p.addClockStep(m.time, now)
		if p.hasTTL() {
			p.Arrivals.limit(now)
		}
		m.touch(p) // its deadlines have changed
	}

	m.DedupIDs.Limit(now)
	m.setTime(now)
}

func (m *Machine) setTime(now int64) {
	m.time = now
	m.sharedTime.Store(now)
}

// addClockStep notes a step at the end of the partition.
func (p *Partition) addClockStep(before, after int64) {
	step := ClockStep{Offset: p.Log.End(), Before: before, After: after}
	if step.Offset == p.Log.Start() {
		return
	}

	steps := slices.Clone(p.ClockSteps())
	if n := len(steps); n > 0 && (steps[n-1].Offset == step.Offset || n == maxClockSteps) {
		last := steps[n-1]
		step.Before = max(before, last.Before)
		step.After = min(after, last.After)
		step.Merged = last.Merged || last.Offset < step.Offset
		steps = steps[:n-1]
	}
	steps = append(steps, step)
	p.clockSteps.Store(&steps)
}

func appendClockSteps(dst []byte, steps []ClockStep) []byte {
	for _, s := range steps {
		var merged uint64
		if s.Merged {
			merged = 1
		}
		dst = binary.AppendUvarint(dst, uint64(s.Offset))
		dst = binary.AppendVarint(dst, s.Before)
		dst = binary.AppendVarint(dst, s.After)
		dst = binary.AppendUvarint(dst, merged)
	}
	return dst
}

// decodeClockSteps reads the result of appendClockSteps up to the end of d.
func (p *Partition) decodeClockSteps(d *entry.Decoder) {
	var steps []ClockStep
	for len(d.B) > 0 && d.Err() == nil && len(steps) < maxClockSteps {
		steps = append(steps, ClockStep{Offset: d.Offset(), Before: d.Int(), After: d.Int(), Merged: d.UpTo(1) == 1})
	}
	if steps != nil {
		p.clockSteps.Store(&steps)
	}
}

// trimClockSteps drops the steps that no record precedes. The last such step stays while the partition has records,
// because their segment may also hold deleted records from before the step, which a search must skip.
func (p *Partition) trimClockSteps() {
	steps, start := p.ClockSteps(), p.Log.Start()
	drop := 0
	for drop+1 < len(steps) && steps[drop+1].Offset <= start {
		drop++
	}
	if start == p.Log.End() {
		drop = len(steps)
	}

	if drop > 0 {
		p.clockSteps.Store(new(steps[drop:]))
	}
}
