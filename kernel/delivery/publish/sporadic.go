package publish

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// Devices cannot batch. When thousands of them each send a message now and then, the messages arrive too
// far apart to share a commit, and each costs a disk sync and a page of the log. Such a message therefore
// waits for others, as one with kernel.PublishOptions.More does, but only while its tenant sends enough of
// them to fill the wait. Only messages that are written to disk count, because no other can share a sync.
// Any other publish to the data group ends the wait.
const (
	sporadicWindow = 100 * time.Millisecond
	// sporadicMin is the number of stored publishes in one sporadicWindow from which such publishes wait. At that rate,
	// two messages arrive during each wait.
	sporadicMin = 20
)

// sporadicRates counts each tenant's stored publishes with Options.Sporadic. It is safe for concurrent use.
type sporadicRates struct {
	tenants sync.Map // *metacache.Tenant to *sporadicRate
}

type sporadicRate struct {
	mu                sync.Mutex
	began             time.Time // of the current window
	current, previous int
}

func (s *sporadicRates) of(t *metacache.Tenant) *sporadicRate {
	found, ok := s.tenants.Load(t)
	if !ok {
		found, _ = s.tenants.LoadOrStore(t, new(sporadicRate))
	}
	return found.(*sporadicRate)
}

// high reports whether a publish should wait for others.
func (r *sporadicRate) high(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.advance(now)
	return max(r.current, r.previous) >= sporadicMin
}

// add counts a stored publish.
func (r *sporadicRate) add(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.advance(now)
	r.current++
}

func (r *sporadicRate) advance(now time.Time) {
	switch age := now.Sub(r.began); {
	case age >= 2*sporadicWindow:
		r.began, r.current, r.previous = now, 0, 0
	case age >= sporadicWindow:
		r.began, r.current, r.previous = now, 0, r.current
	}
}

// countSporadic counts a publish if the append a writes it to disk. It returns the Completion to use in place
// of done.
func (opt *appendOptions) countSporadic(a *Append, done kernel.Completion) kernel.Completion {
	switch {
	case a.record == nil || a.location.IsProcess():
		return done
	case a.names != nil: // only the leader of an inbox knows whether the message is stored
		return sporadicOutcome{done, opt.uncounted}
	}

	opt.uncounted.add(time.Now())
	opt.uncounted = nil
	return done
}

// sporadicOutcome counts an append that has been stored, and passes its outcome on.
type sporadicOutcome struct {
	kernel.Completion
	rate *sporadicRate
}

// Completed implements kernel.Completion.
func (o sporadicOutcome) Completed(token uint64, res kernel.Result) {
	if res.Err == nil && res.Offset >= 0 {
		o.rate.add(time.Now())
	}
	o.Completion.Completed(token, res)
}
