package publish

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// settleTime is the longest that Settle waits. It exceeds the time that an append waits for a
// leader, or for the end of an unreachable process.
const settleTime = rpc.Timeout + 5*time.Second

// sink wraps a publisher's Completion so that Close can stop the callbacks. It counts
// outcomes for Settle.
type sink struct {
	confirms bool          // the publisher has or had a Completion
	done     atomic.Uint64 // outcomes so far
	waiting  atomic.Bool   // Settle is waiting
	wake     chan struct{} // capacity 1

	// confirmed counts successful outcomes, once a publish has asked for confirms.
	confirmed atomic.Pointer[atomic.Uint64]

	mu        sync.Mutex
	to        kernel.Completion // nil once closed
	succeeded uint64            // outcomes without error since the last Flush
}

func newSink(to kernel.Completion) *sink {
	return &sink{confirms: to != nil, to: to, wake: make(chan struct{}, 1)}
}

// Completed implements kernel.Completion.
func (s *sink) Completed(token uint64, res kernel.Result) {
	if s.confirms {
		s.mu.Lock()
		if s.to != nil {
			s.to.Completed(token, res)
		}
		if res.Err == nil {
			s.succeeded++
		}
		s.mu.Unlock()
	}
	s.done.Add(1)
}

// Flush implements kernel.Completion.
func (s *sink) Flush() {
	if s.confirms {
		s.mu.Lock()
		if total := s.confirmed.Load(); total != nil {
			total.Add(s.succeeded)
		}
		s.succeeded = 0
		if s.to != nil {
			s.to.Flush()
		}
		s.mu.Unlock()
	}
	if s.waiting.Load() {
		wakeup.Signal(s.wake)
	}
}

// await waits for n outcomes. They arrive even after the connection closes.
func (s *sink) await(ctx context.Context, n uint64) error {
	if s.done.Load() >= n {
		return nil
	}

	// Set the flag first, so that an outcome the loop misses sends a wakeup.
	s.waiting.Store(true)
	defer s.waiting.Store(false)

	timer := time.NewTimer(settleTime)
	defer timer.Stop()

	for s.done.Load() < n {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			return kernel.NewError(kernel.CodeUnavailable, "earlier publishes are not stored yet")
		}
	}
	return nil
}

func (s *sink) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.to = nil
}

// matchedSink is the sink of a publish that has a recipient besides its appends, so that it is never Unmatched.
type matchedSink struct{ *sink }

// Completed implements kernel.Completion.
func (s matchedSink) Completed(token uint64, res kernel.Result) {
	res.Unmatched = false
	s.sink.Completed(token, res)
}

// callback is a kernel.Completion for one outcome. It is used by pointer, because the store compares
// completions and keeps them in maps, which panics for a function.
type callback struct{ call func(kernel.Result) }

// Completed implements kernel.Completion.
func (c *callback) Completed(_ uint64, res kernel.Result) { c.call(res) }

// Flush implements kernel.Completion.
func (*callback) Flush() {}

// joint collects the outcomes of a publish with several parts, and reports one outcome after the last part. A part is
// an append to a data group, or a delivery to subscribers on other nodes.
//
// A joint starts with one pending part, which the source of the publish releases after it has started all real parts.
// The outcome is Unmatched if that of every inbox is (see inboxOutcome), or without inboxes that of every append.
type joint struct {
	to         kernel.Completion
	token      uint64
	qos2       bool
	deciding   int                // the parts that make the outcome Unmatched if all of them are
	barrier    *transient.Barrier // not nil for a retained message
	generation uint64

	mu        sync.Mutex
	pending   int
	unmatched int             // parts whose outcome is Unmatched
	stored    bool            // an append has succeeded
	err       error           // of the appends that failed
	results   []kernel.Result // if not nil, gets the outcome of each append at its token
}

// Hold implements transient.Receipt. It also precedes each append.
func (j *joint) Hold() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pending++
}

// Release implements transient.Receipt.
func (j *joint) Release() {
	j.mu.Lock()
	if j.finishPartAndUnlock() {
		j.to.Flush()
	}
}

// Completed implements kernel.Completion.
func (j *joint) Completed(token uint64, res kernel.Result) {
	j.mu.Lock()
	if j.results != nil {
		j.results[token] = res
	}
	if res.Unmatched {
		j.unmatched++
	}
	if res.Err == nil {
		j.stored = true
	} else if j.err == nil || severity(res.Err) > severity(j.err) {
		j.err = res.Err
	}
	j.finishPartAndUnlock()
}

// Flush implements kernel.Completion.
func (j *joint) Flush() { j.to.Flush() }

// finishPartAndUnlock unlocks j.mu and reports the outcome if no part is left.
func (j *joint) finishPartAndUnlock() (last bool) {
	j.pending--
	pending := j.pending
	err := j.err
	stored := j.stored
	unmatched := j.deciding > 0 && j.unmatched == j.deciding
	j.mu.Unlock()

	if pending > 0 {
		return false
	}
	if err != nil && stored && j.qos2 && kernel.CodeOf(err) != kernel.CodeFenced {
		err = partlyStored(err)
	}
	if j.barrier != nil {
		j.barrier.End(j.generation)
	}
	j.to.Completed(j.token, kernel.Result{Offset: -1, Err: err, Unmatched: unmatched})
	return true
}

// severity ranks the errors of a publish's appends. The error with the highest rank becomes the outcome of the publish.
func severity(err error) int {
	return slices.Index([]kernel.Code{kernel.CodeUnknown, kernel.CodeFenced}, kernel.CodeOf(err))
}

// partlyStored is the outcome of a publish that the client must repeat to complete it.
func partlyStored(cause error) error {
	return kernel.NewError(kernel.CodeUnknown, "the message was stored in only some of its topics: %v", cause)
}

// Rejected reports whether an append failed because a queue is full or the message too large for it.
func Rejected(err error) bool {
	return errors.Is(err, kernel.ErrQueueFull) || kernel.CodeOf(err) == kernel.CodeTooLarge
}
