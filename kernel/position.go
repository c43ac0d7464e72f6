package kernel

import (
	"math"
	"strconv"
	"time"
)

// PositionKind selects how a Position is interpreted.
type PositionKind uint8

const (
	// AtStart is the first retained record; AtEnd follows the last one.
	AtStart PositionKind = iota + 1
	AtEnd
	// AtOffset is the record of that offset.
	AtOffset
	// AtTime is the first record whose timestamp is not before that time, in ms
	// since 1970; if there is none it is the end.
	AtTime
	// AtLast is the last record, the end if there is none.
	AtLast
	// AtArrival is the first record that was appended at or after that time, in ms since
	// 1970, whatever its timestamp; if there is none it is the end.
	AtArrival
)

// Position is a place in the partitions of a topic.
type Position struct {
	Kind  PositionKind
	Value int64
}

var ageUnits = map[byte]time.Duration{
	'Y': 365 * 24 * time.Hour,
	'M': 30 * 24 * time.Hour,
	'D': 24 * time.Hour,
	'h': time.Hour,
	'm': time.Minute,
	's': time.Second,
}

// ParseAge parses an age in the syntax of RabbitMQ's max-age: a non-negative integer
// followed by one of the units Y, M, D, h, m and s. Longer ages are capped at 292 years.
func ParseAge(s string) (time.Duration, bool) {
	if s == "" {
		return 0, false
	}
	unit, known := ageUnits[s[len(s)-1]]
	n, err := strconv.ParseUint(s[:len(s)-1], 10, 63)
	if !known || err != nil {
		return 0, false
	}
	return time.Duration(min(n, uint64(math.MaxInt64/unit))) * unit, true
}
