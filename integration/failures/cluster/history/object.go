package history

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Verb is an operation type.
type Verb string

// The verbs from Acquire to Drop apply to a lock, which is held by the exclusive consumer of a queue. Declare, Delete
// and Look apply to a name, which models whether a queue exists.
const (
	Acquire Verb = "acquire"
	Release Verb = "release"
	Take    Verb = "take"  // register a token with the fence
	Prove   Verb = "prove" // round trip on the lock holder's connection
	Write   Verb = "write" // write to the fenced resource
	Drop    Verb = "drop"  // the holder's connection has gone

	Declare Verb = "declare"
	Delete  Verb = "delete"
	Look    Verb = "look"
)

// Answer is the result of an operation.
type Answer string

// The possible answers. After NoAnswer, the operation may or may not have taken effect.
const (
	Done     Answer = "done"
	Denied   Answer = "denied" // Acquire: lock is held; Look: not found; Take, Write: stale token
	NoAnswer Answer = "no answer"
)

// maxEffectDelay bounds how long an unanswered operation may still take effect.
const maxEffectDelay = 15 * time.Second

// askTime is the time within which a client that is connected to a node sends that node a request.
const askTime = time.Second

// Objects is a history of operations on locks and queues that must be linearizable. A
// lock has one holder at a time, its tokens increase, and only the latest token is
// accepted. Objects is safe for concurrent use.
type Objects struct {
	begin time.Time

	mu        sync.Mutex
	ops       []porcupine.Operation
	failovers []span
}

// A span is a period, in nanoseconds since the history began.
type span struct {
	from  int64
	until int64
}

// NewObjects returns an empty history.
func NewObjects() *Objects { return &Objects{begin: time.Now()} }

// action is the input of an operation.
type action struct {
	object, client string
	verb           Verb
	token          int64 // of Take, Prove and Write
}

// Begin records the start of an operation. Call the returned function once with its
// result. client identifies one connection.
func (o *Objects) Begin(object, client string, v Verb) func(Answer) {
	return o.BeginWith(object, client, v, 0)
}

// BeginWith records the start of an operation that carries a lock's fencing token. It is otherwise like Begin.
func (o *Objects) BeginWith(object, client string, v Verb, token int64) func(Answer) {
	call := time.Since(o.begin)
	return func(a Answer) { o.add(action{object, client, v, token}, a, call, time.Since(o.begin)) }
}

// Gone records the end of a connection that held or asked for an object. The connection ended at some time between
// lived, when it was last known to be alive, and now.
func (o *Objects) Gone(object, client string, lived time.Time) {
	o.add(action{object: object, client: client, verb: Drop}, NoAnswer, lived.Sub(o.begin), time.Since(o.begin))
}

func (o *Objects) add(in action, out Answer, call, end time.Duration) {
	if out == NoAnswer {
		if in.verb == Take || in.verb == Prove || in.verb == Write || in.verb == Look {
			return // no effect and no information
		}
		end += maxEffectDelay
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ops = append(o.ops, porcupine.Operation{Input: in, Output: out, Call: int64(call), Return: int64(end)})
}

// Slept records that a node was paused from since until now. Unanswered operations that were in flight when the pause
// began may still take effect after it.
func (o *Objects) Slept(since time.Time) {
	from, until := int64(since.Sub(o.begin)), int64(time.Since(o.begin)+maxEffectDelay)
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.ops {
		op := &o.ops[i]
		if op.Output == NoAnswer && op.Call <= from+int64(askTime) && op.Return >= from {
			op.Return = max(op.Return, until)
		}
	}
}

// FailedOver records a failover that ends now. A new leader keeps a lock for its former holder, who may still return,
// so an Acquire during a failover may be denied although the lock is free. Two holders remain a fault.
func (o *Objects) FailedOver(since time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failovers = append(o.failovers, span{int64(since.Sub(o.begin)), int64(time.Since(o.begin))})
}

// isDeniedInFailover reports whether an operation is an Acquire that was denied during a failover. The caller holds mu.
func (o *Objects) isDeniedInFailover(op porcupine.Operation) bool {
	overlaps := func(s span) bool { return op.Call <= s.until && op.Return >= s.from }
	return op.Input.(action).verb == Acquire && op.Output == Denied && slices.ContainsFunc(o.failovers, overlaps)
}

// Len returns the number of operations.
func (o *Objects) Len() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.ops)
}

// Check returns the objects whose history is not linearizable. undecided reports that a
// check timed out.
func (o *Objects) Check(timeout time.Duration) (wrong []string, undecided bool) {
	o.mu.Lock()
	ops := slices.DeleteFunc(slices.Clone(o.ops), o.isDeniedInFailover)
	o.mu.Unlock()
	byObject := map[string][]porcupine.Operation{}
	for _, op := range ops {
		name := op.Input.(action).object
		byObject[name] = append(byObject[name], op)
	}
	model := (&porcupine.NondeterministicModel{
		Init: func() []any { return []any{object{}} },
		Step: func(state, input, output any) []any {
			return next(state.(object), input.(action), output.(Answer))
		},
	}).ToModel()
	for name, ops := range byObject {
		switch porcupine.CheckOperationsTimeout(model, ops, timeout/time.Duration(len(byObject))) {
		case porcupine.Illegal:
			wrong = append(wrong, fmt.Sprintf("%s: %d operations that no order explains; %s",
				name, len(ops), o.explain(model, ops)))
		case porcupine.Unknown:
			undecided = true
		}
	}
	return wrong, undecided
}

// object is the state of one lock or name in the model.
type object struct {
	holder string // the holder of a lock; for a name that exists, the constant there
	token  int64  // the highest token taken for a lock
}

const there = "there"

// next returns the states to which an operation with this answer may lead. It returns none if the answer is impossible
// in the state was.
func next(was object, a action, answer Answer) []any {
	set := func(holder string) []any {
		to := object{holder, was.token}
		if answer == NoAnswer {
			return []any{was, to}
		}
		return []any{to}
	}
	only := func(possible bool) []any {
		if possible || answer == NoAnswer {
			return []any{was}
		}
		return nil
	}
	switch a.verb {
	case Acquire:
		if answer == Denied {
			return only(was.holder != "")
		}
		if was.holder != "" {
			return only(false)
		}
		return set(a.client)
	case Release:
		if was.holder != a.client {
			return only(false)
		}
		return set("")
	case Take, Prove, Write:
		return fenced(was, a, answer)
	case Drop:
		if was.holder == a.client {
			return []any{object{"", was.token}}
		}
		return []any{was}
	case Declare:
		return set(there)
	case Delete:
		return set("")
	default:
		return only((was.holder == there) == (answer == Done))
	}
}

// fenced returns the possible next states after an operation that carries a token; see next.
func fenced(was object, a action, answer Answer) []any {
	holds, possible := was.holder == a.client, false
	switch {
	case answer == Denied: // the fence has seen a later token
		possible = a.token < was.token && !holds
	case a.verb == Take:
		if a.token > was.token {
			return []any{object{was.holder, a.token}}
		}
	case a.verb == Prove:
		possible = holds && a.token == was.token
	default:
		possible = a.token >= was.token
	}
	if possible {
		return []any{was}
	}
	return nil
}
