package shovel

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// outageSequences is how many sequences must begin to fail, with no success in between, before the schedule assumes an
// outage and pauses all sequences.
const outageSequences = 4

// sequence holds the pending messages that must arrive in order, such as those of one key.
type sequence struct {
	name     string     // Message.sequence; a message without one has a sequence of its own
	messages []*Message // the one in flight is not among them
	order    int64      // of its first message when it became ready

	// These are set by a failed attempt, and apply until an attempt succeeds.
	failure error
	since   time.Time
	due     time.Time // of the next attempt
	retry   wakeup.Backoff
}

// explain returns the failure of a sequence with its name.
func (q *sequence) explain() error {
	if q.name == "" {
		return q.failure
	}
	return fmt.Errorf("key or topic %.200q: %w", q.name, q.failure)
}

// schedule decides which message a dispatcher sends next. It does no I/O and reads no clock.
//
// Each sequence is in one of three states: ready, if its latest attempt has not failed; waiting until its retry is due;
// or in flight with its oldest message. So a sequence has one request at a time, and a failure delays no other
// sequence. Among the ready sequences, the one with the oldest message goes first. Retries go before ready sequences,
// but may use only half of the concurrent requests, so that retries which hang cannot take them all.
//
// An outage fails every sequence, and would use up the attempts of each. Once outageSequences have begun to
// fail without a success, the schedule is paused. It then starts one probe after each pause, until one succeeds.
// A probe is from the ready sequence with the newest message, because a run of bad keys may precede good ones,
// or else from the waiting sequences in turn. A failed retry says little about the other sequences, so it does
// not delay the probe of a ready one.
//
// A key that always fails would fill the window, if each of its messages had all pauses. Once a key has used up the
// attempts of a message, it gets no pauses for the messages that were waiting when another key last succeeded. That
// ends as soon as a further key fails, and the messages that arrive during an outage have all their pauses.
type schedule struct {
	concurrency int
	retry       wakeup.Backoff // its limits are those of each sequence and of the pause

	named    map[string]*sequence // those with a name, in any state
	ready    []*sequence          // by order
	waiting  []*sequence          // by due
	failing  map[*sequence]bool   // those with a failure: waiting or in flight
	inFlight int
	retries  int // of those in flight

	exhausted   map[string]time.Time // the keys that have used up their attempts, and since when they fail
	added       int64                // above the order of every message
	provenBelow int64                // added at the latest success, or 0 if a further key has failed since
	provenAt    time.Time            // when the request of that success started

	begunToFail int           // sequences since the last success
	pause       time.Duration // between two probes; 0 unless it is paused
	pauses      wakeup.Backoff
	nextProbe   time.Time // of a ready sequence
	nextRetry   time.Time // of a waiting one, while it is paused
}

func newSchedule(concurrency int, retry wakeup.Backoff) *schedule {
	retry.Reset()
	return &schedule{
		concurrency: concurrency,
		retry:       retry,
		pauses:      retry,
		named:       map[string]*sequence{},
		exhausted:   map[string]time.Time{},
		failing:     map[*sequence]bool{},
	}
}

func (s *schedule) isPaused() bool { return s.pause > 0 }

// add appends a message to its sequence.
func (s *schedule) add(m *Message) {
	s.added = m.order + 1
	name := m.sequence()
	if q := s.named[name]; q != nil {
		q.messages = append(q.messages, m)
		return
	}

	q := &sequence{name: name, messages: []*Message{m}, retry: s.retry}
	if name != "" {
		s.named[name] = q
	}
	s.enqueue(q)
}

// enqueue makes a sequence ready or waiting, or forgets it if it has no messages.
func (s *schedule) enqueue(q *sequence) {
	switch {
	case len(q.messages) == 0:
		s.forget(q)
	case q.failure != nil:
		at, _ := slices.BinarySearchFunc(s.waiting, q.due, func(other *sequence, due time.Time) int {
			return cmp.Or(other.due.Compare(due), -1) // behind those with the same time
		})
		s.waiting = slices.Insert(s.waiting, at, q)
	default:
		q.order = q.messages[0].order
		at, _ := slices.BinarySearchFunc(s.ready, q.order, func(other *sequence, order int64) int {
			return cmp.Compare(other.order, order)
		})
		s.ready = slices.Insert(s.ready, at, q)
	}
}

func (s *schedule) forget(q *sequence) {
	delete(s.named, q.name)
	delete(s.failing, q)
}

// request is an attempt that a schedule has started.
type request struct {
	sequence *sequence
	message  *Message
	started  time.Time
	failures int // of the message at that time
}

// wasCounted reports whether the request has used up one of the attempts of its message. Other failures may go on for ever.
func (r request) wasCounted() bool { return r.message.Failures > r.failures }

// next starts a request. If none may start, it returns when that changes by itself, or the zero time.
func (s *schedule) next(now time.Time) (r request, ok bool, at time.Time) {
	q, at := s.choose(now)
	if q == nil {
		return r, false, at
	}

	s.inFlight++
	if q.failure != nil {
		s.retries++
	}
	if s.isPaused() {
		s.pause = s.pauses.Next()
		s.delayProbes(now, q.failure == nil)
	}

	r = request{q, q.messages[0], now, q.messages[0].Failures}
	q.messages[0] = nil
	q.messages = q.messages[1:]
	return r, true, time.Time{}
}

// choose removes the sequence that goes next from its list, and returns it. If no sequence may go now, it returns nil
// and the time at which that changes by itself, which may be zero.
func (s *schedule) choose(now time.Time) (*sequence, time.Time) {
	if s.inFlight == s.concurrency {
		return nil, time.Time{}
	}

	if s.isPaused() && len(s.ready) > 0 {
		if now.Before(s.nextProbe) {
			return nil, s.nextProbe
		}
		return take(&s.ready, len(s.ready)-1), time.Time{}
	}

	var due time.Time
	if len(s.waiting) > 0 && s.retries < max(s.concurrency/2, 1) {
		due = s.waiting[0].due
		if s.isPaused() && s.nextRetry.After(due) {
			due = s.nextRetry
		}
		if !now.Before(due) {
			return take(&s.waiting, 0), time.Time{}
		}
	}

	if len(s.ready) > 0 {
		return take(&s.ready, 0), time.Time{}
	}
	return nil, due
}

func take(list *[]*sequence, at int) *sequence {
	q := (*list)[at]
	*list = slices.Delete(*list, at, at+1)
	return q
}

// delayProbes begins a pause for the waiting sequences. If ready is set, the pause also applies to the ready sequences.
func (s *schedule) delayProbes(now time.Time, ready bool) {
	s.nextRetry = now.Add(s.pause)
	if ready {
		s.nextProbe = s.nextRetry
	}
}

// end ends a request, and reports whether its message has an outcome. Otherwise it is sent again.
func (s *schedule) end(r request, now time.Time) (done bool) {
	q, m := r.sequence, r.message
	s.inFlight--
	if q.failure != nil {
		s.retries--
	}

	done = m.Err == nil || isRefusal(m.Err)
	switch {
	case !done:
		q.messages = slices.Insert(q.messages, 0, m)
		s.fail(q, m.Err, now)
	case hasUsedUpAttempts(m):
		q.retry.Reset()
		if s.isPaused() { // that is progress too
			s.pauses.Reset()
			s.pause = s.pauses.Next()
		}
		s.fail(q, m.Err, now)
		s.exhaust(q)
	case !m.Omit: // an omitted message was not sent, and says nothing about the target
		s.succeed(q)
		if m.Err == nil {
			s.provenBelow, s.provenAt = s.added, r.started
		}
	}

	if r.wasCounted() && s.needsNoPause(q) {
		q.due = now
	}
	s.enqueue(q)
	return done
}

// exhaust remembers that a key has used up its attempts.
func (s *schedule) exhaust(q *sequence) {
	if len(s.exhausted) == MaxBatch { // a forgotten key only has its pauses once more
		clear(s.exhausted)
	}
	if _, known := s.exhausted[q.name]; !known && q.name != "" {
		s.exhausted[q.name] = q.since
	}
}

// needsNoPause reports whether q has used up its attempts before, and fails although the target works.
func (s *schedule) needsNoPause(q *sequence) bool {
	since, isExhausted := s.exhausted[q.name]
	return isExhausted && len(q.messages) > 0 && q.messages[0].order < s.provenBelow && s.provenAt.After(since)
}

func (s *schedule) fail(q *sequence, failure error, now time.Time) {
	isFirst := q.failure == nil
	if isFirst {
		q.since = now
		s.failing[q] = true
		s.begunToFail++
	}
	if _, isExhausted := s.exhausted[q.name]; isFirst && !isExhausted {
		s.provenBelow = 0
	}
	q.failure = failure
	q.due = now.Add(q.retry.Next())

	if s.begunToFail >= outageSequences && !s.isPaused() {
		s.pause = s.pauses.Next()
	}
	if s.isPaused() {
		s.delayProbes(now, isFirst)
	}
}

func (s *schedule) succeed(q *sequence) {
	q.failure = nil
	q.retry.Reset()
	delete(s.failing, q)
	delete(s.exhausted, q.name)

	s.begunToFail, s.pause = 0, 0
	s.pauses.Reset()
}

// takeExpired removes the messages that have expired, except those in flight.
func (s *schedule) takeExpired() (all []*Message) {
	sweep := func(q *sequence) (isEmpty bool) {
		var expired []*Message
		q.messages, expired = cutExpired(q.messages)
		all = append(all, expired...)
		if len(q.messages) == 0 {
			s.forget(q)
		}
		return len(q.messages) == 0
	}

	s.ready = slices.DeleteFunc(s.ready, sweep)
	s.waiting = slices.DeleteFunc(s.waiting, sweep)
	return all
}

// worst returns the failing sequence that holds up the most messages, or nil if none fails. A tie goes to the sequence
// that has failed longest. earliest is when the first of all failing sequences began to fail.
func (s *schedule) worst() (worst *sequence, earliest time.Time) {
	for q := range s.failing {
		if worst == nil || q.since.Before(earliest) {
			earliest = q.since
		}
		if worst == nil || cmp.Or(cmp.Compare(len(q.messages), len(worst.messages)), worst.since.Compare(q.since)) > 0 {
			worst = q
		}
	}
	return worst, earliest
}
