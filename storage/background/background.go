// Package background records the outcomes of work that no client waits for, such as flushes, uploads and
// key refreshes. All such work reports here, and whatever is failing appears in the list of problems.
//
// A package declares a [Task] for each kind of work that it does, gets a [Reporter] for the object that it
// works on, and passes it the outcome of each attempt.
package background

import (
	"context"
	"maps"
	"sync"
	"time"
)

// Task describes a kind of background work.
type Task struct {
	Name   string // one word for programs to match, such as "flush"; several tasks may share it
	Title  string // what is wrong while it fails, in a few words and without a period
	Advice string // sentences that tell the operator what to do about a failure
	// Patience is for how long attempts must have failed, without a success in between, before the task is
	// failing. With 0, one failure is enough.
	Patience time.Duration
	// Expiry, unless it is 0, is how long a failure counts if no attempt follows. It is for work that
	// may become unnecessary before it has succeeded.
	Expiry time.Duration
}

// Retried is the Patience for work that is retried within seconds. It is longer than a Raft election takes.
const Retried = 10 * time.Second

// Object is what a task works on. All fields are optional.
type Object struct {
	Tenant string
	Type   string // such as "data_group" or "file"
	Name   string
}

// Failure describes a task that is failing.
type Failure struct {
	Task        Task
	Object      Object
	Error       string    // of the last attempt
	Since       time.Time // the first failure after the last success
	LastSuccess time.Time // zero if none is known
}

// Registry holds the outcomes of a node's tasks. The zero value is ready to use, and it is safe for
// concurrent use. A nil Registry records nothing.
type Registry struct {
	mu      sync.Mutex
	states  map[key]*state
	pruneAt int // when states reaches this size, the entries of ended reporters are deleted
}

type key struct {
	task   Task
	object Object
}

type state struct {
	ctx          context.Context // of the reporter
	lastSuccess  time.Time
	err          string
	firstFailure time.Time // zero after a success
	lastFailure  time.Time
}

// maxError limits the text of an error, in bytes.
const maxError = 512

// Reporter reports the outcomes of the tasks of one object. It is safe for concurrent use. A nil or
// zero Reporter records nothing.
type Reporter struct {
	registry *Registry
	ctx      context.Context
	object   Object
}

// Reporter returns a reporter for an object. When ctx ends, as it does with a leader's term, the outcomes
// are forgotten and later ones are ignored.
func (r *Registry) Reporter(ctx context.Context, object Object) *Reporter {
	return &Reporter{r, ctx, object}
}

// Report records the outcome of an attempt. err is nil after a success.
func (p *Reporter) Report(task Task, err error) {
	if p == nil || p.registry == nil || p.ctx.Err() != nil {
		return
	}

	now := time.Now()
	p.registry.mu.Lock()
	defer p.registry.mu.Unlock()

	s := p.registry.stateOf(p.ctx, key{task, p.object})
	if err == nil {
		s.lastSuccess = now
		s.firstFailure = time.Time{}
		return
	}

	if s.firstFailure.IsZero() || s.expired(&task, now) {
		s.firstFailure = now
	}
	s.lastFailure = now
	text := err.Error()
	s.err = text[:min(len(text), maxError)]
}

// stateOf returns the state of a task, and creates it if necessary. The caller holds r.mu.
func (r *Registry) stateOf(ctx context.Context, k key) *state {
	if s := r.states[k]; s != nil && s.ctx.Err() == nil {
		s.ctx = ctx
		return s
	}

	if r.states == nil {
		r.states = map[key]*state{}
	}
	if len(r.states) >= r.pruneAt {
		maps.DeleteFunc(r.states, func(_ key, s *state) bool { return s.ctx.Err() != nil })
		r.pruneAt = 2*len(r.states) + 1
	}

	s := &state{ctx: ctx}
	r.states[k] = s
	return s
}

func (s *state) expired(task *Task, now time.Time) bool {
	return task.Expiry > 0 && now.Sub(s.lastFailure) >= task.Expiry
}

// Failures returns the tasks that are failing, in no order.
func (r *Registry) Failures() (list []Failure) {
	if r == nil {
		return nil
	}

	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()

	for k, s := range r.states {
		failing := !s.firstFailure.IsZero() && s.lastFailure.Sub(s.firstFailure) >= k.task.Patience
		if failing && s.ctx.Err() == nil && !s.expired(&k.task, now) {
			list = append(list, Failure{
				Task:        k.task,
				Object:      k.object,
				Error:       s.err,
				Since:       s.firstFailure,
				LastSuccess: s.lastSuccess,
			})
		}
	}
	return list
}
