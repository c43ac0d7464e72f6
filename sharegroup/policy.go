package sharegroup

import "math"

// Policy holds a group's settings. Only the leader uses it, and settlements carry
// results, so it may change at any time.
type Policy struct {
	// Limit is the point at which a record is archived instead of requeued.
	Limit Limit
	// CountFailed makes counted returns durable also without a limit on them.
	CountFailed bool
	// DeadLetter holds archiving back until the driver says, by Archive, that the
	// copy of the record is safe. Otherwise a dead record is archived at once.
	DeadLetter bool
	// MaxAcquired bounds the records of one window that are held at the same
	// time, 0 is no bound. It is a count, not a span.
	MaxAcquired int
	// ReadAhead is how the redelivered flag survives a crash. 0: deliveryMark is logged
	// with the next settlement, and a record delivered but not yet covered
	// comes back unmarked. n > 0: nothing is delivered that an applied deliveryMark
	// does not cover; at a low rate just that is marked redelivered, and under load
	// up to n records more, which are reserved ahead.
	ReadAhead int

	// Levels is the number of priority levels, up to MaxLevels. Below 2, records have no
	// priorities. A higher level is delivered first, and a requeued record returns to its
	// level. See Window.Prioritize.
	Levels int
	// Weighted delivers requeued records first and gives every third turn to level 0,
	// like RabbitMQ's quorum queues.
	Weighted bool

	// SingleActive delivers to one consumer at a time. When it stops or leaves, the
	// consumer with the highest priority that joined first takes over.
	SingleActive bool
	// Preempt lets a consumer with a higher priority replace the active one, after that
	// one has settled its records.
	Preempt bool
	// DeferElection leaves the group without an active consumer for now, so that the
	// previous one can rejoin after a failover.
	DeferElection bool

	// ConsumerTimeout is how long a consumer may hold a record, in nanoseconds; 0 is
	// unlimited. See Group.Overdue.
	ConsumerTimeout int64
}

// Limit bounds how often a record is tried.
type Limit struct {
	On  Counter
	Max uint32
}

// Counter selects the count that a Limit applies to.
type Counter uint8

// NoLimit tries for ever. OnFailed archives a record at the counted return that
// lifts its failed count above Max (RabbitMQ's x-delivery-limit: Max = 20 allows
// 20 redeliveries). OnAcquired archives it when it is requeued after Max
// deliveries (KIP-932's group.share.delivery.count.limit).
const (
	NoLimit Counter = iota
	OnFailed
	OnAcquired
)

// CountsFailures reports whether counted returns are logged.
func (p *Policy) CountsFailures() bool { return p.CountFailed || p.Limit.On == OnFailed }

// over reports whether a record with these counts must not be delivered again.
func (p *Policy) over(acquired, failed uint16) bool {
	switch p.Limit.On {
	case OnFailed:
		return uint32(failed) > p.Limit.Max
	case OnAcquired:
		return uint32(acquired) >= max(p.Limit.Max, 1)
	}
	return false
}

// bump is a saturating increment.
func bump(n uint16) uint16 {
	if n == math.MaxUint16 {
		return n
	}
	return n + 1
}
