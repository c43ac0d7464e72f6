package catalog

import (
	"encoding/json"
	"time"
)

// recoveryKey is the key of the catalog value that holds a Recovery as JSON.
const recoveryKey = "recovery"

// Producers that outlive a recovery keep IDs which the catalog may have forgotten. A new producer with such an ID would
// make their records look like duplicates. The IDs after a recovery therefore begin at the number of microseconds since
// producerOrigin, which grows faster than a cluster issues IDs. The IDs are thus new even if one backup is restored
// twice.
const (
	// maxClockProducer is the highest ID that is taken from the clock, and is reached in 2097. A later time counts as a
	// wrong clock. Producer IDs must stay below 2^52.
	maxClockProducer = 1 << 51
	// producerGap is the number of IDs that a recovery skips instead if the system clock is wrong.
	producerGap = 1 << 32
)

var producerOrigin = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// Recovery describes the latest recovery that may have lost history: a restore, a forced new cluster, an
// accepted loss in a data directory, or a new epoch of a data group. It is zero if there was none.
type Recovery struct {
	Count         uint64    `json:"count"` // of such recoveries
	Time          time.Time `json:"time"`
	FirstProducer int64     `json:"first_producer"` // no lower producer ID is issued after it
}

// LastRecovery returns the latest recovery.
func (s *State) LastRecovery() (r Recovery) {
	if value, ok := s.Value(recoveryKey); ok {
		_ = json.Unmarshal(value, &r) // AddRecovery wrote it
	}
	return r
}

// AddRecovery returns the op that records a recovery of s, and makes producer IDs jump ahead.
func (s *State) AddRecovery(now time.Time) Op {
	last := s.LastRecovery()
	next := max(s.producers, last.FirstProducer)
	first := now.Sub(producerOrigin).Microseconds()
	if clockIsWrong := first < next || first > maxClockProducer; clockIsWrong {
		first = next + producerGap
	}

	// Marshal fails only after the year 9999.
	value, _ := json.Marshal(Recovery{Count: last.Count + 1, Time: now.UTC(), FirstProducer: first})
	return PutValue{Key: recoveryKey, Value: value}
}
