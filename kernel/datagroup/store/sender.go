package store

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

var errSenderClosed = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "an earlier append of this sender was not applied"}

// Sender is the kernel.Completion of the numbered appends that one node makes over one stream. An append
// whose Completion is a Sender, and whose token is its number, is logged with that number. A later
// leader can then tell the node which appends were applied, so that it sends only the others again.
//
// Numbers are above 0, rise by one with each append, and are never used twice for one ID. If an append returns an error,
// the caller must pass that error to Completed before it makes the next append. The appends that are applied are a
// prefix of those made: after an outcome with CodeUnavailable, CodeUnknown or CodePressure, later ones fail with
// CodeUnavailable.
//
// It is safe for concurrent use.
type Sender struct {
	rep  *Replica
	id   uint64
	term uint64
	done kernel.Completion
	last atomic.Uint64 // highest number in an entry; written under proposer.mu

	// proposer.mu guards these.
	closed   bool
	floor    uint64
	unlogged []entry.Outcome // of numbers above last that completed without an entry
}

// NewSender returns a sender whose first append has the number first. Its appends fail unless the
// replica leads in term. done gets their outcomes. The previous Sender with that ID must be closed.
func NewSender(rep *Replica, term, id, first uint64, done kernel.Completion) *Sender {
	s := &Sender{rep: rep, id: id, term: term, done: done, floor: first}
	s.last.Store(first - 1)
	return s
}

// Recall returns the outcomes of the applied appends of earlier Senders with this ID, from the number
// from on. The appends after those are not applied and never will be. It costs a commit, and must
// precede the first append. The offset of a single record is -1.
func (s *Sender) Recall(ctx context.Context, from uint64) ([]kernel.Result, error) {
	applied, err := s.rep.prop.commandIn(s.term, fsm.BarrierCommand())
	if err != nil {
		return nil, err
	}
	if _, err := result(ctx, applied); err != nil {
		return nil, err
	}
	return s.rep.fsm.SenderOutcomes(s.id, from, s.last.Load()+1), nil
}

// Forget reports that the node will not ask for the outcomes below floor.
func (s *Sender) Forget(floor uint64) {
	p := s.rep.prop
	p.mu.Lock()
	defer p.mu.Unlock()
	s.floor = max(s.floor, floor)
	s.unlogged = slices.DeleteFunc(s.unlogged, func(o entry.Outcome) bool { return o.First+o.Count <= floor })
}

// Close makes later appends fail. Earlier ones still get their outcomes.
func (s *Sender) Close() {
	p := s.rep.prop
	p.mu.Lock()
	defer p.mu.Unlock()
	s.closed = true
}

// Completed implements kernel.Completion.
func (s *Sender) Completed(number uint64, res kernel.Result) {
	switch {
	case res.Err != nil && (kernel.UnavailableOrUnknown(res.Err) || kernel.CodeOf(res.Err) == kernel.CodePressure):
		s.Close()
	case number > s.last.Load():
		p := s.rep.prop
		p.mu.Lock()
		s.unlogged = addOutcome(s.unlogged, entry.Outcome{First: number, Count: 1, Result: res})
		p.mu.Unlock()
	}
	s.done.Completed(number, res)
}

// Flush implements kernel.Completion.
func (s *Sender) Flush() { s.done.Flush() }

// addOutcome appends o to list, or extends the last element by it.
func addOutcome(list []entry.Outcome, o entry.Outcome) []entry.Outcome {
	if n := len(list); n > 0 && o.Batch == 0 {
		last := &list[n-1]
		if last.Batch == 0 && last.First+last.Count == o.First && last.Result == o.Result {
			last.Count += o.Count
			return list
		}
	}
	return append(list, o)
}

// Amended is a Completion that replaces the success of an append by an outcome that is known before
// the append is made. Unlike other wrappers, it keeps the appends of a Sender numbered.
type Amended struct {
	To        kernel.Completion
	Err       error
	Unmatched bool
}

// Completed implements kernel.Completion.
func (a *Amended) Completed(token uint64, res kernel.Result) {
	if res.Err == nil {
		res = a.result()
	}
	a.To.Completed(token, res)
}

// Flush implements kernel.Completion.
func (a *Amended) Flush() { a.To.Flush() }

func (a *Amended) result() kernel.Result {
	return kernel.Result{Offset: -1, Err: a.Err, Unmatched: a.Unmatched}
}

// senderOf returns the Sender behind done and the amendment of its outcome. Either may be nil.
func senderOf(done kernel.Completion) (_ *Sender, amended *Amended) {
	for {
		switch c := done.(type) {
		case *Sender:
			return c, amended
		case *Amended:
			done, amended = c.To, c
		default:
			return nil, nil
		}
	}
}

// admitAppend calls admit, but first refuses the append of a Sender that is closed or belongs to another term. The
// caller holds mu.
func (p *proposer) admitAppend(done kernel.Completion, usesReserve bool) error {
	if s, _ := senderOf(done); s != nil && p.term != 0 && (s.closed || s.term != p.term) {
		return errSenderClosed
	}
	return p.admit(usesReserve)
}

// senderSection is the section of one Sender in a pending entry.
type senderSection struct {
	entry.Appends
	sender *Sender
}

// number logs an append's number if done is a Sender. b is its batch, or nil. The caller holds
// proposer.mu.
func (e *pendingEntry) number(done kernel.Completion, number uint64, b *batch) {
	s, amended := senderOf(done)
	if s == nil {
		return
	}
	first := s.last.Load() + 1
	s.last.Store(number)
	at := slices.IndexFunc(e.senders, func(section senderSection) bool { return section.sender == s })
	if at < 0 {
		at = len(e.senders)
		e.senders = append(e.senders, senderSection{entry.Appends{Sender: s.id, First: first}, s})
	}
	section := &e.senders[at]
	section.Last = number
	section.Floor = s.floor
	if first < number {
		section.addSkipped(max(first, s.floor), number)
	}

	o := entry.Outcome{First: number, Count: 1, Result: kernel.Result{Offset: -1}}
	if amended != nil {
		o.Result = amended.result()
	}
	if b != nil && (len(b.raw) > 0 || b.key.Session != "") {
		o.Batch = uint64(b.index) + 1
	}
	if amended != nil || o.Batch != 0 {
		section.Outcomes = addOutcome(section.Outcomes, o)
	}
}

// addSkipped logs the outcomes of the numbers from first up to, but not including, end, which are in no
// entry. They would otherwise count as stored.
func (section *senderSection) addSkipped(first, end uint64) {
	s := section.sender
	var known uint64
	at := len(section.Outcomes)
	s.unlogged = slices.DeleteFunc(s.unlogged, func(o entry.Outcome) bool {
		if o.First >= end { // it has overtaken appends that waited for their topics
			return false
		}
		if o.First+o.Count > first {
			known += o.First + o.Count - max(o.First, first)
			section.Outcomes = append(section.Outcomes, o)
		}
		return true
	})

	if first+known < end { // an append that was divided into several has no number in the log
		unknown := entry.Outcome{First: first, Count: end - first, Result: kernel.Result{Offset: -1, Err: errUnknown}}
		section.Outcomes = slices.Insert(section.Outcomes, at, unknown)
	}
}
