// Package attempts recognizes work that is tried again and again and never completes, such as a message that
// its consumers always return.
//
// The owner of the work adds each failed attempt to a [Series], and resets the series at each completion. Work
// that succeeds therefore has no series, and one slow job has a series of at most one attempt. A [Log] holds
// the series of work that has no lasting object in memory, such as that of a client that reconnects.
package attempts

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// A series is futile, and so worth reporting, once it has minRounds rounds and has lasted for minDuration, which is
	// longer than a failover.
	minRounds   = 3
	minDuration = 20 * time.Second
	// roundTime is the length of a round: attempts within that time count as one try. For example, the messages of a
	// consumer that has crashed are all redelivered at once.
	roundTime = 2 * time.Second
	// maxPause is the time without an attempt after which a series ends. It is twice the max.poll.interval.ms of
	// Kafka's clients.
	maxPause = 10 * time.Minute
)

// Series describes the attempts since the last completion. The zero value has none. It is not safe for
// concurrent use.
type Series struct {
	Count       int64
	First, Last time.Time
	// Pause is the time between the latest two rounds.
	Pause time.Duration

	rounds     int
	roundBegan time.Time
}

// Add records a failed attempt.
func (s *Series) Add(now time.Time) {
	if now.Sub(s.Last) > maxPause {
		*s = Series{First: now, roundBegan: now, rounds: 1}
	}
	if pause := now.Sub(s.roundBegan); pause >= roundTime {
		s.Pause = pause
		s.roundBegan = now
		s.rounds++
	}

	s.Count++
	s.Last = now
}

// IsFutile reports whether the attempts have gone on for long enough to be a problem, and still go on. They
// count as ended once two rounds are overdue, so a slow series does not come and go between its rounds.
func (s *Series) IsFutile(now time.Time) bool {
	goesOn := now.Sub(s.Last) < min(max(kernel.SymptomTime, 2*s.Pause), maxPause)
	return goesOn && s.rounds >= minRounds && s.Last.Sub(s.First) >= minDuration
}

// FutileSince returns the time of the first attempt in Unix milliseconds, or 0 unless the series is futile.
func (s *Series) FutileSince(now time.Time) int64 {
	if !s.IsFutile(now) {
		return 0
	}
	return s.First.UnixMilli()
}
