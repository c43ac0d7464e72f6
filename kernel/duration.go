package kernel

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// ParseDuration is like [time.ParseDuration], but also accepts a leading whole number of
// 24-hour days, as in "7d" or "1d12h".
func ParseDuration(text string) (time.Duration, error) {
	number, rest, found := strings.Cut(text, "d")
	if !found {
		return time.ParseDuration(text)
	}

	const day = 24 * time.Hour
	days, err := strconv.ParseUint(number, 10, 32)
	var d time.Duration
	if err == nil && rest != "" {
		d, err = time.ParseDuration(rest)
	}
	if err != nil || d < 0 || time.Duration(days) > (math.MaxInt64-d)/day {
		return 0, fmt.Errorf("invalid duration %q", text)
	}
	return time.Duration(days)*day + d, nil
}
