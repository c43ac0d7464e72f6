package quota

import (
	"math"
	"slices"
	"sync"
	"time"
)

// The units of a rate, which index arrays.
const (
	unitMessages = iota
	unitBytes
	units
)

// unitConsumed is the unit of a Meter.
const unitConsumed = units

const (
	// burst limits the saved tokens: the buckets of all nodes together save at most this much time's worth of a rate.
	burst = time.Second
	// smoothing is the weight of the last interval in the average rate.
	smoothing = 0.4
	// headroom is how much more than its average a node asks for while no publish waits.
	headroom = 1.1
	// idleTime is how long an unused bucket is kept.
	idleTime = 5 * time.Second
)

// bucket is a token bucket for this node's share of one rate. It is safe for concurrent use.
//
// A publish takes a ticket, which is the number of tokens taken before it, and proceeds once that many tokens have been
// earned. Publishes therefore proceed in the order of their tickets. A publish that is larger than the bucket delays
// the next publish instead of waiting forever.
type bucket struct {
	mu       sync.Mutex
	limit    float64 // per second in the cluster
	rate     float64 // per second on this node
	capacity float64
	taken    float64
	earned   float64
	filledAt time.Time
	retired  bool // rates has dropped it

	used     float64 // tokens of the publishes that have proceeded since sharedAt
	starved  bool    // the bucket has been empty since sharedAt
	sharedAt time.Time
	usedAt   time.Time // the last sharedAt at which it was in use
	average  float64   // per second
}

// competition describes the other nodes for one rate.
type competition struct {
	nodes   int       // of the cluster, including this one
	demands []float64 // of the other nodes that have one
}

func newBucket(limit float64, others competition, now time.Time) *bucket {
	b := &bucket{limit: limit, filledAt: now, sharedAt: now, usedAt: now}
	b.setShare(0, others)
	if len(others.demands) == 0 { // otherwise the other nodes have already used the burst
		b.earned = b.capacity
	}
	return b
}

// fill adds the tokens earned until now. The caller holds mu.
func (b *bucket) fill(now time.Time) {
	if now.After(b.filledAt) {
		b.earned += b.rate * now.Sub(b.filledAt).Seconds()
		b.filledAt = now
	}
	b.earned = min(b.earned, b.taken+b.capacity)
}

// take takes n tokens. If the ticket is not ready, the caller must call poll until it is, or cancel.
// ok is false if the bucket is retired.
func (b *bucket) take(n float64, now time.Time) (ticket float64, ready, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.retired {
		return 0, false, false
	}
	b.fill(now)
	ticket = b.taken
	b.taken += n
	b.starved = b.starved || b.taken > b.earned
	ready = ticket <= b.earned
	if ready {
		b.used += n
	}
	return ticket, ready, true
}

// charge takes n tokens that have been used already, and returns the least time until the bucket is
// out of debt. ok is false if the bucket is retired.
func (b *bucket) charge(n float64, now time.Time) (debt time.Duration, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.retired {
		return 0, false
	}
	b.fill(now)
	b.taken += n
	b.used += n
	b.starved = b.starved || b.taken > b.earned
	return b.timeFor(b.taken), true
}

// poll returns 0 if a ticket for n tokens is ready. Otherwise it returns the least time until the ticket can be ready,
// which assumes that this node gets the rate of the whole cluster.
func (b *bucket) poll(ticket, n float64, now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fill(now)
	if ticket <= b.earned {
		b.used += n
		return 0
	}
	return max(b.timeFor(ticket), 1)
}

// timeFor returns the least time until a number of tokens has been earned. The caller holds mu.
func (b *bucket) timeFor(tokens float64) time.Duration {
	seconds := min(max(tokens-b.earned, 0)/b.limit, time.Hour.Seconds())
	return time.Duration(seconds * float64(time.Second))
}

// cancel returns the n tokens of a publish that has not been made.
func (b *bucket) cancel(n float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.earned += n
}

// backlog returns the least time that a new ticket would take.
func (b *bucket) backlog(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fill(now)
	return b.timeFor(b.taken)
}

// setLimit changes the rate of the cluster. This node keeps its proportion.
func (b *bucket) setLimit(limit float64, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fill(now)
	b.rate *= limit / b.limit
	b.capacity *= limit / b.limit
	b.limit = limit
}

// share ends an interval and sets this node's share for the next. It returns the node's demand as a
// rate and as a part of the limit, and whether the bucket has been retired because it is idle.
func (b *bucket) share(others competition, now time.Time) (demand, part float64, retired bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.fill(now)
	elapsed := max(now.Sub(b.sharedAt), interval).Seconds()
	b.average += smoothing * (b.used/elapsed - b.average)
	demand = b.average * headroom
	if b.starved {
		demand = math.Inf(1)
	}
	if b.starved || b.used > 0 {
		b.usedAt = now
	}

	b.used = 0
	b.starved = b.taken > b.earned
	b.sharedAt = now
	b.retired = now.Sub(b.usedAt) >= idleTime
	b.setShare(demand, others)
	return demand, demand / b.limit, b.retired
}

// setShare sets the rate and the capacity. The caller holds mu.
func (b *bucket) setShare(demand float64, others competition) {
	b.rate = fairShare(b.limit, demand, others.demands)
	b.capacity = b.limit * burst.Seconds() / float64(others.nodes)
}

// fairShare returns a node's max-min fair share of limit. What nobody wants is divided evenly. If
// all nodes know the same demands, their shares add up to limit.
func fairShare(limit, own float64, others []float64) float64 {
	if len(others) == 0 {
		return limit
	}
	demands := append(slices.Clone(others), own)
	slices.Sort(demands)
	for i, demand := range demands {
		if level := limit / float64(len(demands)-i); demand >= level {
			return min(own, level)
		}
		limit -= demand
	}
	return own + limit/float64(len(demands))
}

// usage returns the recent rate on this node.
func (b *bucket) usage() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.average
}
