package kernel

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"
)

// SymptomTime is how long a refusal or a loss counts as ongoing after its last occurrence. It is longer than the pauses
// between the attempts of common clients, and than two usual scrape intervals.
const SymptomTime = 40 * time.Second

// LongWait is how long a publish or login waits before that is recorded as RefusalWaiting.
const LongWait = 10 * time.Second

// outagePause is the longest pause between two refusals with RefusalUnavailable that belong to one outage. The
// failovers of a rolling restart are further apart.
const outagePause = 8 * time.Second

// RefusedOperation is what a client was refused.
type RefusedOperation string

// The operations.
const (
	RefusedConnection   RefusedOperation = "connection"
	RefusedLogin        RefusedOperation = "login"
	RefusedPublish      RefusedOperation = "publish"
	RefusedSubscription RefusedOperation = "subscription"
	RefusedRequest      RefusedOperation = "request" // any other, such as a declaration
)

// RefusalReason says why an operation was refused.
type RefusalReason string

// The reasons.
const (
	RefusalDenied      RefusalReason = "denied"      // wrong credentials, or a missing permission
	RefusalQueueFull   RefusalReason = "queue_full"  // the length limit of a queue
	RefusalLimit       RefusalReason = "limit"       // another limit or a quota
	RefusalUnavailable RefusalReason = "unavailable" // the operation was valid, but the node could not serve it
	RefusalWaiting     RefusalReason = "waiting"     // not refused, but kept waiting for LongWait
	RefusalOther       RefusalReason = "other"       // mostly a mistake of the client
)

// RefusalReasonOf classifies the error of an operation. err may be nil if the cause is unknown.
func RefusalReasonOf(err error) RefusalReason {
	e, ok := errors.AsType[*Error](err)
	if !ok || errors.Is(err, context.Canceled) { // the client has left
		return RefusalOther
	}
	if errors.Is(err, ErrQueueFull) {
		return RefusalQueueFull
	}

	switch e.Code {
	case CodeAccessRefused:
		return RefusalDenied
	case CodeLimit, CodeTooLarge:
		return RefusalLimit
	case CodeUnavailable, CodeUnknown, CodePressure, CodeInternal:
		return RefusalUnavailable
	}
	return RefusalOther
}

// Refusal is one refused operation. Only Operation and Reason are required.
type Refusal struct {
	Operation            RefusedOperation
	Reason               RefusalReason
	Tenant, User, Client string
	Object               string // the name of the queue, topic or exchange
	Text                 string // what the client was told
	Advice               string // see Error.Advice
}

// RecentRefusals describes a series of refusals with the same operation, reason and tenant. A new series begins after
// SymptomTime without a refusal, or after the shorter outagePause for RefusalUnavailable.
type RecentRefusals struct {
	Example     Refusal
	Count       int64
	First, Last time.Time
}

// maxRecentRefusals bounds the entries with a tenant. Further refusals are reported without one.
const maxRecentRefusals = 1024

// Refusals records what a node has recently refused, in bounded memory. The zero value is ready to use,
// and it is safe for concurrent use.
type Refusals struct {
	mu     sync.Mutex
	recent map[refusalKey]*refusalState
	pruned time.Time // when recent was last searched for old entries
}

type refusalKey struct {
	operation RefusedOperation
	reason    RefusalReason
	tenant    string
}

type refusalState struct {
	RecentRefusals
	sampled time.Time // when the example was copied
}

// Add records a refusal. It copies the strings that it keeps, and does nothing if r is nil.
func (r *Refusals) Add(refusal Refusal) {
	if r == nil {
		return
	}

	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()

	s := r.stateOf(now, refusalKey{refusal.Operation, refusal.Reason, refusal.Tenant})
	pause := SymptomTime
	if refusal.Reason == RefusalUnavailable {
		pause = outagePause
	}
	if now.Sub(s.Last) >= pause {
		s.Count = 0
		s.First = now
	}
	s.Count++
	s.Last = now

	if now.Sub(s.sampled) >= exampleInterval {
		s.sampled = now
		s.Example.User = shortened(refusal.User)
		s.Example.Client = shortened(refusal.Client)
		s.Example.Object = shortened(refusal.Object)
		s.Example.Text = shortened(refusal.Text)
		s.Example.Advice = refusal.Advice // a shortened command would act on another name
	}
}

// stateOf returns the state of a key, creating it if necessary. The caller holds r.mu.
func (r *Refusals) stateOf(now time.Time, k refusalKey) *refusalState {
	if s := r.recent[k]; s != nil {
		return s
	}
	if r.recent == nil {
		r.recent = map[refusalKey]*refusalState{}
	}

	if len(r.recent) >= maxRecentRefusals && now.Sub(r.pruned) >= exampleInterval {
		r.pruned = now
		maps.DeleteFunc(r.recent, func(_ refusalKey, s *refusalState) bool { return now.Sub(s.Last) >= SymptomTime })
	}
	if len(r.recent) >= maxRecentRefusals && k.tenant != "" {
		return r.stateOf(now, refusalKey{k.operation, k.reason, ""})
	}

	k.tenant = shortened(k.tenant)
	s := &refusalState{}
	s.Example = Refusal{Operation: k.operation, Reason: k.reason, Tenant: k.tenant}
	r.recent[k] = s
	return s
}

// Recent returns the refusals that have occurred within SymptomTime, in no order.
func (r *Refusals) Recent() (list []RecentRefusals) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, s := range r.recent {
		if now.Sub(s.Last) < SymptomTime {
			list = append(list, s.RecentRefusals)
		}
	}
	return list
}
