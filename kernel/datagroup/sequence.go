package datagroup

import (
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

// errSequenceBroken has CodeUnknown, so that the publisher treats it like the failure that caused it.
var errSequenceBroken = kernel.NewError(kernel.CodeUnknown, "the outcome of an earlier publish is unknown")

// Sequence keeps the order of a client that reconnects and repeats its publishes when one is not confirmed. If a queued
// append of the sequence gets no answer from a leader, the sequence is broken, and its unsent appends fail too.
// Otherwise the next leader would store them before the client's repeat of the earlier message. The zero value is ready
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
