package kernel

import (
	"maps"
	"strings"
	"time"
)

// RecentDiscardTime is how long Discards.Recent reports a reason after its last discard.
const RecentDiscardTime = 5 * time.Minute

const (
	// maxRecentTenants bounds the tenants that are told apart for one reason. The discards of
	// others are reported without a tenant.
	maxRecentTenants = 256
	// exampleInterval is the minimum time between two updates of an example, because copying one allocates.
	exampleInterval = time.Second
	// maxExampleText limits each text of an example, in bytes.
	maxExampleText = 512
)

// RecentDiscards describes the discards of one reason and tenant that the user did not ask for.
type RecentDiscards struct {
	Reason DiscardReason
	// Count is the number of discarded messages. It restarts after RecentDiscardTime without a discard.
	Count   int64
	Example DiscardSource
	Since   time.Time // of the first of those messages
	// Harmless is set if each recent message was a DiscardSource.Copy or DiscardSource.Unattended.
	Harmless bool
	// Losing is set if a message that was not harmless has been discarded within SymptomTime.
	Losing bool
}

// recentState is the state behind a RecentDiscards.
type recentState struct {
	count    int64
	example  DiscardSource
	sampled  time.Time // when example was copied
	first    time.Time
	last     time.Time
	lastLoss time.Time // of the last message that was not harmless
}

// remember adds n messages to the recent discards. The caller holds s.mu.
func (s *discardState) remember(now time.Time, n int64, from *DiscardSource) {
	r := s.recentOf(now, from.Tenant)
	if now.Sub(r.last) >= RecentDiscardTime {
		*r = recentState{first: now}
	}
	r.count += n
	r.last = now

	// The example shows a lost message rather than a harmless one, if there is one.
	hasLoss := now.Sub(r.lastLoss) < RecentDiscardTime
	if !from.harmless() {
		r.lastLoss = now
	}
	switch {
	case from.harmless() && hasLoss:
	case now.Sub(r.sampled) >= exampleInterval, r.example.harmless() && !from.harmless():
		r.sampled = now
		r.example = from.clone()
	}
}

// recentOf returns the state of a tenant, creating it if necessary. The caller holds s.mu.
func (s *discardState) recentOf(now time.Time, tenant string) *recentState {
	if r := s.recent[tenant]; r != nil {
		return r
	}
	if s.recent == nil {
		s.recent = map[string]*recentState{}
	}

	if len(s.recent) >= maxRecentTenants && now.Sub(s.pruned) >= exampleInterval {
		s.pruned = now
		maps.DeleteFunc(s.recent, func(_ string, r *recentState) bool { return now.Sub(r.last) >= RecentDiscardTime })
	}
	if len(s.recent) >= maxRecentTenants && tenant != "" {
		return s.recentOf(now, "")
	}

	r := &recentState{}
	s.recent[strings.Clone(tenant)] = r
	return r
}

// clone returns a copy of bounded size that shares no memory with s.
func (s *DiscardSource) clone() DiscardSource {
	c := *s
	for _, text := range []*string{&c.Tenant, &c.Client, &c.User, &c.Queue, &c.Exchange, &c.Topic} {
		*text = shortened(*text)
	}
	if s.Err != nil {
		c.Err = &Error{Detail: shortened(s.Err.Error()), Advice: AdviceOf(s.Err)}
	}
	return c
}

func shortened(text string) string { return strings.Clone(text[:min(len(text), maxExampleText)]) }

// Recent returns the discards that were logged as warnings within RecentDiscardTime, in no order.
func (d *Discards) Recent() (list []RecentDiscards) {
	now := time.Now()
	for reason := range numDiscardReasons {
		s := &d.reasons[reason]
		s.mu.Lock()
		for tenant, r := range s.recent {
			if now.Sub(r.last) >= RecentDiscardTime {
				continue
			}
			recent := RecentDiscards{Reason: reason, Count: r.count, Example: r.example, Since: r.first}
			recent.Harmless = now.Sub(r.lastLoss) >= RecentDiscardTime
			recent.Losing = now.Sub(r.lastLoss) < SymptomTime
			recent.Example.Tenant = tenant
			list = append(list, recent)
		}
		s.mu.Unlock()
	}
	return list
}
