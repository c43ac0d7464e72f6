package publish

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// Devices cannot batch. When thousands of them each send a message now and then, the messages arrive too
// far apart to share a commit, and each costs a disk sync and a page of the log. Such a message therefore
// waits for others, as one with kernel.PublishOptions.More does, but only while its tenant sends enough of
// them to fill the wait. Any other publish to the data group ends the wait.
const (
	sporadicWindow = 100 * time.Millisecond
	// sporadicMin is the number in one window from which they wait. It gives two for each wait.
	sporadicMin = 20
)

// sporadicRates counts each tenant's publishes with Options.Sporadic. It is safe for concurrent use.
type sporadicRates struct {
	tenants sync.Map // *metacache.Tenant to *sporadicRate
}

type sporadicRate struct {
	mu                sync.Mutex
	began             time.Time // of the current window
	current, previous int
}

// add counts a publish, and reports whether it should wait for others.
func (s *sporadicRates) add(t *metacache.Tenant, now time.Time) bool {
	found, ok := s.tenants.Load(t)
	if !ok {
		found, _ = s.tenants.LoadOrStore(t, new(sporadicRate))
	}

	r := found.(*sporadicRate)
	r.mu.Lock()
	defer r.mu.Unlock()

	switch age := now.Sub(r.began); {
	case age >= 2*sporadicWindow:
		r.began, r.current, r.previous = now, 0, 0
	case age >= sporadicWindow:
		r.began, r.current, r.previous = now, 0, r.current
	}

	r.current++
	return max(r.current, r.previous) >= sporadicMin
}
