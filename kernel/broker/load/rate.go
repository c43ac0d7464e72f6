package load

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// smoothing is the time constant of the rates.
	smoothing = time.Minute
	// minInterval is the shortest time over which a rate is measured.
	minInterval = time.Second
)

type partitionKey struct {
	topic kernel.TopicID
	index int32
}

// rate is the exponentially weighted average of the appends to a partition. The zero value has no sample.
type rate struct {
	at              time.Time
	end, appended   int64   // the counters at that time
	messages, bytes float64 // per second
	weight          float64 // of all samples, from 0 to 1, so that the first ones are not averaged with zero
}

// next returns the rate after a sample of the counters.
func (r rate) next(now time.Time, end, appended int64) rate {
	elapsed := now.Sub(r.at)
	switch {
	case r.at.IsZero() || end < r.end || appended < r.appended: // the replica was opened again
	case elapsed < minInterval:
		return r
	default:
		share := 1 - math.Exp(-elapsed.Seconds()/smoothing.Seconds())
		r.weight += share * (1 - r.weight)
		r.messages += share / r.weight * (float64(end-r.end)/elapsed.Seconds() - r.messages)
		r.bytes += share / r.weight * (float64(appended-r.appended)/elapsed.Seconds() - r.bytes)
	}
	r.at, r.end, r.appended = now, end, appended
	return r
}

// load returns the load of a partition with that rate and size.
func (r rate) load(bytes int64) kernel.Load {
	return kernel.Load{kernel.LoadBytes: float64(bytes), kernel.LoadMessageRate: r.messages, kernel.LoadByteRate: r.bytes}
}
