package placement

import (
	"github.com/trivium-mq/trivium/kernel"
)

// pending is a publish awaiting its completion.
type pending struct {
	done  kernel.Completion
	token uint64
	batch int32 // index of its batch in the entry
	delta int32 // index of its record in the batch
}

// batchResult is the result of applying one batch.
type batchResult struct {
	base int64 // offset of its first record, -1 if it has not exactly one target
	err  error
}

// commandResult is the result of applying one command.
type commandResult struct {
	ids []uint64
	err error
}

// proposal is an in-flight log entry with the callers that await its outcome.
type proposal struct {
	counter    uint64
	term       uint64 // leadership that made its settlements
	pend       []pending
	commands   []chan<- commandResult // in entry order, capacity 1; nil if not awaited
	settles    []byte                 // its settlement sections, to repeat them
	changes    []kernel.TopicID       // whose changes end with it
	bytes      int64                  // held against the in-flight budget
	guards     []guarded              // amounts held against length limits
	proposedAt int64                  // monotonic nanoseconds

	// unknown is set when Raft cannot tell the outcome. Applying any entry of a term above
	// suspect proves that this one was lost. deadline ends the wait, in nanoseconds.
	unknown  bool
	suspect  uint64
	deadline int64
	skipped  bool // an installed checkpoint may contain it

	// Set when it is resolved.
	err      error // applies to the whole entry
	outdated bool  // its commands were skipped as stale
	results  []batchResult
	answers  []commandResult
	keyed    [][]byte // keyed writes to be made before the answers go out
	index    uint64   // log index of the entry
}

// result returns the outcome of one publish.
func (f *proposal) result(p *pending) kernel.Result {
	if f.err != nil {
		return kernel.Result{Offset: -1, Err: f.err}
	}
	switch {
	case int(p.batch) < len(f.results):
	case f.outdated:
		return kernel.Result{Offset: -1, Err: errUnknown}
	default:
		return kernel.Result{Offset: -1}
	}
	r := f.results[p.batch]
	if r.err != nil || r.base < 0 {
		return kernel.Result{Offset: -1, Err: r.err}
	}
	return kernel.Result{Offset: r.base + int64(p.delta)}
}

// reset empties the proposal, keeping slices of normal size.
func (f *proposal) reset() {
	const keep = 1 << 14
	clear(f.pend) // lets go of the completions
	clear(f.commands)
	clear(f.results)
	clear(f.answers)
	clear(f.keyed)
	old := *f
	*f = proposal{commands: old.commands[:0], answers: old.answers[:0], keyed: old.keyed[:0], changes: old.changes[:0]}
	if cap(old.pend) <= keep {
		f.pend = old.pend[:0]
	}
	if cap(old.settles) <= 4*keep {
		f.settles = old.settles[:0]
	}
	if cap(old.results) <= keep {
		f.results = old.results[:0]
	}
}
