package datagroup

import (
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

// errSequenceBroken has CodeUnknown, so that the publisher treats it like the failure that caused it.
var errSequenceBroken = kernel.NewError(kernel.CodeUnknown, "the outcome of an earlier publish is unknown")

// Sequence ties together the appends of a client that reconnects and repeats them in order if one
// gets no answer from a leader. Once that has happened to a queued append, those that were not sent
// yet fail too, because the next leader would store them before the repeat. The zero value is ready
// to use. It is safe for concurrent use.
type Sequence struct{ broken atomic.Bool }

// isBroken reports whether an append got no answer. s may be nil.
func (s *Sequence) isBroken() bool { return s != nil && s.broken.Load() }

// record notes the outcome of an append. s may be nil.
func (s *Sequence) record(err error) {
	if s != nil && err != nil && kernel.UnavailableOrUnknown(err) {
		s.broken.Store(true)
	}
}
