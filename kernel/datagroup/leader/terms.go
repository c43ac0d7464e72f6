package leader

import (
	"context"
	"iter"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

// TermConfig describes what a service does during each term in which this node leads a data group.
type TermConfig[T any] struct {
	// InMemory includes the process's in-memory group, which has no key-value state.
	InMemory bool
	// Open returns the state of a term. It is called before the leader serves, in the order in which
	// the services were created, and must return quickly. The store then shows all writes of earlier
	// terms. ctx ends with the term or with Terms.Close.
	Open func(ctx context.Context, l *Leader) T
	// Run does the background work of a term, and must return once ctx has ended. It starts when
	// Terms.At returns the state. It may be nil.
	Run func(state T)
}

// Terms holds a service's state for each data group that this node leads. It is safe for concurrent
// use, and its reads take no lock.
type Terms[T any] struct {
	cfg     TermConfig[T]
	current atomic.Pointer[map[kernel.Location]*term[T]] // immutable
	running sync.WaitGroup

	mu     sync.Mutex // orders the writes of current, and Go with Close
	closed bool
}

type term[T any] struct {
	ctx    context.Context
	cancel context.CancelFunc
	state  T
}

// NewTerms attaches a service to the leaders of h. It must be called before h leads a group.
func NewTerms[T any](h *Host, cfg TermConfig[T]) *Terms[T] {
	ts := &Terms[T]{cfg: cfg}
	ts.current.Store(&map[kernel.Location]*term[T]{})
	h.onLead = append(h.onLead, ts.begin)
	return ts
}

func (ts *Terms[T]) begin(l *Leader) {
	if l.location.IsProcess() && !ts.cfg.InMemory {
		return
	}
	t := new(term[T])
	t.ctx, t.cancel = context.WithCancel(l.ctx)
	t.state = ts.cfg.Open(t.ctx, l)

	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.closed {
		t.cancel()
		return
	}
	next := maps.Clone(*ts.current.Load())
	next[l.location] = t
	ts.current.Store(&next)
	context.AfterFunc(t.ctx, ts.forgetEnded)
	if ts.cfg.Run != nil {
		ts.running.Go(func() { ts.cfg.Run(t.state) })
	}
}

func (ts *Terms[T]) forgetEnded() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	next := maps.Clone(*ts.current.Load())
	maps.DeleteFunc(next, func(_ kernel.Location, t *term[T]) bool { return t.ctx.Err() != nil })
	ts.current.Store(&next)
}

// At returns the state for a data group. ok is false unless this node leads it.
func (ts *Terms[T]) At(loc kernel.Location) (state T, ok bool) {
	t := (*ts.current.Load())[loc]
	if t == nil || t.ctx.Err() != nil {
		return state, false
	}
	return t.state, true
}

// All returns the states for the data groups that this node leads, in no particular order.
func (ts *Terms[T]) All() iter.Seq[T] {
	return func(yield func(T) bool) {
		for _, t := range *ts.current.Load() {
			if t.ctx.Err() == nil && !yield(t.state) {
				return
			}
		}
	}
}

// Go runs fn in a goroutine for which Close waits. After Close, Go does not run fn, and returns false.
func (ts *Terms[T]) Go(fn func()) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if !ts.closed {
		ts.running.Go(fn)
	}
	return !ts.closed
}

// Close ends the contexts that Open was given, and waits for the goroutines of Run and Go.
func (ts *Terms[T]) Close() {
	ts.mu.Lock()
	ts.closed = true
	for _, t := range *ts.current.Load() {
		t.cancel()
	}
	ts.mu.Unlock()
	ts.running.Wait()
}
