package store

import "github.com/trivium-mq/trivium/kernel"

// namer is the publisher that uses deduplication IDs. It repeats messages regardless of
// their outcome, so they may be stored out of token order.
const namer = 4

// publishNamed publishes a new message with an ID or repeats a recent one.
// checkPartition verifies that none is stored twice and no confirmed one is lost.
func (m *model) publishNamed(parts []PartitionID) {
	var s *sent
	if n := len(m.named); n > 0 && m.h.rng.Intn(3) > 0 {
		s = m.named[max(0, n-1-m.h.rng.Intn(8))]
	}
	switch {
	case s == nil:
		s = m.newSent(namer, parts)
		m.named = append(m.named, s)
	case !s.answered:
		m.h.seen.beside++
	default:
		m.h.seen.repeats++
	}

	var id kernel.DedupID
	id[0], id[1], id[2] = byte(s.token), byte(s.token>>8), 1
	to := &namedOutcome{m: m, s: s}
	if err := m.h.g.AppendIdempotent(m.h.g.Targets(s.parts...),
		numbered(s.token), kernel.IdempotencyKey{ID: id}, to, 0); err != nil {
		to.Completed(0, kernel.Result{Offset: -1, Err: err})
	}
}

// namedOutcome is the completion of one attempt to publish a message with an ID. The
// message must be stored if any attempt was confirmed, and may be stored otherwise.
type namedOutcome struct {
	m    *model
	s    *sent
	told bool
}

// Completed implements kernel.Completion.
func (o *namedOutcome) Completed(_ uint64, res kernel.Result) {
	if o.told {
		o.m.h.failf("publish of record %d completed twice", o.s.token)
	}
	o.told = true
	o.m.h.note(int(o.s.token), int(res.Offset), int(kernel.CodeOf(res.Err)))
	switch {
	case res.Err == nil:
		o.s.answered, o.s.result = true, kernel.Result{Offset: -1}
	case !o.s.answered:
		o.s.answered = true
		o.s.result = kernel.Result{Offset: -1, Err: kernel.NewError(kernel.CodeUnknown, "%v", res.Err)}
	}
}

// Flush implements kernel.Completion.
func (o *namedOutcome) Flush() {}
