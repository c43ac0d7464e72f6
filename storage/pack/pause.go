package pack

import "sync/atomic"

// maxPause is the most attempts that a Pause leaves out in a row.
const maxPause = 32

// Pause makes bytes that do not shrink cost almost nothing. It belongs to one source of bytes, such as a topic. After each
// failure it leaves out twice as many attempts as after the one before, so one image among JSON messages costs one attempt.
//
// The zero value is ready to use. It is safe for concurrent use, but its counts are then approximate.
type Pause struct {
	left   atomic.Int32 // attempts still to leave out
	length atomic.Int32 // of the last pause; 0 after a success
}

// Skip reports whether to leave out the next attempt, and counts it if so.
func (p *Pause) Skip() bool {
	if p.left.Load() <= 0 {
		return false
	}
	p.left.Add(-1)
	return true
}

// Note records the outcome of an attempt.
func (p *Pause) Note(shrunk bool) {
	length := int32(0)
	if !shrunk {
		length = min(max(2*p.length.Load(), 1), maxPause)
	}
	p.length.Store(length)
	p.left.Store(length)
}
